"""Keeps Celery's queue and a cache in one bucket: first in a full one, and then in one that evicts."""

import json
import os
import subprocess

from cluster import PROGRAM
from harness import check, run_scenario
from job_applications import Application
from polling import poll
from resp import Connection
from valkey_comparison import start_cluster

MAX_BYTES = 8 << 20
PAGE_BYTES = 32 << 10
JOBS = 160


def script(cleanup, directory):
    nodes = start_cluster(cleanup, directory)
    celery = Application(cleanup, directory, "celery")
    producer = celery.start("produce", nodes[0])
    cache = Connection(nodes[1])

    def update(*options):
        return json.loads(subprocess.check_output([PROGRAM, "--server", nodes[0], "update", "default", *options]))

    def add_pages(count):
        pages = [["SETEX", os.urandom(8).hex(), 3_600, os.urandom(PAGE_BYTES)] for _ in range(count)]
        return [text for kind, text in cache.pipeline(pages) if kind == "-"]

    def have_run(count):
        return len(celery.acknowledged()) == count and set(celery.acknowledged()) <= set(celery.runs())

    update("--max-bytes", str(MAX_BYTES))
    producer.stdin.write(b"".join(b"early-%d\n" % number for number in range(JOBS)))
    poll("the jobs are queued", lambda: len(celery.acknowledged()) == JOBS, 60)
    check(poll("the bucket is full", lambda: add_pages(16), 60)[0].startswith(b"OOM"), "a cache fills the bucket")
    update("--max-bytes", str(MAX_BYTES // 2))
    worker = celery.start("work", nodes[2])
    check(poll("all jobs have run", lambda: have_run(JOBS), 120), "a worker starts in the full bucket, and drains it")

    update("--max-bytes", str(MAX_BYTES), "--evict")
    errors = []
    for number in range(JOBS):
        producer.stdin.write(b"late-%d\n" % number)
        errors += add_pages(10 * MAX_BYTES // PAGE_BYTES // JOBS)
    check(not errors, f"the evicting bucket takes a cache of ten times its size {errors[:1]}")
    check(poll("all jobs have run", lambda: have_run(2 * JOBS), 120) and worker.poll() is None, "all jobs have run")
    pages = len(cache.call("KEYS", "?" * 16)[1])
    check(0.8 * MAX_BYTES < pages * PAGE_BYTES < MAX_BYTES, f"the bucket is nearly full, with {pages} pages")


if __name__ == "__main__":
    run_scenario(script, seconds_max=400)

"""Celery, with its broker and its results in the store. See journal.py."""

import contextlib
import itertools
import os
import sys
import time

from celery import Celery, chord
from journal import PLAIN, ROLE, TIMEOUT_S, URL, perform
from kombu.exceptions import OperationalError
from redis import RedisError

app = Celery("jobs", broker=URL, backend=URL)
if "FAILOVER" in os.environ:
    app.conf.update(task_acks_late=True, task_ignore_result=True, broker_transport_options={
        "visibility_timeout": 10, "unacked_mutex_expire": 10, "unacked_restore_throttle": 1,
    })
if "SENTINELS" in os.environ:
    urls = (f"sentinel://:{os.environ['PASSWORD']}@{address}" for address in os.environ["SENTINELS"].split(","))
    app.conf.update(broker_url=";".join(urls), result_backend=None)
    app.conf.broker_transport_options.update(
        master_name="mymaster", socket_timeout=5, socket_connect_timeout=2, health_check_interval=3,
        sentinel_kwargs={"socket_timeout": 1, "socket_connect_timeout": 1},
    )
job = app.task(perform, autoretry_for=[ValueError], max_retries=1, default_retry_delay=1)


@app.task
def collect(results: list[str]) -> list[str]:
    return results


def work() -> None:
    app.worker_main(["worker", "--concurrency=2", f"--hostname=worker{os.getpid()}@localhost"])


def check() -> None:
    assert chord(job.s(name) for name in PLAIN)(collect.s()).get(TIMEOUT_S) == [name.upper() for name in PLAIN]
    delayed, retried, failing = job.apply_async(["delayed"], countdown=2), job.delay("retried"), job.delay("failing")
    assert delayed.get(TIMEOUT_S) == "DELAYED"
    assert retried.get(TIMEOUT_S) == "RETRIED"
    assert isinstance(failing.get(TIMEOUT_S, propagate=False), ValueError)
    assert app.control.ping(timeout=TIMEOUT_S, limit=1)


def large() -> None:
    pages = ["x" * 2_000_000, "y" * 8_000_000]
    assert collect.delay(pages).get(TIMEOUT_S) == pages


def produce() -> None:
    for line in sys.stdin:
        # Each attempt has its own name, so that an earlier one cannot hide the loss of the last.
        for attempt in itertools.count():
            name = f"{line.strip()}.{attempt}"
            with contextlib.suppress(OperationalError, RedisError):
                job.apply_async([name], retry=False)
                # One write, because producers can share their output.
                print(f"{name}\n", end="", flush=True)
                break
            time.sleep(0.1)


{"work": work, "check": check, "large": large, "produce": produce}[ROLE]()

"""Runs job queues with a producer on one node and workers on the two others, and redis-benchmark."""

import argparse
import csv
import subprocess
from collections import Counter
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from harness import check, note, run_scenario, show_logs
from job_applications import COMMANDS, Application
from valkey_comparison import start_cluster

NAMES = [*COMMANDS, "redis-benchmark"]
TIMEOUT_S = 180
WITH_LARGE_WRITES = ("bullmq", "celery", "sidekiq")
# How often each job runs. Streams have no delays, and Channels has no retries either.
PLAIN = {f"plain-{number}": 1 for number in range(20)}
WITH_RETRIES = PLAIN | {"retried": 2, "failing": 2}
RUNS = dict.fromkeys(COMMANDS, WITH_RETRIES | {"delayed": 1}) | {"stream": WITH_RETRIES, "channels": PLAIN}


def run_application(directory: Path, name: str, addresses: list[str]) -> None:
    directory.mkdir()
    with ExitStack() as cleanup:
        application = Application(cleanup, directory, name)
        # In any store, channels_redis can repeat a message if two workers share its channel.
        workers = [application.start("work", address) for address in addresses[2 if name == "channels" else 1:]]
        producer = application.start("check", addresses[0])
        with suppress(subprocess.TimeoutExpired):
            producer.wait(TIMEOUT_S)
        runs = Counter(application.runs())
        passed = producer.returncode == 0 and runs == RUNS[name] and all(one.poll() is None for one in workers)
        if name in WITH_LARGE_WRITES:
            status = application.start("large", addresses[0]).wait(TIMEOUT_S)
            check(status == 0, f"{name}: large jobs, or many at once")
            passed &= status == 0
    check(passed, f"{name}: each job runs as often as it should, and the producer sees its outcome")
    if not passed:
        note(f"runs: {dict(runs)}")
        show_logs(directory)


def run_benchmark(address: str) -> None:
    host, port = address.split(":")
    done = subprocess.run(["redis-benchmark", "-h", host, "-p", port, "-n", "600", "--csv"],
                          capture_output=True, text=True, timeout=TIMEOUT_S)
    tests = [row["test"].split()[0] for row in csv.DictReader(done.stdout.splitlines())]
    note(f"{' '.join(tests)} {done.stderr.strip()}")
    check(done.returncode == 0 and not done.stderr and "MSET" in tests, "redis-benchmark runs its default tests")


def script(names: list[str], cleanup: ExitStack, directory: Path) -> None:
    addresses = start_cluster(cleanup, directory)
    for name in names:
        if name in COMMANDS:
            run_application(directory / name, name, addresses)
        else:
            run_benchmark(addresses[0])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("applications", nargs="*", default=NAMES, help=f"any of {', '.join(NAMES)}")
    selected = parser.parse_args().applications
    if unknown := set(selected) - set(NAMES):
        parser.error(f"unknown applications: {', '.join(unknown)}")
    run_scenario(partial(script, selected), seconds_max=TIMEOUT_S * (len(selected) + 1))

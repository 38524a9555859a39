"""The arguments of the applications in this folder, and their record of runs outside the store.

Each application takes ROLE ADDRESS. The role `work` runs jobs, and appends the name of each to the
file `runs` in the current directory. The role `check` enqueues jobs, and asserts their outcomes.
The role `produce` enqueues a job for each line of its input, and prints the acknowledged names.
The role `large` of BullMQ, Celery and Sidekiq asserts that their largest usual writes work.
With the variables SENTINELS and PASSWORD, BullMQ, Celery and Sidekiq ask these Sentinels for a node.
"""

import pathlib
import sys
import time
from collections.abc import Callable

ROLE, URL = sys.argv[1], f"redis://{sys.argv[2]}"
RUNS = pathlib.Path("runs")
PLAIN = [f"plain-{number}" for number in range(20)]
TIMEOUT_S = 120


def runs() -> list[str]:
    return RUNS.read_text().split()


def perform(name: str) -> str:
    """The job `failing` always fails, and `retried` fails the first time."""
    with RUNS.open("a") as file:
        file.write(f"{name}\n")
    if name == "failing" or (name == "retried" and runs().count(name) == 1):
        raise ValueError(name)
    return name.upper()


def wait_until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.1)

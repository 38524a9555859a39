"""BullMQ and Celery work through jobs while the leaders of drey are killed and cut off. Each job whose
enqueuing was acknowledged must run. For Valkey with a replica, this only reports the losses.

Producers use all nodes, and so do the workers of BullMQ. Celery takes a job with a plain pop, and
records it as unacknowledged with a second command. In any store, it can lose the job if its
connection fails in between. So its workers use a node that stays with the majority.
"""

import argparse
import os
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness import Failed, check, note, run_scenario, show_logs
from job_applications import Application, Worker
from job_stores import ROUNDS, Drey, Valkey

# This is several times as long as the applications need to deliver an abandoned job again.
STALLED_AFTER_S = 60


class Load:
    """Three producers and three workers."""

    def __init__(self, application: Application, store: Drey | Valkey) -> None:
        self.application, self.store, self.sent = application, store, dict.fromkeys(store.addresses, 0)
        store.prepare()
        self.producers = [(address, application.start("produce", address)) for address in store.addresses]
        self.workers = [Worker(application, address) for address in store.worker_addresses]

    def send(self, jobs: range) -> None:
        for index, job in enumerate(jobs):
            address, producer = self.producers[index % len(self.producers)]
            producer.stdin.write(b"%d\n" % job)
            self.sent[address] += 1

    def unacknowledged(self, addresses: list[str]) -> int:
        return sum(self.sent[address] - len(self.application.acknowledged(address)) for address in addresses)

    def runs(self) -> list[str]:
        """Each wait for jobs asks for these, so this also supervises the workers."""
        for worker in self.workers:
            worker.supervise()
        return self.application.runs()

    def missing(self) -> set[str]:
        return set(self.application.acknowledged()) - set(self.runs())

    def run_round(self, number: int, jobs: range) -> None:
        """The fault strikes while the first half of the jobs runs, and lasts until the second is enqueued."""
        self.store.prepare()
        goal = len(self.application.runs()) + len(jobs) // 10
        self.send(jobs[::2])
        must_drain(lambda: goal - len(self.runs()), f"jobs run before fault {number}")
        serving = self.store.fail(number)
        self.send(jobs[1::2])
        must_drain(lambda: self.unacknowledged(serving), f"jobs are enqueued during fault {number}")
        self.store.recover(number)
        must_drain(lambda: self.unacknowledged(self.store.addresses), f"jobs are enqueued after fault {number}")


def drains(remaining: Callable[[], int]) -> bool:
    """Waits for as long as a count falls, and returns whether it has reached zero."""
    least, fallen_at = remaining(), time.monotonic()
    while least > 0 and time.monotonic() - fallen_at < STALLED_AFTER_S:
        time.sleep(0.02)
        if (count := remaining()) < least:
            least, fallen_at = count, time.monotonic()
    return least <= 0


def must_drain(remaining: Callable[[], int], what: str) -> None:
    if not drains(remaining):
        raise Failed(f"timed out: {what}")


def work_through(application: Application, store: Drey | Valkey, jobs: int) -> None:
    load = Load(application, store)
    for number in range(ROUNDS):
        load.run_round(number, range(number, jobs, ROUNDS))
    drains(lambda: len(load.missing()))
    lost, runs = load.missing(), application.runs()
    result = (f"{application.name} on {store.description}: {len(application.acknowledged())} jobs acknowledged, "
              f"{len(lost)} lost, {len(runs) - len(set(runs))} repeated")
    if ended := sum(worker.process.poll() is not None for worker in load.workers):
        result += f", {ended} workers ended"
    if isinstance(store, Valkey):
        note(result)
        return
    store.cluster.must_run()
    check(not lost, result)
    if lost:
        note(f"lost: {sorted(lost)[:20]}")
        show_logs(application.directory)


def script(arguments: argparse.Namespace, _cleanup: ExitStack, parent: Path) -> None:
    os.environ["FAILOVER"] = "1"
    for name in arguments.applications:
        drey = partial(Drey, spares_workers=name == "celery" and not arguments.workers_on_all_nodes)
        for kind in arguments.stores:
            directory = parent / f"{name}-{kind}"
            directory.mkdir()
            with ExitStack() as cleanup:
                try:
                    store = (drey if kind == "drey" else Valkey)(cleanup, directory)
                    work_through(Application(cleanup, directory, name), store, arguments.jobs)
                except Exception:
                    show_logs(directory)
                    raise


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=10_000)
    for option, choices in (("--applications", ["bullmq", "celery"]), ("--stores", ["drey", "valkey"])):
        parser.add_argument(option, nargs="+", choices=choices, default=choices)
    parser.add_argument("--workers-on-all-nodes", action="store_true", help="also for Celery, which may then lose jobs")
    run_scenario(partial(script, parser.parse_args()), seconds_max=1_800)

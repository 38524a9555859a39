"""A producer and a worker on one queue of Redis's protocol, which move on when a node fails."""

import itertools
import threading
import time
from collections.abc import Callable
from typing import Any

from harness import check
from resp import Connection

PAUSE_S = 0.02
TIMEOUT_S = 15


class QueueLoad:
    """Each acknowledged job must be done once, and in order."""

    def __init__(
        self, addresses: list[str], connect: Callable[[str, float], Connection] = Connection, pause_s: float = PAUSE_S
    ) -> None:
        self.addresses = addresses
        self.connect = connect
        self.pause_s = pause_s
        self.acknowledged: list[int] = []
        self.numbers = itertools.count()
        self.stopping = threading.Event()
        steps = [self.produce, self.work]
        self.threads = [threading.Thread(target=self.repeat, args=(step,), daemon=True) for step in steps]
        for thread in self.threads:
            thread.start()

    def repeat(self, step: Callable[[Connection], None]) -> None:
        for address in itertools.cycle(self.addresses):
            try:
                connection = self.connect(address, TIMEOUT_S)
                while not self.stopping.is_set():
                    step(connection)
                return
            except OSError:
                time.sleep(self.pause_s)

    def produce(self, connection: Connection) -> None:
        number = next(self.numbers)
        if connection.call("RPUSH", "jobs", number)[0] == ":":
            self.acknowledged.append(number)
        time.sleep(self.pause_s)

    def work(self, connection: Connection) -> None:
        """A job whose reply is lost is among the done ones, too."""
        if connection.call("BLMOVE", "jobs", "done", "LEFT", "RIGHT", 1)[0] == "-":
            time.sleep(self.pause_s)

    def stop_and_check(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        connection = self.connect(self.addresses[0], 2 * TIMEOUT_S)
        lists: Any = connection.pipeline([("LRANGE", name, 0, -1) for name in ("done", "jobs")])
        done, waiting = ([int(job) for _, job in jobs] for _, jobs in lists)
        jobs = done + waiting
        check(len(done) > len(waiting), f"the worker has done {len(done)} jobs, and {len(waiting)} wait")
        check(len(set(jobs)) == len(jobs), "no job is there twice")
        acknowledged = set(self.acknowledged)
        in_order = [job for job in jobs if job in acknowledged] == self.acknowledged
        check(in_order, f"all {len(acknowledged)} acknowledged jobs are there, in order")

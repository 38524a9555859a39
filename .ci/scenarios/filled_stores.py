"""Three nodes with default settings and equal disks get incompressible values until they refuse
writes. They must keep serving reads, survive a restart, and accept writes again after keys were
deleted. Then another file fills each disk to its last byte, and the nodes must start and serve
reads and deletes. Nobody frees space for them.
"""

import argparse
import concurrent.futures
import contextlib
import functools
import itertools
import pathlib
import random
import threading
import time
from collections.abc import Iterable

from cluster import Cluster
from ext4 import Disk, require_programs
from harness import check, note, run_scenario
from service import Service, error_code, generate_stubs, grpc, until_answered

BUCKETS = [f"bucket-{number}" for number in range(4)]
WRITERS = 4
RESERVE_BYTES = 256 << 20
ANSWERED_WITHIN_S = 60
FREED_WITHIN_S = 120
# A leader hears of the space of other members within a tick after they report it.
SPACE_HEARD_WITHIN_S = 1


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--engine", default="lsm")
    parser.add_argument("--disk-mib", type=int, default=900)
    parser.add_argument("--value-bytes", type=int, default=256 << 10)
    return parser.parse_args()


class Data:
    """The numbered values in a cluster."""

    def __init__(self, cluster: Cluster, value_bytes: int) -> None:
        self.cluster = cluster
        self.services = [Service(node.address) for node in cluster.nodes]
        self.value_bytes = value_bytes
        self.numbers = itertools.count()
        self.present: set[int] = set()
        self.deleted: set[int] = set()

    def place(self, number: int) -> tuple[str, bytes]:
        """Returns the bucket and the key. Keys come in no order, so that all tables overlap."""
        chosen = random.Random(number)
        return chosen.choice(BUCKETS), chosen.randbytes(8).hex().encode()

    def value(self, number: int) -> bytes:
        return random.Random(-number).randbytes(self.value_bytes)

    def put(self) -> bool:
        """Writes the next value. Returns false if it is refused for lack of space."""
        number = next(self.numbers)

        def attempt() -> bool:
            try:
                self.services[number % 3].put(*self.place(number), self.value(number), 20)
            except grpc.RpcError as error:
                if error_code(error) != "quota_exceeded":
                    raise
                return False
            self.present.add(number)
            return True

        return bool(until_answered(attempt, ANSWERED_WITHIN_S, "a put", self.cluster.must_run))

    def fill(self) -> None:
        def write(_: int) -> None:
            while self.put():
                pass

        with concurrent.futures.ThreadPoolExecutor(WRITERS) as writers:
            list(writers.map(write, range(WRITERS)))

    def delete(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            delete = functools.partial(self.services[number % 3].delete, *self.place(number))
            until_answered(delete, ANSWERED_WITHIN_S, "a delete", self.cluster.must_run)
            self.present.remove(number)
            self.deleted.add(number)

    def check_reads(self, when: str) -> None:
        wrong = []
        for number in sorted(self.present | self.deleted):
            get = functools.partial(self.services[number % 3].get, *self.place(number))
            found = until_answered(get, ANSWERED_WITHIN_S, f"{when}, a get", self.cluster.must_run)
            if found != (self.value(number) if number in self.present else None):
                wrong.append(number)
        check(not wrong, f"{when}, the nodes return all {len(self.present)} values, and no deleted one")


class LeastFree(threading.Thread):
    """Records the least free space of any disk."""

    def __init__(self, disks: list[Disk]) -> None:
        super().__init__(daemon=True)
        self.disks = disks
        self.bytes = min(disk.free() for disk in disks)
        self.stopped = threading.Event()

    def run(self) -> None:
        while not self.stopped.wait(0.01):
            self.bytes = min(self.bytes, *(disk.free() for disk in self.disks))


def free_mib(disks: list[Disk]) -> list[int]:
    return [disk.free() >> 20 for disk in disks]


def wait_for_space(data: Data) -> float:
    """Returns the seconds until all nodes report enough space and accept writes, or more than FREED_WITHIN_S."""
    began = time.monotonic()
    while time.monotonic() - began <= FREED_WITHIN_S:
        if have_space(data):
            time.sleep(SPACE_HEARD_WITHIN_S)
            if have_space(data):
                check(all(data.put() for _ in range(20)), "nodes that report enough space accept writes")
                break
        time.sleep(0.2)
    return time.monotonic() - began


def have_space(data: Data) -> bool:
    return all(service.disk_space().level == "enough" for service in data.services)


def script(cleanup: contextlib.ExitStack, directory: pathlib.Path, options: argparse.Namespace) -> None:
    require_programs()
    disks = [Disk(directory / f"{name}.img", directory / name, options.disk_mib << 20) for name in ("n1", "n2", "n3")]
    for disk in disks:
        cleanup.callback(disk.unmount)
        disk.mount()
    (directory / "stubs").mkdir()
    generate_stubs(directory / "stubs")
    cluster = Cluster(directory, [disk.mount_point / "data" for disk in disks], ["--engine", options.engine])
    cleanup.callback(cluster.kill)
    cluster.start()
    data = Data(cluster, options.value_bytes)
    for bucket in BUCKETS:
        until_answered(functools.partial(data.services[0].create, bucket), 30, "a bucket is created", cluster.must_run)
    least_free = LeastFree(disks)
    cleanup.callback(least_free.stopped.set)
    least_free.start()

    data.fill()
    note(f"engine {options.engine}: writes are refused after {len(data.present) * options.value_bytes >> 20} MiB;"
         f" free MiB: {free_mib(disks)}")
    data.check_reads("with full disks")
    cluster.kill()
    cluster.start()
    data.check_reads("after all nodes were killed")
    # The restart may have freed a little.
    data.fill()

    data.delete(sorted(data.present)[::2])
    seconds = wait_for_space(data)
    check(seconds <= FREED_WITHIN_S and all(data.put() for _ in range(20)),
          f"{seconds:.0f} s after every second key was deleted, writes are accepted; free MiB: {free_mib(disks)}")
    data.check_reads("after that")
    least_free.stopped.set()
    check(least_free.bytes >= RESERVE_BYTES // 8, f"each disk always had {least_free.bytes >> 20} MiB free or more")

    data.delete(sorted(data.present)[20:])
    ballasts = [node.data_dir / "drey-ballast" for node in cluster.nodes]
    deadline = time.monotonic() + FREED_WITHIN_S
    while time.monotonic() < deadline:
        if all(path.exists() and path.stat().st_size > RESERVE_BYTES // 4 for path in ballasts):
            break
        time.sleep(0.2)
    cluster.kill()
    for disk in disks:
        disk.fill(0)
    cluster.start()
    data.delete(sorted(data.present)[:10])
    data.check_reads("after a start on disks that another file has filled, and deletes there")
    cluster.must_run()


if __name__ == "__main__":
    given = arguments()
    run_scenario(lambda cleanup, directory: script(cleanup, directory, given), seconds_max=900)

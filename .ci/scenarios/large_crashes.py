"""Faults during writes of 64 MiB: each is whole or absent, and none that was acknowledged is lost."""

import argparse
import contextlib
import functools
import os
import pathlib
import random
import shutil
import threading
import time
from collections.abc import Callable

import ext4
from cluster import Cluster, Node
from harness import Failed, check, note, run_scenario, skip
from polling import poll
from network import Network, apart
from power_cut import Disk, fail, mount
from resp import Connection

KEYS = 32
VALUE_BYTES = (2 << 20) - 16
SERVED_WITHIN_S = 120
DISK_BYTES = 3 << 30


def value_of(write: int) -> bytes:
    return random.Random(write).randbytes(VALUE_BYTES - 8) + b"%08d" % write


class Writer:
    """Sets all keys with one `MSET` after the other, until one fails."""

    def __init__(self) -> None:
        self.sent = 0
        self.acknowledged = 0
        self.seconds = 1.0

    def write(self, node: Node) -> bool:
        self.sent += 1
        value, began = value_of(self.sent), time.monotonic()
        try:
            reply = Connection(node.address).call("MSET", *(word for key in range(KEYS) for word in (key, value)))
        except OSError:
            return False
        if reply == ("+", b"OK"):
            self.acknowledged, self.seconds = self.sent, time.monotonic() - began
        return bool(reply == ("+", b"OK"))

    def interrupt(self, node: Node, rng: random.Random, crash: Callable[[], None]) -> None:
        """Crashes nodes at a random moment of a write."""
        timer = threading.Timer(rng.uniform(0.1, 1.1) * self.seconds, crash)
        timer.start()
        self.write(node)
        timer.join()


def written(node: Node) -> set[int]:
    """Returns the writes whose values the keys have, in one read."""
    kind, values = Connection(node.address).call("MGET", *range(KEYS))
    if kind != "*":
        raise OSError(values)
    writes = {0 if value == b"-1" else int(value[-8:]) for _, value in values}
    if any(write and value != value_of(write) for value in {value for _, value in values} for write in writes
           if len(writes) == 1):
        raise Failed(f"{node.name} has a damaged value")
    return writes


def until_served(cluster: Cluster, call: Callable[[], object]) -> None:
    def serves() -> object:
        cluster.must_run()
        return call()

    poll("the cluster serves", serves, SERVED_WITHIN_S, 0.2, (OSError,))


def verify(name: str, cluster: Cluster, writer: Writer) -> bool:
    """Returns whether the interrupted write has taken effect."""
    found: list[set[int]] = []

    def read(node: Node) -> bool:
        found.append(written(node))
        return True

    for node in cluster.nodes:
        until_served(cluster, functools.partial(read, node))
    possible = [{write} for write in range(writer.acknowledged, writer.sent + 1)]
    check(all(writes in possible for writes in found), f"{name}: the nodes have {found}, of {possible}")
    return found[-1] == {writer.sent}


def kill(nodes: list[Node]) -> None:
    for node in nodes:
        node.kill()
    for node in nodes:
        node.wait()


def kills(cleanup: contextlib.ExitStack, directory: pathlib.Path, options: list[str], count: int) -> None:
    cluster, writer = Cluster(directory, [directory / f"k{number}" for number in range(3)], options), Writer()
    cleanup.callback(cluster.kill)
    cluster.start()
    rng, whole = random.Random(1), 0
    for number in range(count):
        until_served(cluster, functools.partial(writer.write, rng.choice(cluster.nodes)))
        victims = rng.sample(cluster.nodes, 1 + number % 3)
        writer.interrupt(rng.choice(cluster.nodes), rng, functools.partial(kill, victims))
        for node in victims:
            node.start(None)
        whole += verify(f"kill {number + 1}, of {len(victims)}", cluster, writer)
    note(f"{whole} of {count} interrupted writes are whole, and the others absent")
    cluster.kill()


def power_cuts(cleanup: contextlib.ExitStack, directory: pathlib.Path, options: list[str], count: int) -> None:
    if not pathlib.Path("/dev/fuse").exists() or not shutil.which("fusermount"):
        skip("FUSE is not available")
    disks = [Disk(directory, name) for name in ("n1", "n2", "n3")]
    for disk in disks:
        cleanup.callback(disk.unmount)
    mount(disks, 1, otherwise=skip)
    cluster, writer = Cluster(directory, [disk.mount_point / "data" for disk in disks], options), Writer()
    cleanup.callback(cluster.kill)
    cluster.start()

    def cut() -> None:
        for disk in disks:
            disk.cut()
        for disk in disks:
            disk.lost_blocks()
        cluster.kill()

    rng, whole = random.Random(2), 0
    for number in range(count):
        until_served(cluster, functools.partial(writer.write, rng.choice(cluster.nodes)))
        writer.interrupt(rng.choice(cluster.nodes), rng, cut)
        for disk in disks:
            disk.unmount()
        mount(disks, None if number % 2 else number + 2, otherwise=fail)
        cluster.start()
        whole += verify(f"power cut {number + 1}", cluster, writer)
    note(f"{whole} of {count} interrupted writes are whole, and the others absent")


def partitions(cleanup: contextlib.ExitStack, directory: pathlib.Path, options: list[str], count: int) -> None:
    network = Network(["n1", "n2", "n3"])
    cleanup.callback(network.remove)
    network.make()
    cluster = Cluster(directory, [directory / f"p{number}" for number in range(3)], [*options, "--insecure"], network)
    cleanup.callback(cluster.kill)
    cluster.start()
    rng, writer, whole = random.Random(3), Writer(), 0

    def cut(name: str) -> None:
        network.cut(apart([name], [other for other in network.names if other != name]))
        time.sleep(4)
        network.heal()

    for number in range(count):
        until_served(cluster, functools.partial(writer.write, rng.choice(cluster.nodes)))
        writer.interrupt(rng.choice(cluster.nodes), rng, functools.partial(cut, network.names[number % 3]))
        whole += verify(f"partition {number + 1}", cluster, writer)
    note(f"{whole} of {count} interrupted writes are whole, and the others absent")
    cluster.kill()


def full_disks(cleanup: contextlib.ExitStack, directory: pathlib.Path, options: list[str], count: int) -> None:
    ext4.require_programs()
    disks = [ext4.Disk(directory / f"f{number}.img", directory / f"f{number}", DISK_BYTES) for number in range(3)]
    for disk in disks:
        cleanup.callback(disk.unmount)
        disk.mount()
    cluster = Cluster(directory, [disk.mount_point / "data" for disk in disks], options)
    cleanup.callback(cluster.kill)
    cluster.start()
    rng, writer, whole = random.Random(4), Writer(), 0

    def fill(victims: list[ext4.Disk]) -> None:
        for disk in victims:
            # The node may take some of the space meanwhile.
            with (disk.mount_point / "ballast").open("wb") as ballast, contextlib.suppress(OSError):
                os.posix_fallocate(ballast.fileno(), 0, disk.free() - VALUE_BYTES)
        time.sleep(4)
        for disk in victims:
            disk.clear()

    for number in range(count):
        until_served(cluster, functools.partial(writer.write, rng.choice(cluster.nodes)))
        victims = rng.sample(disks, 1 + number % 3)
        writer.interrupt(rng.choice(cluster.nodes), rng, functools.partial(fill, victims))
        whole += verify(f"full disks {number + 1}, of {len(victims)}", cluster, writer)
    note(f"{whole} of {count} interrupted writes are whole, and the others absent")
    cluster.kill()


def script(arguments: argparse.Namespace, cleanup: contextlib.ExitStack, directory: pathlib.Path) -> None:
    options = ["--engine", arguments.engine]
    kills(cleanup, directory, options, arguments.kills)
    partitions(cleanup, directory, options, arguments.partitions)
    full_disks(cleanup, directory, options, arguments.fills)
    power_cuts(cleanup, directory, options, arguments.cuts)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--engine", choices=["lsm", "btree"], default="lsm")
    parser.add_argument("--kills", type=int, default=12)
    parser.add_argument("--partitions", type=int, default=6)
    parser.add_argument("--fills", type=int, default=6)
    parser.add_argument("--cuts", type=int, default=4)
    run_scenario(functools.partial(script, parser.parse_args()), seconds_max=1_800)

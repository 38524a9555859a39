#!/usr/bin/env python3
"""Measures how the costs of one keyspace of Kubernetes grow with its size, on one node with 2 GiB of memory.

usage: .ci/with-kubernetes bench/scripts/large_keyspace.py [--directory DIR] [--seconds 15] [--rounds 3] [STORE:GIB ...]
(after cargo build --release --workspace)

The default is etcd:2 drey:2 drey:20. The stores run one after the other, and each needs a disk with five times its
size, for the backup and its restore. Objects have 1 to 32 KiB, and 8 KiB on average. Their bytes are random, so
nothing compresses them.
"""

import argparse
import contextlib
import json
import pathlib
import shutil
import socket
import statistics
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator

import api_server
import processes
from processes import MIB, Node

OBJECT_BYTES = 8 << 10
# kube-apiserver knows no such resource, so it does not try to decode the values.
RESOURCE = "example.com/widgets"
OPTIONS = ("--memory", "2GiB", "--snapshot-rate", "1GiB")
FIXED_RATE = 500
RESTARTS = 3
WITHIN_S = 3_600
# The keys of a tenth expire together, after the time that setting so many TTLs takes at this rate.
TTLS_PER_SECOND = 3_000
TTLS_AT_ONCE = 200


def report(what: str, value: float) -> None:
    print(f"| {what} | {value:,.1f} |", flush=True)


def key(number: int) -> str:
    return f"/registry/{RESOURCE}/node-{number:010}"


def load(node: Node, keys: int, *words: str) -> dict[str, float]:
    command = [str(processes.BINARIES / "drey-bench"), "kubernetes", "--server", node.address, "--resource", RESOURCE,
               "--key-count", str(keys), "--value-size", str(OBJECT_BYTES), "--varied", *words]
    summary: dict[str, float] = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    return summary


def is_serving(node: Node) -> bool:
    with contextlib.suppress(OSError), urllib.request.urlopen(f"http://{node.address}/health", timeout=5):
        return True
    return False


def start(node: Node) -> float:
    """Starts a node, and returns the seconds until it serves."""
    node.start()
    return float(processes.wait_until(lambda: is_serving(node), WITHIN_S, f"the start of {node.name}"))


def seconds_of(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def drey(node: Node, *words: str) -> None:
    command = [str(processes.BINARIES / "drey"), "--server", node.address, "--timeout", f"{WITHIN_S}s", *words]
    subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=True)


def measure_load(node: Node, gib: int, keys: int, options: argparse.Namespace) -> None:
    report("fill, seconds for each GiB", seconds_of(lambda: load(node, keys, "fill", "--clients", "4")) / gib)
    steady = ("steady", "--duration", f"{options.seconds}s")
    # The first count reads all keys, and the first updates meet the compactions of the fill.
    load(node, keys, *steady)
    rates, p99s = [], []
    for _ in range(options.rounds):
        rates.append(load(node, keys, *steady)["ops_per_second"])
        p99s.append(load(node, keys, *steady, "--rate", str(FIXED_RATE))["p99_ms"])
    report("updates a second", statistics.median(rates))
    report(f"p99 at {FIXED_RATE} updates a second, ms", statistics.median(p99s))
    report("peak of resident memory, MiB", node.field("status", "VmHWM:") / 1024)
    report("disk, MiB", node.disk_bytes() / MIB)


def measure_restarts(node: Node, keys: int) -> None:
    times = []
    for _ in range(RESTARTS):
        load(node, keys, "steady", "--duration", "2s")
        node.kill()
        times.append(start(node))
    report("restart after a kill, ms", 1_000 * statistics.median(times))


def measure_api_server(node: Node) -> None:
    began = time.monotonic()
    with api_server.running(node) as server, contextlib.closing(server.connect()) as connection:
        report("start of kube-apiserver, seconds", time.monotonic() - began)
        began = time.monotonic()
        headers = {"authorization": f"Bearer {server.token}"}
        connection.request("GET", f"{api_server.OBJECTS}?limit=500", headers=headers)
        if len(json.load(connection.getresponse())["items"]) != api_server.WRITERS:
            raise SystemExit("the list of ConfigMaps is not whole")
        report("its list of a small resource, ms", 1_000 * (time.monotonic() - began))


@contextlib.contextmanager
def another_node(directory: pathlib.Path, *words: str) -> Iterator[Node]:
    address = f"127.0.0.1:{processes.free_ports(1)[0]}"
    node = Node("other", address, directory / "other", [
        processes.BINARIES / "drey", "start", "--name", "other", "--listen", address, "--data-dir", directory / "other",
        *OPTIONS, *words])
    try:
        yield node
    finally:
        node.kill()
        shutil.rmtree(node.directory)


def measure_member(node: Node, gib: int) -> None:
    with another_node(node.directory.parent, "--join", node.address, "--non-voting") as member:
        report("a new member, seconds for each GiB", start(member) / gib)
        drey(node, "remove", member.name)


class Redis:
    """Sends commands to one bucket, and reads replies of one line."""

    def __init__(self, node: Node, bucket: str) -> None:
        host, port = node.address.split(":")
        self.socket = socket.create_connection((host, int(port)))
        self.replies = self.socket.makefile("rb")
        self.call(f"SELECT {bucket}")

    def call(self, *lines: str) -> bytes:
        self.socket.sendall("".join(f"{line}\r\n" for line in lines).encode())
        replies = [self.replies.readline() for _ in lines]
        if any(reply[:1] not in (b"+", b":") for reply in replies):
            raise SystemExit(f"{lines[0]}: {max(replies)!r}")
        return replies[-1]

    def size(self) -> int:
        return int(self.call("DBSIZE")[1:])


def describe(node: Node, method: str, bucket: str) -> dict[str, int]:
    request = urllib.request.Request(f"http://{node.address}/v1/buckets/{bucket}", method=method)
    with urllib.request.urlopen(request) as response:
        description: dict[str, int] = json.load(response)
        return description


def neighbors(node: Node) -> dict[str, str]:
    """Creates buckets until one is in the group of the keyspace, and one in another group."""
    own = describe(node, "GET", "etcd")["group"]
    found: dict[str, str] = {}
    for number in range(200):
        group = describe(node, "PUT", f"neighbor{number}")["group"]
        found.setdefault("the same group" if group == own else "another group", f"neighbor{number}")
        if len(found) == 2:
            break
    return found


def report_waits(node: Node, buckets: dict[str, str], what: str, work: Callable[[], object]) -> None:
    """Reports the longest wait of a write to each of some other buckets during the work."""
    is_done = threading.Event()
    longest = dict.fromkeys(buckets, 0.0)

    def write(where: str) -> None:
        redis = Redis(node, buckets[where])
        while not is_done.wait(0.005):
            longest[where] = max(longest[where], seconds_of(lambda: redis.call("SET beat 1")))

    writers = [threading.Thread(target=write, args=[where]) for where in buckets]
    for writer in writers:
        writer.start()
    try:
        report(f"{what}, seconds", seconds_of(work))
    finally:
        is_done.set()
    for writer, where in zip(writers, buckets, strict=True):
        writer.join()
        report(f"longest write to {where} meanwhile, ms", 1_000 * longest[where])


def measure_removals(node: Node, keys: int) -> None:
    redis = Redis(node, "etcd")
    report("first DBSIZE, ms", 1_000 * seconds_of(redis.size))
    report("repeated DBSIZE, ms", 1_000 * statistics.median(seconds_of(redis.size) for _ in range(5)))
    buckets = neighbors(node)
    tenth = keys // 10
    report_waits(node, buckets, "a tenth is deleted",
                 lambda: drey(node, "delete", "etcd", "--start", key(0), "--end", key(tenth), "--in-steps"))
    left = redis.size() - tenth
    due_s = int(time.time()) + tenth // TTLS_PER_SECOND + 2
    for first in range(tenth, 2 * tenth, TTLS_AT_ONCE):
        numbers = range(first, min(first + TTLS_AT_ONCE, 2 * tenth))
        redis.call(*(f"EXPIREAT {key(number)} {due_s}" for number in numbers))
    if time.time() > due_s:
        raise SystemExit("the keys have expired before all had their TTL")
    time.sleep(due_s - time.time())
    report_waits(node, buckets, "a tenth expires",
                 lambda: processes.wait_until(lambda: redis.size() <= left, WITHIN_S, "the expiry"))


def measure(store: str, gib: int, options: argparse.Namespace) -> None:
    print(f"\n| {store}, {gib} GiB | |\n| --- | ---: |", flush=True)
    keys = (gib << 30) // OBJECT_BYTES
    with processes.new_directory("large-keyspace", options.directory) as directory:
        (node,) = processes.drey_nodes(directory, 1, OPTIONS) if store == "drey" else processes.etcd_nodes(directory, 1)
        backup = str(directory / "backup")
        try:
            start(node)
            measure_load(node, gib, keys, options)
            measure_restarts(node, keys)
            measure_api_server(node)
            if store != "drey":
                return
            drey(node, "compact", "etcd", "--to", "now")
            measure_member(node, gib)
            report("a backup, seconds for each GiB", seconds_of(lambda: drey(node, "backup", "save", backup)) / gib)
            report("the backup, MiB", pathlib.Path(backup).stat().st_size / MIB)
            measure_removals(node, keys)
        finally:
            node.kill()
        shutil.rmtree(node.directory)
        with another_node(directory) as empty:
            start(empty)
            seconds = seconds_of(lambda: drey(empty, "backup", "restore", backup))
            report("a restore, seconds for each GiB", seconds / gib)
            report("disk after the restore, MiB", empty.disk_bytes() / MIB)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--directory", help="where the data goes")
    parser.add_argument("--seconds", type=int, default=15, help="the duration of each measurement of updates")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("stores", nargs="*", default=["etcd:2", "drey:2", "drey:20"], metavar="STORE:GIB")
    options = parser.parse_args()
    for store, gib in (word.split(":") for word in options.stores):
        measure(store, int(gib), options)


if __name__ == "__main__":
    main()

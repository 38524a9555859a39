#!/usr/bin/env python3
"""Counts the instructions that a call costs each thread of a node with several shards.

usage: bench/scripts/thread_counts.py [--check] [--bench DREY_BENCH] DREY...
(valgrind, valkey-benchmark and valkey-cli must be on the PATH)

The node has two shards, and its one client is connected to the shard that does not have the bucket. Connections spread
over all cores, so the bucket's shard and its storage thread limit a large machine. --check fails if one of these two
exceeds its budget by more than a tenth. The method is that of counts.py.
"""

import argparse
import contextlib
import pathlib
import re
import socket
import subprocess
from collections.abc import Iterator

import counts
import processes
from processes import Node

# The threads wake each other, so their counts vary more than those of one shard.
TOLERANCE = 1.1
THREADS = ("the connection's shard", "the bucket's shard", "its storage thread", "other threads")
IDLE_CONNECTIONS = 4
DEPTH = 256
VALUE = "x" * 244 + "__rand_int__"
# Each row has a load as in counts.py, and the budgets of the bucket's shard and of its storage thread on x86-64.
ROWS = {
    "put": ("--target drey --puts 100", 1, (55_100, 100)),
    "get": ("--target drey --puts 0", 1, (18_400, 100)),
    "put of etcd's API": ("--target etcd --puts 100", 1, (78_500, 100)),
    "get of etcd's API": ("--target etcd --puts 0", 1, (21_100, 100)),
    "SET, in pipelines": (f"SET key:__rand_int__ {VALUE}", DEPTH, (2_450, 4_950)),
    "GET, in pipelines": ("GET key:__rand_int__", DEPTH, (100, 10)),
    "HSET, in pipelines": (f"HSET hash __rand_int__ {VALUE}", DEPTH, (2_200, 14_200)),
    "HGET, in pipelines": ("HGET hash __rand_int__", DEPTH, (120, 10)),
}
# A thread that has no part in a call still wakes now and then.
NOISE_INSTRUCTIONS = 100


@contextlib.contextmanager
def crowding_second_shard(node: Node) -> Iterator[None]:
    """A connection goes to the shard with the fewest. So the first ones alternate, and later ones avoid the second."""
    host, _, port = node.address.rpartition(":")
    with contextlib.ExitStack() as kept:
        with contextlib.ExitStack() as closed:
            for stack in (closed, kept) * IDLE_CONNECTIONS:
                connection = stack.enter_context(socket.create_connection((host, int(port))))
                connection.sendall(b"PING\r\n")
                connection.recv(16)
        yield


class Threads:
    """Returns the instructions so far of each of THREADS."""

    def __init__(self) -> None:
        self.totals: dict[str, int] = {}
        self.shards: set[str] = set()
        self.storage: set[str] = set()

    def __call__(self, node: Node) -> list[int]:
        assert node.process
        subprocess.run(["vgdb", f"--pid={node.process.pid}", "dump"], capture_output=True, check=True)
        for dump in node.directory.parent.glob("out.*-*"):
            thread = dump.name.rpartition("-")[2]
            text = dump.read_text()
            dump.unlink()
            instructions = sum(map(int, re.findall(r"^totals: (\d+)", text, re.MULTILINE)))
            self.totals[thread] = self.totals.get(thread, 0) + instructions
            if "drey_node::shard::main_loop::" in text:
                self.shards.add(thread)
            elif re.search(r"storage_thread::Storage<S>::(serve|answer)", text):
                self.storage.add(thread)
        # Valgrind numbers the threads in the order of their starts.
        connection, bucket = (self.totals[thread] for thread in sorted(self.shards, key=int))
        known = [connection, bucket, sum(self.totals[thread] for thread in self.storage)]
        return [*known, sum(self.totals.values()) - sum(known)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="+", type=pathlib.Path, metavar="DREY")
    parser.add_argument("--bench", type=pathlib.Path, default=processes.BINARIES / "drey-bench")
    parser.add_argument("--check", action="store_true")
    options = parser.parse_args()
    counts.disable_auxv_call()
    loads = {row: (words, depth) for row, (words, depth, _) in ROWS.items()}
    exceeded = []
    for program in options.programs:
        with counts.running(program, ["--separate-threads=yes"], shards=2) as node, crowding_second_shard(node):
            measured = counts.count_rows(node, options.bench, Threads(), loads)
        print(f"\n| {program} | {' | '.join(THREADS)} |\n| --- |{' ---: |' * len(THREADS)}")
        for row, instructions in measured.items():
            print(f"| {row} | {' | '.join(f'{max(count, 0):,.0f}' for count in instructions)} |")
            for thread, count, budget in zip(THREADS[1:3], instructions[1:3], ROWS[row][2], strict=True):
                if count > TOLERANCE * budget + NOISE_INSTRUCTIONS:
                    exceeded.append(f"{row} costs {thread} {count:,.0f} instructions, and its budget is {budget:,}")
    if options.check and exceeded:
        raise SystemExit("\n".join(exceeded))


if __name__ == "__main__":
    main()

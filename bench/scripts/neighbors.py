#!/usr/bin/env python3
"""Measures what the large writes and scans of one bucket cost other buckets of the same shard.

usage: bench/scripts/neighbors.py --before DREY [--directory DIR] [--rounds 5] [--seconds 2]
(after cargo build --release --workspace)

It compares two programs of drey, with the method of speed.py. Each runs as one node with one shard.
"""

import concurrent.futures
import contextlib
import http.client
import json
import sys
import time
from collections.abc import Callable
from functools import partial

import speed
from processes import Node
from speed import System

# The bucket `quiet` shares its group only with `default`.
BUCKETS = ("quiet", "busy", "scanned")
LARGE_VALUE = "x" * 1_000_000
BATCH = json.dumps({"ops": [{"put": {"key": f"small/{number}", "value": "x"}} for number in range(17_000)]})

# A method, a path below /v1/buckets, and a body.
Request = tuple[str, str, str | None]

PUT: Request = ("PUT", "quiet/keys/k", "x")
RANGE_DELETE: Request = ("DELETE", "quiet/keys?prefix=k", None)
LARGE_PUT: Request = ("PUT", "busy/keys/{}", LARGE_VALUE)
LARGE_BATCH: Request = ("POST", "busy/batch", BATCH)
LARGE_BATCH_IN_GROUP: Request = ("POST", "default/batch", BATCH)
RANGE_DELETE_IN_GROUP: Request = ("DELETE", "default/keys?prefix={}", None)
SCAN: Request = ("GET", "scanned/keys?keys_only=true", None)


def connect(node: Node) -> http.client.HTTPConnection:
    return http.client.HTTPConnection(node.address, timeout=60)


def send(connection: http.client.HTTPConnection, request: Request) -> None:
    method, path, body = request
    connection.request(method, f"/v1/buckets/{path}", body)
    response = connection.getresponse()
    said = response.read()
    if response.status >= 300:
        sys.exit(f"{method} {path}: {response.status} {said[:200]!r}")


def repeat(node: Node, until: float, request: Request, client: int = 0) -> list[float]:
    """Sends a request again and again, with one of the client's keys for `{}`. Returns the seconds of each."""
    method, path, body = request
    seconds: list[float] = []
    with contextlib.closing(connect(node)) as connection:
        while (began := time.monotonic()) < until:
            send(connection, (method, path.format(f"{client}-{len(seconds) % 8}"), body))
            seconds.append(time.monotonic() - began)
    return seconds


class Benchmark(speed.Benchmark):
    def neighbors(self) -> None:
        if not self.options.before:
            sys.exit("--before must name the program to compare with")

        def one_shard(nodes: list[Node]) -> None:
            nodes[0].command += ["--shards", "1"]

        with self.running("before", 1, one_shard) as before, self.running("drey", 1, one_shard) as drey:
            for system in (before, drey):
                for bucket in BUCKETS:
                    self.drey(system, f"create {bucket}")
                with contextlib.closing(connect(system.nodes[0])) as connection:
                    for number in range(100):
                        send(connection, ("PUT", f"scanned/keys/{number}", LARGE_VALUE))
            speed.table("beside a neighbor", "before", "drey")
            for name, request, neighbors in (
                ("puts, beside 8 writers of 1 MB", PUT, [LARGE_PUT] * 8),
                ("range deletes, beside 4 writers of 17,000 keys", RANGE_DELETE, [LARGE_BATCH] * 4),
                ("range deletes, beside these and 4 scans of 100 MB", RANGE_DELETE, [LARGE_BATCH, SCAN] * 4),
                ("puts, beside 12 writers of 17,000 keys in their group", PUT, [LARGE_BATCH_IN_GROUP] * 12),
                ("puts, beside 16 deleters of empty ranges in their group", PUT, [RANGE_DELETE_IN_GROUP] * 16),
            ):
                rates: dict[str, list[float]] = {before.name: [], drey.name: []}
                measure: Callable[[System], float] = partial(self.mean_us, request, neighbors, rates)
                self.compare(f"mean of {name}, µs", partial(measure, before), partial(measure, drey))
                for program, figures in rates.items():
                    speed.note(figures, f"calls a second of the neighbor, {program}: {{:,.1f}}")

    def mean_us(
        self, request: Request, neighbors: list[Request], rates: dict[str, list[float]], system: System
    ) -> float:
        """Returns the mean time of a request while other clients repeat theirs. Adds their rate to `rates`."""
        (node,) = system.nodes
        began = time.monotonic()
        until = began + self.options.seconds
        with concurrent.futures.ThreadPoolExecutor(len(neighbors)) as pool:
            of_neighbors = pool.map(partial(repeat, node, until), neighbors, range(len(neighbors)))
            seconds = repeat(node, until, request)
            rates[system.name].append(sum(map(len, of_neighbors)) / (time.monotonic() - began))
        speed.wait_until_quiet(node)
        return 1e6 * sum(seconds) / len(seconds)


if __name__ == "__main__":
    speed.main(Benchmark, __doc__, ["neighbors"])

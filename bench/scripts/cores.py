#!/usr/bin/env python3
"""Measures how many cores the calls of one bucket could use, and what watchers cost a node.

usage: bench/scripts/cores.py [--before DREY] [--rounds 5] [--seconds 3] [--rows REGEX] [SECTION ...]
(after cargo build --release --workspace; etcd, valkey-server and valkey-benchmark on the PATH)

sections (without any: both):
  usable    one node with eight shards, and 64 connections with 64 calls in flight on each
  watchers  events for 1,000 watchers of one key, and 10,000 idle watchers, through etcd's API

The usable cores of a node are its CPU time divided by that of its busiest thread, which limits a machine with enough
cores. That estimate does not fit etcd, whose goroutines change their threads. The load alternates between the systems,
and each figure is a median. Run nothing else meanwhile.
"""

import base64
import contextlib
import http.client
import json
import pathlib
import re
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

import hot_key
import speed
from etcd_watchers import Watchers
from processes import Node
from speed import KEYS, QUIET_CORES, System, run

SHARDS = 8
CONNECTIONS = 64
DEPTH = 64
VALUE = "x" * 256
# A hash does not rewrite a page whose field gets the value that it has.
CHANGING_VALUE = "__rand_int__".ljust(256, "x")
# Each row has the peer, and options of the load generator or a Redis command. Reads come first, so that no compaction
# adds to them.
ROWS = {
    "gets": ("etcd", "--puts 0"),
    "gets, etcd's API": ("etcd", "--puts 0"),
    "`GET`": ("Valkey", "GET key:__rand_int__"),
    "`HGET`": ("Valkey", "HGET hash __rand_int__"),
    "puts": ("etcd", "--puts 100"),
    "puts, etcd's API": ("etcd", "--puts 100"),
    "`SET`": ("Valkey", f"SET key:__rand_int__ {VALUE}"),
    "`HSET`": ("Valkey", f"HSET hash __rand_int__ {CHANGING_VALUE}"),
    "`HSET`, unchanged values": ("Valkey", f"HSET hash __rand_int__ {VALUE}"),
}
# So many random keys leave few of them out.
FILLING_CALLS = 5 * KEYS
CALLS_PER_SECOND = 100_000
PAUSE_SECONDS = 0.3
BUSY_WATCHERS = 1_000
IDLE_WATCHERS = 10_000
WATCHERS_PER_CONNECTION = 100
PUTS_PER_SECOND = 25
# This has the periodic work of each watcher at least once.
IDLE_SECONDS = 65


@dataclass
class Cost:
    calls: float
    # The CPU seconds of each thread, by its id and its name.
    threads: dict[str, float]

    def usable_cores(self) -> float:
        return sum(self.threads.values()) / max(self.threads.values())

    def us_per_call(self) -> float:
        return sum(self.threads.values()) / self.calls * 1e6

    def busiest(self) -> str:
        return max(self.threads, key=self.threads.__getitem__).partition(" ")[2]


def thread_seconds(node: Node) -> dict[str, float]:
    assert node.process
    seconds = {}
    for thread in pathlib.Path(f"/proc/{node.process.pid}/task").iterdir():
        # A thread of a pool can end at any time.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            name = (thread / "comm").read_text().strip()
            seconds[f"{thread.name} {name}"] = int((thread / "schedstat").read_text().split()[0]) / 1e9
    return seconds


def cost_of(system: System, work: Callable[[], float]) -> Cost:
    """`work` returns the number of its calls."""
    before = thread_seconds(system.nodes[0])
    calls = work()
    after = thread_seconds(system.nodes[0])
    return Cost(calls, {thread: seconds - before.get(thread, 0) for thread, seconds in after.items()})


def until_quiet(system: System, work: Callable[[], float]) -> float:
    """Lets the flushes and compactions of a load end, so that they count for it, and not for the next one."""
    calls = work()
    while sum(cost_of(system, pause).threads.values()) > QUIET_CORES * PAUSE_SECONDS:
        pass
    return calls


def pause() -> float:
    time.sleep(PAUSE_SECONDS)
    return 0


def with_shards(nodes: list[Node]) -> None:
    nodes[0].command += ["--shards", str(SHARDS)]


def send_commands(system: System, command: str, count: int) -> float:
    options = f"-c {CONNECTIONS} -P {DEPTH} -n {count} -r {KEYS} --csv -- {command}"
    run(*hot_key.tool("benchmark", system.nodes[0]), *options.split())
    return count


class Cores(speed.Benchmark):
    @contextlib.contextmanager
    def systems(self, peer: str, adapt: Callable[[list[Node]], None] | None = None) -> Iterator[list[System]]:
        with contextlib.ExitStack() as nodes:
            names = ["before", "drey"] if self.options.before else ["drey"]
            systems = [nodes.enter_context(self.running(name, 1, adapt)) for name in names]
            yield [nodes.enter_context(self.running(peer, 1)), *systems]

    def send(self, system: System, load: str, seconds: int) -> float:
        if not load.startswith("--"):
            return send_commands(system, load, CALLS_PER_SECOND * seconds)
        clients = f"--key-count {KEYS} --connections {CONNECTIONS} --clients {CONNECTIONS * DEPTH}"
        return float(self.load(system, f"{clients} {load} --duration {seconds}s --seed {time.time_ns()}")["operations"])

    def cost(self, system: System, load: str) -> Cost:
        return cost_of(system, partial(until_quiet, system, partial(self.send, system, load, self.options.seconds)))

    def usable(self) -> None:
        print("\n| load | system | usable cores | µs of CPU for each call | busiest thread |")
        print("| --- | --- | ---: | ---: | --- |")
        for row, (peer, load) in ROWS.items():
            if not self.is_selected(row):
                continue
            with self.systems(peer, with_shards) as systems:
                for system in systems:
                    if "etcd" in row:
                        system.target = "etcd"
                    if peer == "etcd":
                        self.fill(system, f"--key-count {KEYS}")
                    else:
                        send_commands(system, ROWS["`HSET`" if "`H" in row else "`SET`"][1], FILLING_CALLS)
                    self.cost(system, load)
                loads = (partial(self.cost, system, load) for system in systems)
                for system, costs in zip(systems, zip(*self.alternate(*loads), strict=True), strict=True):
                    cores = statistics.median(cost.usable_cores() for cost in costs)
                    us = statistics.median(cost.us_per_call() for cost in costs)
                    busiest = statistics.mode(re.sub(r"-\d+$", "", cost.busiest()) for cost in costs)
                    print(f"| {row} | {system.name} | {cores:.1f} | {us:.1f} | {busiest} |", flush=True)

    @contextlib.contextmanager
    def watched(self, keys: list[bytes]) -> Iterator[tuple[list[System], list[Watchers]]]:
        with self.systems("etcd") as systems, contextlib.ExitStack() as streams:
            for system in systems:
                put(system, b"first")
            addresses = (system.nodes[0].address for system in systems)
            yield systems, [streams.enter_context(Watchers(one, keys, WATCHERS_PER_CONNECTION)) for one in addresses]

    def watchers(self) -> None:
        print("\n| cost | system | CPU |\n| --- | --- | ---: |")
        if self.is_selected(row := "µs for each event"):
            with self.watched([b"busy"] * BUSY_WATCHERS) as (systems, watchers):
                measures = map(partial(partial, self.us_per_event), systems, watchers)
                for system, figures in zip(systems, zip(*self.alternate(*measures), strict=True), strict=True):
                    print(f"| {row} | {system.name} | {statistics.median(figures):.1f} |", flush=True)
        if self.is_selected(row := "% of a core while idle"):
            keys = [b"idle-%d" % number for number in range(IDLE_WATCHERS)]
            # Idle nodes do not disturb each other, so they are measured at the same time.
            with self.watched(keys) as (systems, watchers), ThreadPoolExecutor(len(systems)) as threads:
                for system, percent in zip(systems, threads.map(idle_percent, systems, watchers), strict=True):
                    print(f"| {row} | {system.name} | {percent:.2f} |", flush=True)

    def us_per_event(self, system: System, watchers: Watchers) -> float:
        def work() -> float:
            puts = PUTS_PER_SECOND * self.options.seconds
            for _ in range(puts):
                next_at = time.monotonic() + 1 / PUTS_PER_SECOND
                put(system, b"busy")
                watchers.receive(BUSY_WATCHERS)
                time.sleep(max(0, next_at - time.monotonic()))
            return float(puts * BUSY_WATCHERS)

        return cost_of(system, work).us_per_call()


def put(system: System, key: bytes) -> None:
    body = {"key": base64.b64encode(key).decode(), "value": base64.b64encode(VALUE.encode()).decode()}
    with contextlib.closing(http.client.HTTPConnection(system.nodes[0].address, timeout=30)) as connection:
        connection.request("POST", "/v3/kv/put", json.dumps(body), {"content-type": "application/json"})
        if (response := connection.getresponse()).status != http.client.OK:
            raise SystemExit(f"a put has failed: {response.read()!r}")


def idle_percent(system: System, watchers: Watchers) -> float:
    def wait() -> float:
        watchers.idle(IDLE_SECONDS)
        return 0

    return 100 * sum(cost_of(system, wait).threads.values()) / IDLE_SECONDS


if __name__ == "__main__":
    speed.main(Cores, __doc__, ["usable", "watchers"], seconds=3)

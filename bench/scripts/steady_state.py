#!/usr/bin/env python3
"""Measures filled stores in their steady state, through etcd's API. These are the headline figures.

usage: bench/scripts/steady_state.py [--directory DIR] [--rounds 5] [--seconds 30] [SECTION ...]

sections (without any: the first two):
  large    one node with 250,000 keys of 4 KiB, beside etcd; each round fills a new store
  small    three nodes with 100,000 keys of 256 B, beside etcd and an optional --release
  growth   overwrites of 4 KiB in a store of 10 GiB, beside one of 1 GiB
  restore  a continuous backup and an archive of 2 GB go into a new node; needs --before

The history is compacted as Kubernetes does it, but every ten seconds, and completely after each load.
CPU time and written bytes count until the nodes are idle again. The other options are those of speed.py.
"""

import contextlib
import http.client
import json
import os
import resource
import socket
import subprocess
import time
from collections.abc import Callable
from functools import partial

import processes
import speed
from speed import KEYS, QUIET_CORES, ROWS, Benchmark, Summary, System, summary_of, table

LARGE_KEYS = 250_000
LARGE = "--value-size 4096 --connections 16 --clients 64"
RESTORED_KEYS = 200_000
RESTORED_VALUE_BYTES = 10_000
COMPACT_EVERY_S = 10
# An idle node writes less in a second.
QUIET_BYTES = 1 << 20
# drey collects its remaining garbage after ten seconds without load, and looks at that every five seconds.
DEFERRED_WORK_S = 15

Figures = dict[str, float]


class History:
    """Compacts the history of a system."""

    def __init__(self, system: System) -> None:
        self.address = system.nodes[0].address
        self.compacted = self.previous = self.revision()

    def call(self, method: str, request: dict[str, object]) -> int:
        with contextlib.closing(http.client.HTTPConnection(self.address)) as connection:
            connection.request("POST", f"/v3/kv/{method}", json.dumps(request), {"content-type": "application/json"})
            return int(json.load(connection.getresponse())["header"]["revision"])

    def revision(self) -> int:
        return self.call("range", {"key": "AA=="})

    def compact(self) -> None:
        """Compacts up to the revision of the previous call."""
        if self.previous > self.compacted:
            self.call("compaction", {"revision": self.previous})
        self.compacted = self.previous
        self.previous = self.revision()


def usage(system: System) -> tuple[float, int]:
    """Returns the CPU seconds and the written bytes of all nodes."""
    return sum(node.cpu_seconds() for node in system.nodes), sum(node.written_bytes() for node in system.nodes)


def wait_until_idle(system: System) -> None:
    while True:
        cpu_s, written = usage(system)
        time.sleep(1)
        cpu_s_now, written_now = usage(system)
        if cpu_s_now - cpu_s < QUIET_CORES * len(system.nodes) and written_now - written < QUIET_BYTES:
            return


def fill_with_random_values(system: System) -> None:
    """The values of the load generator overlap, so a backup would compress them."""
    host, port = system.nodes[0].address.split(":")
    command = b"*3\r\n$3\r\nSET\r\n$9\r\n%09d\r\n$%d\r\n%b\r\n"
    with socket.create_connection((host, int(port))) as connection, connection.makefile("rb") as replies:
        for first in range(0, RESTORED_KEYS, 100):
            keys = range(first, first + 100)
            for key in keys:
                connection.sendall(command % (key, RESTORED_VALUE_BYTES, os.urandom(RESTORED_VALUE_BYTES)))
            if any(replies.readline() != b"+OK\r\n" for _ in keys):
                raise SystemExit("a SET has failed")


class SteadyState(Benchmark):
    def peer(self) -> str:
        return "before" if self.options.before else "etcd"

    def steady(self, system: System, words: str) -> Summary:
        """Runs a load. Adds the CPU time and the written bytes for each operation to its summary."""
        history = History(system)
        cpu_s, written = usage(system)
        command = self.load_command(system, f"{words} --duration {self.options.seconds}s --seed {time.time_ns()}")
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as generator:
            while generator.poll() is None:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    generator.wait(COMPACT_EVERY_S)
                history.compact()
            summary = summary_of(generator.communicate()[0])
        history.compact()
        if system.name != "etcd" and "puts" in summary and not summary.get("rate"):
            time.sleep(DEFERRED_WORK_S)
        wait_until_idle(system)
        cpu_s_now, written_now = usage(system)
        count = summary["operations"]
        return summary | {"cpu_us": 1e6 * (cpu_s_now - cpu_s) / count, "bytes": (written_now - written) / count}

    def figures(self, system: System, row: str, words: str) -> Figures:
        if not self.is_selected(row):
            return {}
        summary = self.steady(system, words)
        figures = {row: summary["ops_per_second"], f"{row}: µs of CPU for each": summary["cpu_us"]}
        return figures | ({f"{row}: bytes written for each": summary["bytes"]} if "puts" in summary else {})

    def compare_all(self, *measures: Callable[[], Figures]) -> None:
        rounds = self.alternate(*measures)
        for row in rounds[0][0]:
            speed.print_row(row, [[figures[row] for figures in results] for results in rounds])

    def large(self) -> None:
        def measure(name: str) -> Figures:
            words = f"{LARGE} --key-count {LARGE_KEYS}"
            with self.running(name, 1) as system:
                system.target = "etcd"
                began = time.monotonic()
                self.load(system, f"{words} --preload --operations 1")
                figures = {"loading, 256 clients": LARGE_KEYS / (time.monotonic() - began)}
                wait_until_idle(system)
                figures |= self.figures(system, "overwrites, 64 clients", words)
                figures |= self.figures(system, "gets, 64 clients", f"{words} --puts 0")
                row = "p99 of 1,000 overwrites a second, µs"
                if self.is_selected(row):
                    # The node still has the background work of this load.
                    self.load(system, f"{words} --duration {min(self.options.seconds, COMPACT_EVERY_S)}s")
                    figures[row] = self.steady(system, f"{words} --rate 1000")["p99_us"]
                return figures

        table("one node, 250,000 keys of 4 KiB", self.peer(), "drey")
        self.compare_all(partial(measure, self.peer()), partial(measure, "drey"))

    def small(self) -> None:
        with self.clusters("etcd") as pair, contextlib.ExitStack() as cleanup:
            systems = list(pair)
            if self.options.release:
                systems.append(release := cleanup.enter_context(self.running("release", 3)))
                release.target = "etcd"
                self.fill(release, f"--key-count {KEYS}")
            for system in systems:
                wait_until_idle(system)
            table("three nodes, 100,000 keys of 256 B", *(system.name for system in systems))
            for row in ("puts, 64 clients", "puts, 1,000 clients", "ranges of 100 keys, 16 clients"):
                words = f"--key-count {KEYS} --connections 16 --to leader {ROWS[row]}"
                self.compare_all(*(partial(self.figures, system, row, words) for system in systems))

    def growth(self) -> None:
        with self.running("drey", 1) as small, self.running("drey", 1) as large:
            measures = []
            for system, keys in ((small, LARGE_KEYS), (large, 10 * LARGE_KEYS)):
                system.target = "etcd"
                words = f"{LARGE} --key-count {keys}"
                self.load(system, f"{words} --preload --operations 1")
                wait_until_idle(system)
                measures.append(partial(self.figures, system, "overwrites, 64 clients", words))
            table("one node, keys of 4 KiB", "1 GiB", "10 GiB")
            self.compare_all(*measures)

    def command(self, system: System, words: str) -> Summary:
        """Runs a command with the program of a system."""
        options = ["--server", system.nodes[0].address, "--output", "json"]
        output: Summary = json.loads(speed.run(getattr(self.options, system.name), *options, *words.split()))
        return output

    def restore(self) -> None:
        def written_by_commands() -> int:
            return int(resource.getrusage(resource.RUSAGE_CHILDREN).ru_oublock * processes.SECTOR_BYTES)

        def measure(name: str, row: str, words: str) -> Figures:
            with self.running(name, 1) as system:
                written = written_by_commands() + usage(system)[1]
                began = time.monotonic()
                size = self.command(system, f"backup restore {words}")["keys"] * RESTORED_VALUE_BYTES
                rate = size / 1e6 / (time.monotonic() - began)
                wait_until_idle(system)
                written = written_by_commands() + usage(system)[1] - written
                return {f"{row}, MB a second": rate, f"{row}, bytes written for 100": 100 * written / size}

        with processes.new_directory("backups", self.options.directory) as place:
            with self.running("before", 1) as source:
                fill_with_random_values(source)
                self.command(source, f"backup save {place}/archive")
                self.command(source, f"backup to {place}/continuous")
                processes.wait_until(lambda: self.command(source, "cluster")["backup"]["latest_ms"], 600, "the backup")
            table("one node", "before", "drey")
            for row in ("continuous", "archive"):
                words = f"{place}/{row} --scratch {place}"
                if self.is_selected(row):
                    self.compare_all(*(partial(measure, name, row, words) for name in ("before", "drey")))


if __name__ == "__main__":
    speed.main(SteadyState, __doc__, ["large", "small", "growth", "restore"], usual=2, seconds=30)

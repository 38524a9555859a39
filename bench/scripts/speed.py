#!/usr/bin/env python3
"""Measures drey beside etcd and Valkey, and how well its reads and writes are kept apart.

usage: bench/scripts/speed.py [--directory DIR] [--rounds 5] [--seconds 2] [SECTION ...]
(after cargo build --release --workspace; etcd, valkey-server, valkey-benchmark and fio on the PATH)

sections (without any: the first three):
  leader     three nodes of drey and of etcd; all calls go to the leader
  spread     the same, with the clients spread over all nodes
  isolation  writers and a reader of cached keys, beside 256 readers of 2 GiB on the disk
  growth     one node with a million keys, and one with ten million
  scripts    scripts and transactions on one key, beside Valkey and on three nodes; an endless script
  tail       the p99.9 of 64 writers
  api        like leader, but drey gets the same calls of etcd's API as etcd

Both systems keep running, and the load alternates between them. The figures are medians of the
rounds, and a ratio is the median of the rounds' ratios. Any error of a call ends the script. With
--before, another program of drey takes the place of etcd and Valkey. Run nothing else meanwhile.
"""

import argparse
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

import hot_key
import processes
from processes import MIB, Node

KEYS = 100_000
WARMUP_SECONDS = 10
# The name of each row, and the options of its load.
ROWS = {
    "puts, 1 client": "--puts 100 --clients 1",
    "puts, 64 clients": "--puts 100 --clients 64",
    "puts, 1,000 clients": "--puts 100 --clients 1000",
    "gets, 1 client": "--puts 0 --clients 1",
    "gets, 64 clients": "--puts 0 --clients 64",
    "gets, 1,000 clients": "--puts 0 --clients 1000",
    "ranges of 100 keys, 16 clients": "--range 100 --clients 16",
}
LIBRARY_ROW = "gets through drey's client, 1,000 tasks"
COLD_KEYS = 2 << 20
COLD_READERS = 256
# A node that uses less of a core has finished its compactions.
QUIET_CORES = 0.05

Summary = dict[str, Any]
Measure = Callable[[], float]
Result = TypeVar("Result")


@dataclass
class System:
    name: str
    target: str
    nodes: list[Node]


class Benchmark:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options

    @contextlib.contextmanager
    def running(self, name: str, count: int, adapt: Callable[[list[Node]], None] | None = None) -> Iterator[System]:
        """Starts the nodes of `drey`, `before`, `release`, `etcd` or `Valkey`, and ends them afterwards."""
        with processes.new_directory(name, self.options.directory) as directory, contextlib.ExitStack() as cleanup:
            if name == "etcd":
                nodes = processes.etcd_nodes(directory, count)
            elif name == "Valkey":
                nodes = valkey_nodes(directory, count)
            else:
                nodes = processes.drey_nodes(directory, count)
                for node in nodes:
                    node.command[0] = getattr(self.options, name)
            if adapt:
                adapt(nodes)
            for node in nodes:
                cleanup.callback(node.kill)
                node.start()
            system = System(name, "etcd" if name == "etcd" else "drey", nodes)
            processes.wait_until(partial(self.is_serving, system), 60, f"the start of {name}")
            yield system

    def is_serving(self, system: System) -> bool:
        if system.name == "Valkey":
            return redis_rate(system, "ping_mbulk", 1, 1) > 0
        command = self.load_command(system, "--puts 0 --operations 3 --clients 3")
        return not json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["errors"]

    def load_command(self, system: System, words: str) -> list[str]:
        server = ["--target", system.target, "--server", processes.addresses(system.nodes)]
        return [str(self.options.bench), "load", *server, *words.split()]

    def load(self, system: System, words: str) -> Summary:
        return summary_of(run(*self.load_command(system, words)))

    def timed(self, words: str) -> str:
        return f"{words} --duration {self.options.seconds}s --warmup 300ms --seed {time.time_ns()}"

    def figure(self, system: System, words: str, field: str = "ops_per_second") -> float:
        return float(self.load(system, self.timed(words))[field])

    def fill(self, system: System, words: str) -> None:
        pipeline = "--pipeline" if system.target == "drey" else ""
        self.load(system, f"{words} {pipeline} --preload --clients 1000 --operations 1")

    def drey(self, system: System, words: str) -> None:
        run(self.options.drey, "--server", system.nodes[0].address, "--timeout", "10m", *words.split())

    def is_selected(self, row: str) -> bool:
        return re.search(self.options.rows, row) is not None

    def compare(self, row: str, *measures: Measure) -> None:
        """Prints a row: the medians of alternating measurements, and their ratios to the first."""
        if self.is_selected(row):
            print_row(row, self.alternate(*measures))

    def alternate(self, *measures: Callable[[], Result]) -> list[list[Result]]:
        """Returns the results of each round. Every second round takes the measurements in reverse."""
        steps = (-1 if turn % 2 else 1 for turn in range(self.options.rounds))
        return [[measure() for measure in measures[::step]][::step] for step in steps]

    @contextlib.contextmanager
    def clusters(self, drey_target: str = "drey") -> Iterator[tuple[System, System]]:
        with self.running("before" if self.options.before else "etcd", 3) as peer, self.running("drey", 3) as drey:
            drey.target = drey_target
            if self.options.before:
                peer.target = drey_target
            for system in (peer, drey):
                self.fill(system, f"--key-count {KEYS}")
            yield peer, drey

    def throughput(self, route: str, drey_target: str = "drey") -> None:
        common = f"--key-count {KEYS} --connections 16 --to {route}"
        with self.clusters(drey_target) as (peer, drey):
            table(f"operations a second, to {route}", peer.name, "drey")
            for row, words in ROWS.items():
                if row == "gets, 1 client":
                    # A measurement is too short to fill the caches after the puts.
                    for system in (peer, drey):
                        self.load(system, f"{common} {ROWS['gets, 1,000 clients']} --duration {WARMUP_SECONDS}s")
                self.compare(row, *(partial(self.figure, system, f"{common} {words}") for system in (peer, drey)))
            if route == "leader" and drey_target == "drey":
                single_calls = partial(self.figure, peer, f"{common} {ROWS['gets, 1,000 clients']}")
                of_peer = partial(self.library_rate, peer) if self.options.before else single_calls
                self.compare(LIBRARY_ROW, of_peer, partial(self.library_rate, drey))

    def library_rate(self, system: System) -> float:
        words = f"--server {processes.addresses(system.nodes)} --key-count {KEYS} --duration {self.options.seconds}s"
        return float(summary_of(run(self.options.bench, "library", "--warmup=300ms", *words.split()))["ops_per_second"])

    def api(self) -> None:
        self.throughput("leader", "etcd")

    def leader(self) -> None:
        self.throughput("leader")

    def spread(self) -> None:
        self.throughput("all")

    def tail(self) -> None:
        words = f"--key-count {KEYS} --connections 16 --to leader {ROWS['puts, 64 clients']}"
        with self.clusters() as (peer, drey):
            table("µs", peer.name, "drey")
            self.compare("p99.9 of 64 writers", *(partial(self.figure, one, words, "p999_us") for one in (peer, drey)))

    def scripts(self) -> None:
        def rate(system: System, load: str, clients: int) -> Measure:
            return hot_key.Load(system.nodes, load, clients, self.options.seconds).rate

        with self.running("drey", 1) as drey:
            with self.running("before" if self.options.before else "Valkey", 1) as peer:
                table("a second, on one key", peer.name, "drey")
                for load, clients in itertools.product(hot_key.LOADS, (1, 50, 500)):
                    self.compare(f"{load}, {clients}", rate(peer, load, clients), rate(drey, load, clients))
            with self.running("drey", 3) as cluster:
                table("a second, 50 clients", "one node", "three nodes")
                for load in hot_key.LOADS:
                    self.compare(f"{load}, on all nodes", rate(drey, load, 50), rate(cluster, load, 50))
            table("µs", "alone", "beside an endless script in another bucket")
            p99 = hot_key.Load(drey.nodes, "small script", 4, self.options.seconds).p99_us
            self.compare("p99 of 4 clients' scripts", p99, partial(hot_key.beside_endless_script, drey.nodes[0], p99))

    def isolation(self) -> None:
        cold = f"--key-count {COLD_KEYS} --value-size 1024"
        readers = f"{cold} --puts 0 --clients {COLD_READERS} --connections 16"
        hot = "--bucket hot --key-count 100"
        with self.running("drey", 1) as drey:
            (node,) = drey.nodes
            self.drey(drey, "create hot")
            self.fill(drey, cold)
            self.fill(drey, hot)
            wait_until_quiet(node)
            rates: list[float] = []

            def beside_readers(measure: Measure) -> float:
                evict(node)
                command = self.load_command(drey, self.timed(readers).replace("300ms", "600ms"))
                with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as generator:
                    time.sleep(0.2)
                    figure = measure()
                    rates.append(summary_of(generator.communicate()[0])["ops_per_second"])
                return figure

            def cold_gets() -> float:
                evict(node)
                summary = self.load(drey, self.timed(readers))
                rates.append(summary["ops_per_second"] * summary["machine_cpu_us_per_op"] / 1e6)
                return float(summary["ops_per_second"])

            table("isolation", "alone", f"beside {COLD_READERS} readers of the disk")
            writers = partial(self.figure, drey, f"{hot} --puts 100 --clients 4")
            reader = partial(self.figure, drey, f"{hot} --puts 0 --clients 1", "p99_us")
            for row, measure in (("puts a second, 4 writers", writers), ("p99 of a cached key, µs", reader)):
                self.compare(row, measure, partial(beside_readers, measure))
                note(rates, "gets a second of the readers meanwhile: {:,.0f}")
            wait_until_quiet(node)
            table(f"{COLD_READERS} random reads in flight", "fio", "drey")
            self.compare("reads a second", partial(fio_rate, node, self.options.seconds), cold_gets)
            note(rates, f"busy cores under drey's reads: {{:.2f}} of {os.cpu_count()}")

    def growth(self) -> None:
        with self.running("drey", 1) as small, self.running("drey", 1) as large:
            sizes = ((small, 1_000_000), (large, 10_000_000))
            for system, keys in sizes:
                self.fill(system, f"--key-count {keys}")
                wait_until_quiet(system.nodes[0])
            table("operations a second", "1 million keys", "10 million")
            for row in ("gets, 64 clients", "ranges of 100 keys, 16 clients", "puts, 64 clients"):
                loads = [(system, f"--key-count {keys} --connections 16 {ROWS[row]}") for system, keys in sizes]
                self.compare(row, *(partial(self.figure, *load) for load in loads))
            rates = []
            for system, keys in sizes:
                began = time.monotonic()
                self.drey(system, f"delete default --start key- --end key-{keys // 10:012} --in-steps")
                rates.append(keys // 10 / (time.monotonic() - began))
            print(f"| keys deleted, a tenth of all | {rates[0]:,.0f} | {rates[1]:,.0f} | {rates[1] / rates[0]:.2f} |")
            self.compare("scans for the first key behind them", *(partial(first_key_rate, one) for one, _ in sizes))
            peaks = [system.nodes[0].field("status", "VmHWM:") * 1024 / MIB for system, _ in sizes]
            print(f"| most memory, MiB | {peaks[0]:.0f} | {peaks[1]:.0f} | {peaks[1] / peaks[0]:.2f} |")


def run(*command: object) -> str:
    return subprocess.run(list(map(str, command)), stdout=subprocess.PIPE, check=True, text=True).stdout


def summary_of(output: str) -> Summary:
    summary: Summary = json.loads(output)
    if summary.get("errors") or summary["not_found"]:
        sys.exit(f"calls have failed, or found no key: {output}")
    return summary


def table(subject: str, first: str, second: str, *others: str) -> None:
    columns = [first, second, "ratio (range)", *others]
    print(f"\n| {subject} | {' | '.join(columns)} |\n| --- |{' ---: |' * len(columns)}", flush=True)


def print_row(row: str, rounds: Sequence[Sequence[float]]) -> None:
    """Each round has a figure of each system. From the third system on, only the ratio to the first is printed."""
    one, other, *_ = (statistics.median(column) for column in zip(*rounds, strict=True))
    ratios, *further = zip(*([figure / first for figure in rest] for first, *rest in rounds), strict=True)
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    more = "".join(f" {statistics.median(column):.2f} |" for column in further)
    print(f"| {row} | {one:,.0f} | {other:,.0f} | {statistics.median(ratios):.2f} ({spread}) |{more}", flush=True)


def note(figures: list[float], text: str) -> None:
    """Prints the median of the figures, and forgets them."""
    if figures:
        print(f"| ({text.format(statistics.median(figures))}) | | | |", flush=True)
    figures.clear()


def valkey_nodes(directory: pathlib.Path, count: int) -> list[Node]:
    """Returns a primary and its replicas, which all sync each write."""
    ports = processes.free_ports(count)
    nodes: list[Node] = []
    for port in ports:
        data = directory / f"valkey-{port}"
        data.mkdir()
        options = f"--port {port} --bind 127.0.0.1 --appendonly yes --appendfsync always".split()
        options += ["--replicaof", "127.0.0.1", str(ports[0])] if nodes else []
        command = ["valkey-server", "--dir", data, "--save", "", *options]
        nodes.append(Node(data.name, f"127.0.0.1:{port}", data, command))
    return nodes


def redis_rate(system: System, command: str, depth: int, count: int) -> float:
    host, port = system.nodes[0].address.split(":")
    words = f"-h {host} -p {port} -c 50 -P {depth} -n {count} -r {KEYS} -d 256 -t {command} -q".split()
    said = subprocess.run(["valkey-benchmark", *words], capture_output=True, check=True, text=True).stdout
    return float(re.findall(r"([0-9.]+|inf) requests per second", said)[-1])


def first_key_rate(system: System) -> float:
    scans = 500
    with contextlib.closing(http.client.HTTPConnection(system.nodes[0].address)) as connection:
        began = time.monotonic()
        for _ in range(scans):
            connection.request("GET", "/v1/buckets/default/keys?limit=1")
            if b"key-" not in connection.getresponse().read():
                sys.exit("a scan has found no key")
        return scans / (time.monotonic() - began)


def tables_of(node: Node) -> list[pathlib.Path]:
    """Returns the large files of a store. A compaction may delete them at any time."""
    tables = []
    for file in (node.directory / "store").rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            if file.is_file() and file.stat().st_size > MIB:
                tables.append(file)
    return tables


def evict(node: Node) -> None:
    """Takes a node's store out of the page cache."""
    for file in tables_of(node):
        with contextlib.suppress(FileNotFoundError), file.open("rb") as opened:
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def fio_rate(node: Node, seconds: int) -> float:
    words = f"--name=reads --readonly --rw=randread --bs=4k --direct=1 --ioengine=libaio --iodepth={COLD_READERS}"
    files = ":".join(map(str, tables_of(node)))
    said = run("fio", *words.split(), f"--filename={files}", f"--runtime={seconds}", "--output-format=json")
    return float(json.loads(said)["jobs"][0]["read"]["iops"])


def wait_until_quiet(node: Node) -> None:
    while True:
        before = node.cpu_seconds()
        time.sleep(2)
        if node.cpu_seconds() - before < 2 * QUIET_CORES:
            return


def main(
    benchmark: type[Benchmark], description: str | None, sections: list[str], usual: int = 4, seconds: int = 2
) -> None:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sections", nargs="*", metavar="SECTION", default=sections[:usual])
    parser.add_argument("--directory", type=pathlib.Path, help="a directory on a disk")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=seconds, help="of each measurement")
    parser.add_argument("--rows", default="", metavar="REGEX", help="measures only the rows with these names")
    parser.add_argument("--drey", type=pathlib.Path, default=processes.BINARIES / "drey")
    parser.add_argument("--bench", type=pathlib.Path, default=processes.BINARIES / "drey-bench")
    parser.add_argument("--before", type=pathlib.Path, metavar="DREY")
    parser.add_argument("--release", type=pathlib.Path, metavar="DREY", help="a third system, in headline.py")
    options = parser.parse_args()
    if unknown := set(options.sections) - set(sections):
        parser.error(f"unknown sections: {', '.join(sorted(unknown))}")
    for section in options.sections:
        getattr(benchmark(options), section)()


if __name__ == "__main__":
    main(Benchmark, __doc__, ["leader", "spread", "isolation", "growth", "scripts", "tail", "api"], 3)

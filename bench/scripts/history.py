#!/usr/bin/env python3
"""Measures buckets with history, by the method and with the options of speed.py.

usage: bench/scripts/history.py [--directory DIR] [--rounds 5] [--seconds 2] [SECTION ...]

sections (without any: all):
  beside   overwrites beside etcd, and overwrites and gets beside a plain bucket; three nodes
  steady   ten minutes of overwrites at a fixed rate, with one minute of history; three nodes
"""

from functools import partial

import processes
import speed
from processes import MIB
from speed import KEYS, ROWS, WARMUP_SECONDS, Benchmark, table

COMMON = f"--key-count {KEYS} --connections 16 --to leader"
WITH_HISTORY = f"{COMMON} --bucket past"
STEADY_RATE = 5_000
STEADY_MINUTES = 10


class HistoryBenchmark(Benchmark):
    def beside(self) -> None:
        # In one cluster, the buckets would share its cache and its compactions.
        with self.clusters() as (peer, plain), self.running("drey", 3) as drey:
            self.drey(drey, "create past --history 1h")
            self.fill(drey, WITH_HISTORY)
            for name, other, kind in ((peer.name, peer, "puts"), ("plain", plain, "puts"), ("plain", plain, "gets")):
                if kind == "gets":
                    for system, words in ((plain, COMMON), (drey, WITH_HISTORY)):
                        self.load(system, f"{words} {ROWS['gets, 1,000 clients']} --duration {WARMUP_SECONDS}s")
                table("operations a second", name, "with history")
                for row in (f"{kind}, 64 clients", f"{kind}, 1,000 clients"):
                    first = partial(self.figure, other, f"{COMMON} {ROWS[row]}")
                    self.compare(row, first, partial(self.figure, drey, f"{WITH_HISTORY} {ROWS[row]}"))

    def steady(self) -> None:
        with self.running("drey", 3) as drey:
            self.drey(drey, "create past --history 1m")
            self.fill(drey, WITH_HISTORY)
            print("\n| minute | puts a second | p99, ms | p99.9, ms | longest, ms | store, MiB | memory, MiB |")
            print("| ---: " * 7 + "|")
            words = f"{WITH_HISTORY} {ROWS['puts, 64 clients']} --rate {STEADY_RATE} --duration 1m"
            for minute in range(1, STEADY_MINUTES + 1):
                summary = self.load(drey, f"{words} --seed {minute}")
                latencies = [summary[field] / 1_000 for field in ("p99_us", "p999_us", "max_us")]
                store = max(node.disk_bytes("store") for node in drey.nodes) / MIB
                memory = max(map(processes.Node.resident_bytes, drey.nodes)) / MIB
                figures = (minute, summary["ops_per_second"], *latencies, store, memory)
                print("".join(f"| {figure:,.0f} " for figure in figures) + "|", flush=True)


if __name__ == "__main__":
    speed.main(HistoryBenchmark, __doc__, ["beside", "steady"])

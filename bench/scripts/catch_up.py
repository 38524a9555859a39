#!/usr/bin/env python3
"""Measures how fast a node catches up after an absence, while clients go on writing.

usage: bench/scripts/catch_up.py [--mib 2048] [--buckets 8] [--rate 2000] [--repeats 3]
       [--directory DIR]
(after cargo build --release --workspace)

Prints one line per repeat:
- the time until the returned node had applied all entries that were committed when it came back
- the bytes that were sent to it, and the bytes that it wrote
- the peak memory of the three nodes, how far the two senders exceed their peak under the same
  writers before, and their peak while they took the same data as writes
- the latencies of the writers during the catch-up, and before it
The benchmark needs both cores; run nothing else.
"""

import argparse
import contextlib
import pathlib
import re
import statistics
import threading
import time

import processes
from processes import MIB

VALUE_BYTES = 8192
WITHIN_S = 600


@contextlib.contextmanager
def watched(nodes):
    """Yields the peak resident memory of each node within the block, in bytes."""
    largest, done = [0] * len(nodes), threading.Event()

    def watch():
        while not done.wait(0.05):
            for number, node in enumerate(nodes):
                largest[number] = max(largest[number], node.resident_bytes())

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield largest
    finally:
        done.set()
        watcher.join()


def missed(rest):
    """Returns the highest committed index of each group on the two nodes that stayed up."""
    first, second = (processes.group_indexes(node, "committed") for node in rest)
    return {group: max(first[group], second[group]) for group in first}


def run(directory, options):
    nodes = processes.drey_nodes(directory)
    away, rest = nodes[2], nodes[:2]
    try:
        for node in nodes:
            node.start()
        processes.wait_until(lambda: len(processes.group_indexes(nodes[0], "applied")) == 17, 60, "the cluster serves")
        time.sleep(3)
        buckets = [f"b{number}" for number in range(options.buckets)]
        for bucket in [*buckets, "busy"]:
            processes.drey(nodes[0], "create", bucket)
        away.kill()
        keys = options.mib * MIB // VALUE_BYTES // options.buckets
        with watched(rest) as taking:
            for bucket in buckets:
                processes.load(rest, "--bucket", bucket, "--value-size", str(VALUE_BYTES), "--key-count", str(keys),
                               "--preload", "--operations", "1")
        # Wait until the engine has compacted what was written.
        time.sleep(15)
        writers = ["--bucket", "busy", "--rate", str(options.rate), "--key-count", "100000", "--clients", "64"]
        with watched(rest) as before:
            alone = processes.load(rest, *writers, "--warmup", "3s", "--duration", f"{options.seconds}s")
        generator = processes.begin_load(rest, *writers, "--duration", f"{options.seconds}s")
        time.sleep(1)
        goal = missed(rest)
        began = time.monotonic()
        away.start()

        def has(goal):
            applied = processes.group_indexes(away, "applied")
            return all(applied[group] >= committed for group, committed in goal.items())

        with watched(nodes) as largest:
            processes.wait_until(lambda: has(goal), WITHIN_S, "the node has caught up")
            took_s = time.monotonic() - began
            written = away.written_bytes()
            beside = processes.finish_load(generator)
        later = missed(rest)
        processes.wait_until(lambda: has(later), 60, "the node keeps up")
        logs = "".join(node.log.read_text() for node in rest)
        sent = [int(number) for number in re.findall(r"sent snapshot.*?bytes=(\d+)", logs)]
        grown = [high - low for high, low in zip(largest, before)]
        print(f"{took_s:.1f} s, {sum(sent) / MIB:.0f} MiB sent in {len(sent)} snapshots, {written / MIB:.0f} MiB written, "
              f"peak memory {', '.join(f'{size / MIB:.0f}' for size in largest)} MiB, "
              f"on the senders {grown[0] / MIB:.0f} and {grown[1] / MIB:.0f} MiB above the peak without the catch-up "
              f"(their peak while taking the same data as writes: {', '.join(f'{size / MIB:.0f}' for size in taking)} MiB); "
              f"writers {latencies(beside)}, without the catch-up {latencies(alone)}", flush=True)
        return took_s, beside["p99_us"], alone["p99_us"]
    finally:
        for node in nodes:
            node.kill()


def latencies(summary):
    return f"p50 {summary['p50_us'] / 1000:.1f} p99 {summary['p99_us'] / 1000:.1f} ms"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=int, default=2048)
    parser.add_argument("--buckets", type=int, default=8)
    parser.add_argument("--rate", type=int, default=2000)
    parser.add_argument("--seconds", type=int, default=45, help="duration of each latency measurement, in seconds")
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--directory", type=pathlib.Path, default=None)
    options = parser.parse_args()
    runs = []
    for _ in range(options.repeats):
        with processes.new_directory("catch-up", options.directory) as directory:
            runs.append(run(directory, options))
    took, beside, alone = (statistics.median(column) for column in zip(*runs))
    print(f"medians: {took:.1f} s, p99 {beside / 1000:.1f} ms during the catch-up, {alone / 1000:.1f} ms without")


if __name__ == "__main__":
    main()

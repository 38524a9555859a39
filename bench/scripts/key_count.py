#!/usr/bin/env python3
"""Measures how the cost of a put depends on the number of keys.

usage: bench/scripts/key_count.py [--keys 10000,100000000] [--seconds 60] [--directory DIR]
(after cargo build --release --workspace)

Fills a single node for each number of keys, in the order of the keys. Then 1,000 clients put random
keys on each node in turn. The cost of the puts includes the merges that follow them. 100 million
keys need 35 GB of disk.
"""

import argparse
import base64
import contextlib
import os
import pathlib
import subprocess
import time

import processes
from processes import MIB

VALUE_BYTES = 256
ROWS_AT_ONCE = 1_000
# A node that uses less of a core has finished its merges.
QUIET_CORES = 0.05


def fill(node, keys):
    """Writes the keys of the load generator, with values that the store cannot compress."""
    command = [processes.BINARIES / "drey", "--server", node.address, "--timeout", "10m", "import", "-"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as importer:
        values = [base64.b64encode(os.urandom(VALUE_BYTES * 3 // 4)) for _ in range(ROWS_AT_ONCE)]
        for first in range(0, keys, ROWS_AT_ONCE):
            rows = zip(range(first, keys), values)
            importer.stdin.write(b"".join([b'{"key":"key-%012d","value":"%s"}\n' % row for row in rows]))
    if importer.returncode != 0:
        raise SystemExit(f"the import into {node.name} failed")
    wait_until_quiet(node)


def wait_until_quiet(node):
    while True:
        before = node.cpu_seconds()
        time.sleep(2)
        if node.cpu_seconds() - before < 2 * QUIET_CORES:
            return


def measure(node, keys, seconds, seed):
    """Returns a row of the table."""
    cpu, written = node.cpu_seconds(), node.written_bytes()
    options = ["--clients", "1000", "--key-count", str(keys), "--seed", str(seed)]
    puts = processes.load([node], *options, "--duration", f"{seconds}s")
    wait_until_quiet(node)
    cpu_us = (node.cpu_seconds() - cpu) * 1e6 / puts["operations"]
    written = (node.written_bytes() - written) / puts["operations"]
    return (f"| {keys:,} | {puts['ops_per_second']:,.0f} | {cpu_us:.1f} | {written:,.0f} "
            f"| {node.resident_bytes() / MIB:,.0f} | {node.disk_bytes() / MIB:,.0f} "
            f"| {sum(puts['errors'].values())} |")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", default="10000,100000000")
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--directory", type=pathlib.Path, default=None)
    options = parser.parse_args()
    with contextlib.ExitStack() as cleanup:
        nodes = {}
        for keys in map(int, options.keys.split(",")):
            directory = cleanup.enter_context(processes.new_directory("keys", options.directory))
            node = nodes[keys] = processes.drey_nodes(directory, count=1)[0]
            cleanup.callback(node.kill)
            node.start()
            processes.wait_until(lambda: processes.drey_reads(node), 30, "the start of a node")
            fill(node, keys)
        print("| keys | puts a second | µs a put | bytes a put | memory MiB | disk MiB | errors |")
        print("| ---: " * 7 + "|", flush=True)
        for seed in range(options.rounds):
            for keys, node in nodes.items():
                print(measure(node, keys, options.seconds, seed), flush=True)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures the other protocols: Redis commands against Redis, REST against gRPC, import and scan.

usage: bench/scripts/protocols.py [--rounds 5] [--seconds 4] [--rows 1000000] [--directory DIR]
(after cargo build --release --workspace; redis-server, redis-tools and wrk from Debian)

Runs one node of each system. The systems take turns in each round, with one under load at a time.
The figures are medians of the rounds, with the lowest and the highest ratio of a round. Redis syncs
every write, as drey does. The benchmark needs both cores; run nothing else.
"""

import argparse
import pathlib
import re
import statistics
import subprocess
import time

import processes
from processes import BINARIES, MIB, Node

CLIENTS = 50
CONNECTIONS = 64
KEYS = 100_000
VALUE_BYTES = 256
ROW_BYTES = 100
# The requests of wrk, with the same keys and values as the gRPC load.
REST = f"""
local body = string.rep("x", {VALUE_BYTES})
function request()
  local path = string.format("/v1/buckets/default/keys/key-%012d", math.random({KEYS}) - 1)
  return wrk.format("METHOD", path, nil, "METHOD" == "PUT" and body or nil)
end
"""


def redis_node(directory):
    (port,) = processes.free_ports(1)
    data = directory / "redis"
    data.mkdir()
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--dir", data, "--save", "",
               "--appendonly", "yes", "--appendfsync", "always"]
    return Node("redis", f"127.0.0.1:{port}", data, command)


def run(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, check=True, text=True).stdout


def redis_benchmark(node, command, pipeline, seconds, rate):
    """Returns commands per second. redis-benchmark takes a number of requests, not a duration."""
    count = max(2_000, int(rate * seconds))
    host, port = node.address.split(":")
    said = run("redis-benchmark", "-h", host, "-p", port, "-c", str(CLIENTS), "-P", str(pipeline), "-n", str(count),
               "-r", str(KEYS), "-d", str(VALUE_BYTES), "-t", command, "-q")
    return float(re.findall(r"([0-9.]+) requests per second", said)[-1])


def rest(node, method, seconds, directory):
    script = directory / f"{method}.lua"
    script.write_text(REST.replace("METHOD", method))
    said = run("wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", "-s", script, f"http://{node.address}")
    if "Non-2xx" in said or "Socket errors" in said:
        raise SystemExit(said)
    return float(re.search(r"Requests/sec:\s*([0-9.]+)", said)[1])


def grpc(node, puts, seconds):
    words = ["--clients", str(CONNECTIONS), "--connections", str(CONNECTIONS), "--key-count", str(KEYS)]
    summary = processes.load([node], *words, "--value-size", str(VALUE_BYTES), "--puts", puts, "--duration", f"{seconds}s")
    return summary["ops_per_second"]


def compare(what, rounds, first, second):
    """Prints a table row: the medians of two alternating loads, and their ratio."""
    pairs = [(first(), second()) for _ in range(rounds)]
    medians = [statistics.median(column) for column in zip(*pairs)]
    ratios = [one / other for one, other in pairs]
    print(f"| {what} | {medians[0]:,.0f} | {medians[1]:,.0f} | {medians[0] / medians[1]:.2f}"
          f" ({min(ratios):.2f} to {max(ratios):.2f}) |", flush=True)


def table(first, second):
    print(f"\n| | {first} | {second} | ratio |\n| --- | ---: | ---: | ---: |", flush=True)


def import_and_scan(node, rows, directory):
    """Measures an import and a scan by the command line, and the node's memory during the scan."""
    file = directory / "rows.jsonl"
    with file.open("w") as out:
        for number in range(rows):
            key = f"row-{number:010}"
            out.write(f'{{"key":"{key}","value":"{"v" * (ROW_BYTES - len(key))}"}}\n')
    server = ["--server", node.address]
    began = time.monotonic()
    run(BINARIES / "drey", "import", "default", file, *server)
    imported = time.monotonic() - began
    # Lets the engine finish its background work, which is not part of the scan.
    time.sleep(10)
    before, largest, began = node.resident_bytes(), 0, time.monotonic()
    with (directory / "scan").open("wb") as out:
        scan = subprocess.Popen([BINARIES / "drey", "scan", "--prefix", "row-", *server], stdout=out)
        while scan.poll() is None:
            largest = max(largest, node.resident_bytes())
            time.sleep(0.01)
    scanned = time.monotonic() - began
    lines = sum(1 for _ in (directory / "scan").open("rb"))
    if scan.returncode != 0 or lines != rows:
        raise SystemExit(f"the scan found {lines} of {rows} rows")
    print(f"\n{rows:,} rows of {ROW_BYTES} B: import {imported:.1f} s, scan {scanned:.1f} s"
          f" with {(largest - before) / MIB:.0f} MiB of additional memory on the node")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=4)
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--directory", type=pathlib.Path)
    options = parser.parse_args()
    with processes.new_directory("protocols", options.directory) as directory:
        (drey,), redis = processes.drey_nodes(directory, 1), redis_node(directory)
        drey.start()
        redis.start()
        try:
            processes.wait_until(lambda: processes.drey_reads(drey), 60, "it serves")
            time.sleep(3)
            table("drey", "Redis")
            for command in ("set", "get"):
                for pipeline in (1, 16):
                    rates = {node: redis_benchmark(node, command, pipeline, 0, 0) for node in (drey, redis)}
                    loads = [lambda node=node: redis_benchmark(node, command, pipeline, options.seconds, rates[node])
                             for node in (drey, redis)]
                    compare(f"{command.upper()}, pipelines of {pipeline}", options.rounds, *loads)
            redis.kill()
            processes.load([drey], "--key-count", str(KEYS), "--value-size", str(VALUE_BYTES), "--preload", "--operations", "1")
            table("REST", "gRPC")
            for method, puts in (("GET", "0"), ("PUT", "100")):
                compare(method, options.rounds, lambda: rest(drey, method, options.seconds, directory),
                        lambda: grpc(drey, puts, options.seconds))
            import_and_scan(drey, options.rows, directory)
        finally:
            drey.kill()
            redis.kill()


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Counts what the headline operations cost a node. Unlike times, these counts repeat on a noisy machine.

usage: bench/scripts/counts.py [--check] [--bench DREY_BENCH] DREY...
(valgrind, valkey-benchmark and valkey-cli must be on the PATH)

One client sends each request after the reply to the last one, so that no batch depends on timing. Callgrind counts the
instructions, allocations and system calls of all threads, without those of an idle node in the same time. Wake-ups are
the voluntary context switches of a second node, which runs at full speed. --check fails if the instructions of a
release build exceed their budget by more than 3 %. Callgrind misses the allocations that the compiler has inlined; the
tests `usual_calls` count all of them.
"""

import argparse
import contextlib
import ctypes
import errno
import pathlib
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial

import hot_key
import processes
from processes import Node
from speed import run, summary_of

KEYS = 1_000
REQUESTS = 500
PIPELINED_REQUESTS_MAX = 8_000
# A flush of earlier writes adds about 13,000 instructions to each request of a run. It might span two runs.
RUNS = 4
IDLE_S = 2
TOLERANCE = 1.03
SET = f"SET key:__rand_int__ {'x' * 256}"
# Each row has a Redis command with the depth of its pipeline, or options of the load generator. The last number is its
# budget of instructions on x86-64. Earlier rows store what later ones read.
ROWS = {
    "put": ("--target drey --puts 100", 1, 102_000),
    "get": ("--target drey --puts 0", 1, 66_000),
    "put of etcd's API": ("--target etcd --puts 100", 1, 132_100),
    "get of etcd's API": ("--target etcd --puts 0", 1, 73_300),
    "SET, in pipelines of 16": (SET, 16, 13_200),
    "SET": (SET, 1, 71_700),
    "GET, in pipelines of 16": ("GET key:__rand_int__", 16, 5_350),
    "GET": ("GET key:__rand_int__", 1, 31_200),
    "a script on one key": (hot_key.LOADS["small script"], 1, 160_500),
    "LPUSH, in pipelines of 16": ("LPUSH list job", 16, 15_700),
    "LPUSH": ("LPUSH list job", 1, 118_000),
    "RPOP": ("RPOP list", 1, 136_000),
    "HSET": ("HSET hash __rand_int__ __rand_int__", 1, 111_600),
    "ZADD": ("ZADD zset __rand_int__ __rand_int__", 1, 112_000),
}

Counter = Callable[[Node], list[int]]
# A command or options, and the depth of the pipeline.
Load = tuple[str, int]


def disable_auxv_call() -> None:
    """Makes prctl(PR_GET_AUXV) fail in this process and its children, as it does before Linux 6.4.

    Valgrind does not emulate it. A node would get the address of a vDSO that Valgrind has unmapped, and crash.
    """
    allow, fail, first_argument_equals, get_auxv = 0x7FFF0000, 0x50000 | errno.EINVAL, 4 << 32, 0x41555856
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(library.seccomp_init(allow))
    prctl = library.seccomp_syscall_resolve_name(b"prctl")
    condition = (ctypes.c_uint64 * 3)(first_argument_equals, get_auxv, 0)
    if library.seccomp_rule_add_array(rules, fail, prctl, 1, condition) or library.seccomp_load(rules):
        raise SystemExit("cannot install a filter of system calls")


@contextlib.contextmanager
def running(program: pathlib.Path, callgrind_options: list[str] | None, shards: int = 1) -> Iterator[Node]:
    """Without `callgrind_options`, the node runs at full speed."""
    with processes.new_directory("counts", None) as directory:
        # Valgrind cannot follow io_uring.
        (node,) = processes.drey_nodes(directory, 1, ["--runtime", "epoll", "--shards", str(shards), "--groups", "1"])
        callgrind = ["valgrind", "--tool=callgrind", "--collect-systime=yes", "--compress-strings=no"]
        callgrind.append(f"--callgrind-out-file={directory}/out")
        node.command[:1] = [program] if callgrind_options is None else [*callgrind, *callgrind_options, program]
        node.start()
        try:
            processes.wait_until(lambda: " ready on " in node.log.read_text(), 60, "the start")
            yield node
        finally:
            node.kill()


class Callgrind:
    """Returns the instructions, the allocations and the system calls so far."""

    def __init__(self) -> None:
        self.totals = [0, 0, 0]

    def __call__(self, node: Node) -> list[int]:
        assert node.process
        subprocess.run(["vgdb", f"--pid={node.process.pid}", "dump"], capture_output=True, check=True)
        (dump,) = node.directory.parent.glob("out.*")
        text = dump.read_text()
        dump.unlink()
        ((instructions, system_calls),) = re.findall(r"^totals: (\d+) (\d+)", text, re.MULTILINE)

        def calls(function: str) -> int:
            return sum(map(int, re.findall(rf"^cfn=.*{function}.*\ncalls=(\d+)", text, re.MULTILINE)))

        # Outside of Valgrind, the vDSO reads the clock without a system call.
        clock_reads = calls("clock_gettime(?:@|_via_syscall)")
        since = (int(instructions), calls("__rust_(?:re)?alloc"), int(system_calls) - clock_reads)
        self.totals = [total + count for total, count in zip(self.totals, since, strict=True)]
        return self.totals


def wake_ups(node: Node) -> list[int]:
    assert node.process
    threads = pathlib.Path(f"/proc/{node.process.pid}/task").iterdir()
    return [sum(node.field(f"task/{thread.name}/status", "voluntary_ctxt_switches") for thread in threads)]


def requests_of(load: Load) -> int:
    _, depth = load
    return min(REQUESTS, PIPELINED_REQUESTS_MAX // depth) * depth


def send(node: Node, bench: pathlib.Path, load: Load, seed: int) -> None:
    words, depth = load
    if words.startswith("--"):
        # Few keys are all in the cache after the first requests.
        options = f"--server {node.address} --clients 1 --key-count 50 --operations {REQUESTS} --seed {seed} {words}"
        summary_of(run(bench, "load", *options.split()))
    else:
        options = f"-c 1 -n {requests_of(load)} -P {depth} -r {KEYS} --seed {seed} --csv -- {words}"
        run(*hot_key.tool("benchmark", node), *options.split())


def count_rows(node: Node, bench: pathlib.Path, counter: Counter, loads: dict[str, Load]) -> dict[str, list[float]]:
    def during(work: Callable[[], None]) -> tuple[list[int], float]:
        before = counter(node)
        began = time.monotonic()
        work()
        took_s = time.monotonic() - began
        return [now - former for now, former in zip(counter(node), before, strict=True)], took_s

    run(*hot_key.tool("cli", node), "SCRIPT", "LOAD", hot_key.SMALL)
    measured = {}
    for row, load in loads.items():
        send(node, bench, load, 0)
        # Periodic work, such as a flush, only adds to a run.
        measured[row] = min(during(partial(send, node, bench, load, seed)) for seed in range(1, RUNS + 1))
    idle, idle_s = min(during(partial(time.sleep, IDLE_S)) for _ in range(2))
    return {
        row: [(busy - calm * took_s / idle_s) / requests_of(loads[row]) for busy, calm in zip(sums, idle, strict=True)]
        for row, (sums, took_s) in measured.items()
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="+", type=pathlib.Path, metavar="DREY")
    parser.add_argument("--bench", type=pathlib.Path, default=processes.BINARIES / "drey-bench")
    parser.add_argument("--check", action="store_true")
    options = parser.parse_args()
    disable_auxv_call()
    loads = {row: (words, depth) for row, (words, depth, _) in ROWS.items()}
    exceeded = []
    for program in options.programs:
        with running(program, callgrind_options=[]) as node:
            counts = count_rows(node, options.bench, Callgrind(), loads)
        with running(program, callgrind_options=None) as node:
            woken = count_rows(node, options.bench, wake_ups, loads)
        print(f"\n| {program} | instructions | allocations | system calls | wake-ups |\n| --- |{' ---: |' * 4}")
        for row, (instructions, allocations, system_calls) in counts.items():
            print(f"| {row} | {instructions:,.0f} | {allocations:.1f} | {system_calls:.1f} | {woken[row][0]:.1f} |")
            if instructions > TOLERANCE * ROWS[row][2]:
                exceeded.append(f"{row} takes {instructions:,.0f} instructions, and its budget is {ROWS[row][2]:,}")
    if options.check and exceeded:
        raise SystemExit("\n".join(exceeded))


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures collections on one node, by the method and with the options of speed.py.

usage: bench/scripts/queues.py [--directory DIR] [--rounds 5] [--seconds 2] [SECTION ...]

sections (without any: all):
  commands  beside Valkey, with 50 clients
  jobs      BullMQ beside Valkey
  sizes     collections of 10 million elements beside those of 100,000
  age       a queue after ten million jobs beside a new one
"""

import csv
import random
import socket
import time
from functools import partial
from pathlib import Path

import speed
from hot_key import tool
from speed import Benchmark, System, run, table, wait_until_quiet

SMALL, LARGE = 100_000, 10_000_000
CHANGED = LARGE // 5
# Each command with the one that fills its key, for an element with this number.
LOADS = {
    "LPUSH list job": "RPUSH list {}",
    "RPOP list": "RPUSH list {}",
    "HSET hash __rand_int__ __rand_int__": "HSET hash {0} {0}",
    "ZADD zset __rand_int__ __rand_int__": "ZADD zset {0} {0}",
    "ZPOPMIN zset": "ZADD zset {0} {0}",
    "XADD stream * field value": "XADD stream * field value",
}
# About how many commands and jobs take a second.
COMMANDS, JOBS = 15_000, 2_000
ELEMENTS_PER_COMMAND = 1_000
DEPTH = 500


def rate(system: System, words: str, count: int, options: str = "") -> float:
    # Its own seed can repeat, and ZADD would then change nothing.
    options += f" --seed {random.getrandbits(31)}"
    command = [*tool("benchmark", system.nodes[0]), *f"-c 50 -n {count} --csv {options} -- {words}".split()]
    return float(next(csv.DictReader(run(*command).splitlines()))["rps"])


class Client:
    def __init__(self, system: System) -> None:
        host, port = system.nodes[0].address.split(":")
        connection = socket.create_connection((host, int(port)))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.system, self.stream = system, connection.makefile("rw")

    def number(self, line: str) -> int:
        print(line, end="\r\n", file=self.stream, flush=True)
        return int(self.stream.readline().removeprefix(":"))

    def fill(self, template: str, size: int) -> None:
        """Replaces a key with so many elements, named as valkey-benchmark names them."""
        name, key, element = template.split(maxsplit=2)
        self.number(f"DEL {key}")
        if name == "XADD":
            rate(self.system, template, size, f"-P {DEPTH}")
            return
        for first in range(0, size, ELEMENTS_PER_COMMAND):
            elements = (element.format(f"{number:012}") for number in range(first, first + ELEMENTS_PER_COMMAND))
            self.number(f"{name} {key} {' '.join(elements)}")

    def time_us(self, line: str) -> float:
        began = time.perf_counter()
        self.number(line)
        return 1e6 * (time.perf_counter() - began)


class QueueBenchmark(Benchmark):
    def measure(self, system: System, words: str, size: int, depth: int = 1) -> float:
        """A small collection is filled each time, so that no pop finds it empty."""
        if size == SMALL:
            Client(system).fill(LOADS[words], size)
        return rate(system, words, min(COMMANDS * self.options.seconds * depth, SMALL), f"-r {size} -P {depth}")

    def commands(self) -> None:
        with self.running("before" if self.options.before else "Valkey", 1) as peer, self.running("drey", 1) as drey:
            table("commands a second", peer.name, "drey")
            for words in LOADS:
                self.compare(words.split()[0], *(partial(self.measure, one, words, SMALL) for one in (peer, drey)))

    def jobs_rate(self, system: System) -> float:
        program = run(str(Path(__file__).resolve().parents[2] / ".ci/bullmq")).strip()
        return float(run("node", program, "measure", system.nodes[0].address, str(JOBS * self.options.seconds)))

    def jobs(self) -> None:
        with self.running("before" if self.options.before else "Valkey", 1) as peer, self.running("drey", 1) as drey:
            table("jobs a second", peer.name, "drey")
            self.compare("BullMQ", partial(self.jobs_rate, peer), partial(self.jobs_rate, drey))

    def sizes(self) -> None:
        with self.running("drey", 1) as small, self.running("drey", 1) as large:
            client, deletions = Client(large), []
            table("commands a second", f"{SMALL:,} elements", f"{LARGE:,}")
            for template in dict.fromkeys(LOADS.values()):
                client.fill(template, LARGE)
                name, key, element = template.format("__rand_int__").split(maxsplit=2)
                if name in ("HSET", "ZADD"):
                    # The buffers of a new collection are empty, which would hide the cost of its writes.
                    rate(large, f"{name} {key}" + f" {element}" * 100, CHANGED // 100, f"-r {LARGE}")
                wait_until_quiet(large.nodes[0])
                for words in (words for words in LOADS if LOADS[words] == template):
                    pair = partial(self.measure, small, words, SMALL), partial(self.measure, large, words, LARGE)
                    self.compare(words.split()[0], *pair)
                client.number("INCR string")
                deletions.append([client.time_us(f"DEL {key}") for key in ("string", template.split()[1])])
            table("µs", "string", "collection")
            for of_string, of_collection in deletions:
                print(f"| DEL | {of_string:,.0f} | {of_collection:,.0f} | {of_collection / of_string:.2f} |")

    def age(self) -> None:
        job, count = "LPUSH list job ; RPOP list", COMMANDS * self.options.seconds
        with self.running("drey", 1) as new, self.running("drey", 1) as old:
            for system in (new, old):
                Client(system).fill("RPUSH list {}", SMALL)
            # Each command moves a hundred jobs.
            rate(old, f"LPUSH list {'job ' * 100} ; RPOP list 100", 2 * LARGE // 100)
            table("commands a second", "new queue", f"after {LARGE:,} jobs")
            self.compare("LPUSH and RPOP", *(partial(rate, system, job, count) for system in (new, old)))


if __name__ == "__main__":
    speed.main(QueueBenchmark, __doc__, ["commands", "jobs", "sizes", "age"])

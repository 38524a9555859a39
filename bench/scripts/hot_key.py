"""Loads of scripts and transactions on hot keys, made by valkey-benchmark 9."""

import csv
import hashlib
import subprocess
import time
from collections.abc import Callable

from processes import Node

SMALL = "local sum = (redis.call('GET', KEYS[1]) or 0) + 1 redis.call('SET', KEYS[1], sum) return sum"
# Like the scripts of job queues: many functions of which few run, and keys that are not declared.
STEPS = " ".join(f"if job == 'state-{step}' then return redis.call('GET', job .. ':{step}') end" for step in range(14))
FUNCTIONS = "".join(f"local function step{number}(job) {STEPS} end\n" for number in range(41))
LARGE = f"{FUNCTIONS} step1('x') for _, key in ipairs {{'a', 'b', 'c'}} do redis.call('INCR', key) end {SMALL}"
# A rate limiter for each of 1,000 users, whose keys expire all the time.
LIMITER = "if redis.call('INCR', KEYS[1]) == 1 then redis.call('PEXPIRE', KEYS[1], math.random(100, 300)) end"
LOADS = {
    "small script": f"EVALSHA {hashlib.sha1(SMALL.encode()).hexdigest()} 1 sum",
    "script of 40 kB": f"EVALSHA {hashlib.sha1(LARGE.encode()).hexdigest()} 1 sum",
    "INCRBYFLOAT": "INCRBYFLOAT float 0.5",
    "LPUSH": "LPUSH list job",
    "MULTI": "MULTI ; INCRBYFLOAT float 0.5 ; GET float ; EXEC",
    "expiring keys": f"EVALSHA {hashlib.sha1(LIMITER.encode()).hexdigest()} 1 user:__rand_int__",
}


class Load:
    """Clients that are spread over some nodes. They send one of LOADS, or the command that is its name."""

    def __init__(self, nodes: list[Node], name: str, clients: int, seconds: int) -> None:
        self.nodes, self.words, self.clients, self.seconds = nodes, LOADS.get(name, name).split(), clients, seconds
        self.commands = self.words.count(";") + 1

    def rate(self) -> float:
        return sum(float(row["rps"]) for row in self.run()) / self.commands

    def p99_us(self) -> float:
        return 1000 * max(float(row["p99_latency_ms"]) for row in self.run())

    def run(self) -> list[dict[str, str]]:
        """Returns the summary of each node. valkey-benchmark fails at the first error."""
        for node in self.nodes:
            for source in (SMALL, LARGE, LIMITER):
                subprocess.run([*tool("cli", node), "SCRIPT", "LOAD", source], capture_output=True, check=True)
        runs = []
        for number, node in enumerate(self.nodes):
            clients = len(range(number, self.clients, len(self.nodes)))
            options = f"-c {clients} -r 1000 --duration {self.seconds} --csv --".split()
            command = [*tool("benchmark", node), *options, *self.words]
            runs.append(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        outputs = [run.communicate()[0] for run in runs]
        if any(run.returncode for run in runs):
            raise SystemExit(f"commands have failed: {outputs}")
        return [next(csv.DictReader(output.splitlines())) for output in outputs]


def beside_endless_script(node: Node, measure: Callable[[], float]) -> float:
    command = [*tool("cli", node), "-n", "1", "-r", "1000", "EVAL", "while true do end", "0"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as client:
        try:
            return measure()
        finally:
            client.kill()
            # A script can be killed only after it has run for a while.
            time.sleep(0.1)
            subprocess.run([*tool("cli", node), "SCRIPT", "KILL"], capture_output=True, check=True)


def tool(name: str, node: Node) -> list[str]:
    host, port = node.address.split(":")
    return [f"valkey-{name}", "-h", host, "-p", port]

#!/usr/bin/env python3
"""Measures the ways on which users arrive, by the method and with the options of speed.py.

usage: bench/scripts/headline.py [--directory DIR] [--rounds 5] [--seconds 2] [SECTION ...]
(kube-apiserver, openssl and node must be on the PATH, too)

sections (without any: the first four):
  etcd     etcd's API, beside etcd
  own      drey's own API, beside etcd
  valkey   strings, queues and scripts on one node, beside Valkey
  replicas three nodes, beside a Valkey with two replicas whose clients send WAITAOF
  delay    500 clients of one queue on three nodes, with and without 1 ms of delay between these
  tenants  the CPU time for a put with its event, in one keyspace and in 100
  cold     updates of 500,000 keys of 4 KiB, and a queue outside the page cache

With --release, an earlier program of drey also takes its turns in own, valkey and replicas.
"""

import contextlib
import itertools
from collections.abc import Iterator
from functools import partial

import api_server
import hot_key
import relay
import speed
import tenants
from etcd_api import EtcdBenchmark
from queues import COMMANDS, DEPTH, LOADS, SMALL, QueueBenchmark, rate
from speed import KEYS, ROWS, WARMUP_SECONDS, System, evict, redis_rate, table, wait_until_quiet

COLD_KEYS = 500_000
COLD_ELEMENTS = 1_000_000
DELAY_S = 0.001


class Headline(QueueBenchmark, EtcdBenchmark):
    def peer(self, name: str) -> str:
        return "before" if self.options.before else name

    def etcd(self) -> None:
        common = f"--key-count {KEYS} --connections 16 --to leader"
        with self.clusters("etcd") as systems:
            def compare(row: str) -> None:
                self.compare(row, *(partial(self.figure, system, f"{common} {ROWS[row]}") for system in systems))

            table("through etcd's API", systems[0].name, "drey")
            compare("puts, 1 client")
            if self.is_selected("gets, 1,000 clients"):
                for system in systems:
                    self.load(system, f"{common} {ROWS['gets, 1,000 clients']} --duration {WARMUP_SECONDS}s")
            compare("gets, 1,000 clients")
        row = "µs of CPU for a write of kube-apiserver, one node"
        if self.is_selected(row):
            with contextlib.ExitStack() as cleanup:
                nodes = [cleanup.enter_context(self.running(name, 1)).nodes[0] for name in (self.peer("etcd"), "drey")]
                servers = [cleanup.enter_context(api_server.running(node)) for node in nodes]
                self.compare(row, *(partial(server.store_cpu_us, self.options.seconds) for server in servers))

    @contextlib.contextmanager
    def beside(self, peer: str, nodes: int, subject: str) -> Iterator[list[System]]:
        """Runs a peer, drey and perhaps its release, and begins their table."""
        names = [self.peer(peer), "drey", *(["release"] if self.options.release else [])]
        with contextlib.ExitStack() as cleanup:
            table(subject, *names)
            yield [cleanup.enter_context(self.running(name, nodes)) for name in names]

    def own(self) -> None:
        common = f"--key-count {KEYS} --connections 16 --to leader"
        with self.beside("etcd", 3, "through drey's own API") as systems:
            for system in systems:
                self.fill(system, f"--key-count {KEYS}")
            for row in ("puts, 64 clients", "puts, 1,000 clients", "gets, 64 clients", "gets, 1,000 clients"):
                if row == "gets, 64 clients":
                    for system in systems:
                        self.load(system, f"{common} {ROWS['gets, 1,000 clients']} --duration {WARMUP_SECONDS}s")
                self.compare(row, *(partial(self.figure, system, f"{common} {ROWS[row]}") for system in systems))

    def replicas(self) -> None:
        def writes(system: System, words: str) -> float:
            if system.name != "Valkey":
                return hot_key.Load(system.nodes, words, 50, self.options.seconds).rate()
            speed.run(*hot_key.tool("cli", system.nodes[0]), "WAITAOF", "1", "2", "60000")
            # Each write and its WAITAOF share one round trip.
            count = 2 * COMMANDS * self.options.seconds
            return rate(system, f"{words} ; WAITAOF 1 1 0", count, "-P 2 -r 1000") / 2

        with self.beside("Valkey", 3, "writes that two of three nodes have synced") as systems:
            for words in (f"SET key:__rand_int__ {'x' * 256}", "LPUSH list job", "ZADD zset __rand_int__ __rand_int__"):
                self.compare(words.split()[0], *(partial(writes, system, words) for system in systems))

    def valkey(self) -> None:
        seconds = self.options.seconds
        with self.beside("Valkey", 1, "through Redis's protocol") as systems:
            for command, depth in itertools.product(("set", "get"), (1, 16)):
                row = command.upper() + (f", in pipelines of {depth}" if depth > 1 else "")
                if self.is_selected(row):
                    for system, warming in itertools.product(systems, ("set", command)):
                        redis_rate(system, warming, 64, 4 * KEYS)
                    # valkey-benchmark takes a number of requests, not a duration.
                    count = int(redis_rate(systems[1], command, depth, depth * KEYS // 4) * seconds)
                    self.compare(row, *(partial(redis_rate, one, command, depth, count) for one in systems))
            commands = {words.split()[0]: words for words in LOADS}
            for name in ("LPUSH", "RPOP", "HSET", "ZADD", "XADD"):
                self.compare(name, *(partial(self.measure, one, commands[name], SMALL) for one in systems))
            for row, load in (("a script on one key", "small script"), ("a rate limiter", "expiring keys")):
                self.compare(row, *(hot_key.Load(one.nodes, load, 50, seconds).rate for one in systems))
            for name in ("LPUSH", "ZADD"):
                pipelined = (partial(self.measure, one, commands[name], SMALL, 16) for one in systems)
                self.compare(f"{name}, in pipelines of 16", *pipelined)
            self.compare("jobs of BullMQ", *(partial(self.jobs_rate, one) for one in systems))

    def delay(self) -> None:
        """Both figures have the relays, and their CPU time."""
        with relay.Relays() as relays, self.running("drey", 3, relays.put_in_front) as drey:
            def pushes(system: System, clients: int, delay_s: float) -> float:
                relays.set_delay(delay_s)
                return hot_key.Load(system.nodes, "LPUSH", clients, self.options.seconds).rate()

            table("commands a second", "without delay", "with 1 ms in each direction")
            self.compare("LPUSH, 500 clients", *(partial(pushes, drey, 500, delay_s) for delay_s in (0, DELAY_S)))
            if self.options.before:
                with self.running("before", 3, relays.put_in_front) as before:
                    table("commands a second, with delay", "before", "drey")
                    for clients, delay_s in itertools.product((50, 500), (DELAY_S, 5 * DELAY_S)):
                        measures = (partial(pushes, system, clients, delay_s) for system in (before, drey))
                        self.compare(f"LPUSH, {clients} clients, {1000 * delay_s:.0f} ms", *measures)

    def tenants(self) -> None:
        with self.running("drey", 1) as one, self.running("drey", 1) as many:
            table(f"µs of CPU, {tenants.CLIENTS} writers with a watcher each", "one keyspace", "one for each")
            seconds = max(self.options.seconds, 3)
            measures = (partial(tenants.cpu_us, it.nodes[0], count, seconds) for it, count in ((one, 1), (many, 100)))
            self.compare("a put and its event", *measures)

    def cold(self) -> None:
        keys = f"--key-count {COLD_KEYS} --value-size 4096"
        with self.running(self.peer("etcd"), 1) as peer, self.running("drey", 1) as drey:
            for system in (peer, drey):
                self.rate(system, f"fill {keys} --clients 64")
            wait_until_quiet(drey.nodes[0])
            table("a second", peer.name, "drey")
            updates = f"updates {keys} --duration {self.options.seconds}s"
            self.compare("updates of 4 KiB, 64 clients", *(partial(self.rate, one, updates) for one in (peer, drey)))

        def pops(system: System) -> float:
            if system.name != "Valkey":
                evict(system.nodes[0])
            return rate(system, "RPOP list", 10_000 * self.options.seconds)

        with self.running(self.peer("Valkey"), 1) as peer, self.running("drey", 1) as drey:
            for system in (peer, drey):
                rate(system, f"LPUSH list {'x' * 256}", COLD_ELEMENTS, f"-P {DEPTH}")
            wait_until_quiet(drey.nodes[0])
            table("a second", peer.name, "drey")
            self.compare("RPOP of 256 B, outside the page cache", *(partial(pops, one) for one in (peer, drey)))


if __name__ == "__main__":
    speed.main(Headline, __doc__, ["etcd", "own", "valkey", "replicas", "delay", "tenants", "cold"])

#!/usr/bin/env python3
"""Measures drey beside etcd through etcd's API, by the method and with the options of speed.py.

usage: bench/scripts/etcd_api.py [--directory DIR] [--rounds 5] [--seconds 2] [SECTION ...]

sections (without any: all):
  shapes   the lists, gets and updates of Kubernetes; three nodes
  leases   the CPU time for 10,000 leases that are kept alive; three nodes
  small    memory and the time of a restart with 1 GiB; one node
  large    the same with 10 GiB
"""

import json
import statistics
import subprocess
from functools import partial

import processes
import speed
from processes import MIB
from speed import KEYS, Benchmark, System, table

# The keys that are read and updated: the Lease objects of so many nodes.
HOT_KEYS = 10_000
LEASES = 10_000
LEASE_SECONDS = 20
# The size of a typical Pod.
OBJECT_BYTES = 8 << 10
RESTARTS = 3


class EtcdBenchmark(Benchmark):
    def rate(self, system: System, words: str) -> float:
        command = [self.options.bench, "kubernetes", "--server", processes.addresses(system.nodes), *words.split()]
        return float(json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)["ops_per_second"])

    def shapes(self) -> None:
        hot = f"--key-count {HOT_KEYS} --duration {self.options.seconds}s"
        rows = {"list of 100,000 keys": f"list --key-count {KEYS}"}
        for shape in ("gets", "updates"):
            rows |= {f"{shape}, {clients:,} clients": f"{shape} {hot} --clients {clients}" for clients in (64, 1000)}
        with self.running("before" if self.options.before else "etcd", 3) as peer, self.running("drey", 3) as drey:
            for system in (peer, drey):
                self.rate(system, f"fill --key-count {KEYS} --clients 8")
                self.rate(system, f"gets {hot}")
            table("keys a second", peer.name, "drey")
            for row, words in rows.items():
                self.compare(row, partial(self.rate, peer, words), partial(self.rate, drey, words))

    def leases(self) -> None:
        def cpu_ms(name: str) -> float:
            with self.running(name, 3) as system:
                before = sum(node.cpu_seconds() for node in system.nodes)
                self.rate(system, f"leases --key-count {LEASES} --value-size 64 --duration {LEASE_SECONDS}s")
                return 1_000 * float(sum(node.cpu_seconds() for node in system.nodes) - before)

        table("CPU time of all nodes, ms", "etcd", "drey")
        self.compare(f"{LEASES:,} leases for {LEASE_SECONDS} s", partial(cpu_ms, "etcd"), partial(cpu_ms, "drey"))

    def small(self) -> None:
        self.footprint(1 << 30)

    def large(self) -> None:
        self.footprint(10 << 30)

    def footprint(self, size: int) -> None:
        print(f"\n| {size >> 30} GiB | disk, MiB | memory, MiB | without mapped files | restart, ms |")
        print("| --- " + "| ---: " * 4 + "|")
        for name in ("etcd", "drey"):
            with self.running(name, 1) as system:
                (node,) = system.nodes
                if name == "etcd":
                    # By default, it would keep the whole log in memory.
                    node.command += ["--quota-backend-bytes", str(4 * size), "--snapshot-count", "1000"]
                    self.restart(system)
                self.rate(system, f"fill --key-count {size // OBJECT_BYTES} --value-size {OBJECT_BYTES} --clients 4")
                sizes = (node.disk_bytes(), node.resident_bytes(), node.field("status", "RssAnon:") << 10)
                restart_ms = 1_000 * statistics.median(self.restart(system) for _ in range(RESTARTS))
                cells = " | ".join(f"{one / MIB:,.0f}" for one in sizes)
                print(f"| {name} | {cells} | {restart_ms:,.0f} |", flush=True)

    def restart(self, system: System) -> float:
        """Kills the only node. Returns the seconds from its start to a linearizable read of the keyspace."""
        (node,) = system.nodes
        node.kill()
        node.start()
        through_api = System(system.name, "etcd", system.nodes)
        return float(processes.wait_until(partial(self.is_serving, through_api), 600, f"the restart of {system.name}"))


if __name__ == "__main__":
    speed.main(EtcdBenchmark, __doc__, ["shapes", "leases", "small", "large"])

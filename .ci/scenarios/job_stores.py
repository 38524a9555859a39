"""The stores of job_failover.py, and their faults.

`prepare` precedes a round of jobs. `fail` begins its fault, and returns the addresses that must
still serve. `recover` ends the fault.
"""

import subprocess
from contextlib import ExitStack
from pathlib import Path

from cluster import PROGRAM
from network import PORT, Network, apart, must_run, run
from partitions import SERVED_WITHIN_S, start_in_network
from resp import Connection
from script_failover import wait_until
from service import until_answered
from valkey_comparison import answers

ROUNDS = 6


class Drey:
    """Three nodes, whose leader is killed and cut off in turns."""

    def __init__(self, cleanup: ExitStack, directory: Path, spares_workers: bool) -> None:
        self.network, self.cluster, self.services = start_in_network(cleanup, directory, 3)
        self.nodes = {node.name: node for node in self.cluster.nodes}
        self.addresses = [node.address for node in self.cluster.nodes]
        self.secret = directory / "secret"
        self.spared = "n1" if spares_workers else None
        self.worker_addresses = 3 * self.addresses[:1] if spares_workers else self.addresses
        self.description = f"drey, {ROUNDS} failovers, workers on {'a follower' if spares_workers else 'all nodes'}"

    def prepare(self) -> None:
        self.cluster.must_run()
        wait_until(lambda: all(map(answers, self.addresses)), "all nodes serve")
        wait_until(self.find_victim, "a node leads that may fail")

    def find_victim(self) -> bool:
        name = until_answered(lambda: self.services["n1"].leader("default"), SERVED_WITHIN_S, "n1 answers")
        if name and name == self.spared:
            run([PROGRAM, "transfer", "n2", "--server", self.addresses[0], "--cluster-secret-file", self.secret])
        self.victim = self.nodes.get(name)
        return name not in (None, self.spared)

    def fail(self, number: int) -> list[str]:
        wait_until(self.find_victim, "a node leads that may fail")
        others = [name for name in self.nodes if name != self.victim.name]
        if number % 2:
            self.network.cut(apart([self.victim.name], others))
        else:
            self.victim.kill()
            self.victim.wait()
        return [self.nodes[name].address for name in others]

    def recover(self, number: int) -> None:
        if number % 2:
            self.network.heal()
        else:
            self.victim.start(self.cluster.members)


class Valkey:
    """A primary and a replica that sync each write. In one round, the primary is cut off from the
    replica, and then killed. The replica is promoted, and takes over its address.
    """

    description = "Valkey, 1 failover"
    FAULTY_ROUND = 1

    def __init__(self, cleanup: ExitStack, directory: Path) -> None:
        self.network = Network(["v1", "v2"])
        cleanup.callback(self.network.remove)
        self.network.make()
        self.addresses = self.worker_addresses = 3 * [self.network.address("v1")]
        self.primary, _ = (self.start(cleanup, directory, name) for name in self.network.names)
        self.replica = Connection(self.network.address("v2"))
        self.replica.call("REPLICAOF", self.network.hosts["v1"], PORT)
        wait_until(lambda: b"master_link_status:up" in self.replica.call("INFO")[1], "the replica follows")

    def start(self, cleanup: ExitStack, directory: Path, name: str) -> subprocess.Popen[bytes]:
        (directory / name).mkdir()
        options = f"--port {PORT} --protected-mode no --appendonly yes --appendfsync always --logfile ../{name}.log"
        command = [*self.network.command(name), "valkey-server", "--dir", directory / name, *options.split()]
        process = cleanup.enter_context(subprocess.Popen(command))
        cleanup.callback(process.kill)
        wait_until(lambda: answers(self.network.address(name)), "Valkey starts")
        return process

    def prepare(self) -> None:
        wait_until(lambda: answers(self.addresses[0]), "Valkey serves")

    def fail(self, number: int) -> list[str]:
        if number == self.FAULTY_ROUND:
            self.network.cut(apart(["v1"], ["v2"]))
        return self.addresses

    def recover(self, number: int) -> None:
        if number != self.FAULTY_ROUND:
            return
        self.primary.kill()
        self.primary.wait()
        self.replica.call("REPLICAOF", "NO", "ONE")
        address = f"{self.network.hosts['v1']}/24"
        for name, action in (("v1", "delete"), ("v2", "add")):
            must_run([*self.network.command(name), "ip", "address", action, address, "dev", "eth0"])
        must_run(["ip", "neighbor", "flush", "dev", self.network.id])

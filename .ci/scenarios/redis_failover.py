"""Unmodified clients go on when the node that they use is killed or cut off, and during a rolling restart.

The cluster requires a token. As usual, the clients send it to the master, and not to the Sentinels.
"""

import argparse
import itertools
import os
import subprocess
import sys
import threading
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from cluster import PROGRAM, Cluster, Node
from harness import Failed, check, note, run_scenario, show_logs
from job_applications import Application, Worker, kill_with_children
from job_failover import drains
from network import Network, apart
from partitions import start_in_network
from resp import Connection

CLUSTER_PORT = 7000
# The nodes may take 5 s. The rest is for the pauses of the clients between their attempts.
NAMED_WITHIN_S = 5
RESUMED_WITHIN_S = 15
STARTED_WITHIN_S = 120
WRITERS = {
    **{f"redis-py-{mode}": [sys.executable, "-B", "server/tests/clients/failover.py", mode]
       for mode in ("sentinel", "cluster")},
    **{name: ["node", "target/failover/failover.mjs", name]
       for name in ("ioredis-sentinel", "ioredis-cluster", "node-redis-sentinel", "node-redis-cluster")},
}
QUEUES = ["bullmq", "celery", "sidekiq"]


class Clients:
    """Programs that never stop writing. Each has a file that grows while it makes progress."""

    def __init__(self, cleanup: ExitStack, directory: Path, cluster: Cluster, names: list[str]) -> None:
        self.progress: dict[str, Path] = {}
        self.queues: dict[str, Application] = {}
        self.workers: list[Worker] = []
        self.is_producing = True
        addresses = [node.address for node in cluster.nodes]
        os.environ.update(FAILOVER="1", SENTINELS=",".join(addresses))
        for name in names:
            if name in QUEUES:
                self.start_queue(cleanup, directory / name, addresses[0])
                continue
            hosts = [f"{address.split(':')[0]}:{CLUSTER_PORT}" for address in addresses]
            environment = os.environ | {"ADDRESSES": ",".join(hosts if name.endswith("cluster") else addresses)}
            self.progress[name] = directory / f"{name}.out"
            with self.progress[name].open("wb") as out, (directory / f"{name}.log").open("wb") as log:
                process = subprocess.Popen(WRITERS[name], stdout=out, stderr=log, env=environment,
                                           start_new_session=True)
            cleanup.callback(kill_with_children, process)
        cleanup.callback(setattr, self, "is_producing", False)

    def start_queue(self, cleanup: ExitStack, directory: Path, address: str) -> None:
        directory.mkdir()
        application = self.queues[directory.name] = Application(cleanup, directory, directory.name)
        self.progress[directory.name] = directory / "runs"
        self.workers.append(Worker(application, address))
        threading.Thread(target=self.produce, args=[application.start("produce", address)], daemon=True).start()

    def produce(self, producer: subprocess.Popen[bytes]) -> None:
        for job in itertools.takewhile(lambda _: self.is_producing, itertools.count()):
            producer.stdin.write(b"%d\n" % job)
            time.sleep(0.1)

    def wait_for_progress(self, began: float, within_s: float) -> dict[str, float | None]:
        """Returns how long after `began` each client has succeeded a few more times."""
        before = {name: len(file.read_bytes().split()) for name, file in self.progress.items()}
        resumed: dict[str, float | None] = dict.fromkeys(before)
        while None in resumed.values() and time.monotonic() < began + within_s:
            for worker in self.workers:
                worker.supervise()
            for name, file in self.progress.items():
                if resumed[name] is None and len(file.read_bytes().split()) >= before[name] + 4:
                    resumed[name] = time.monotonic() - began
            time.sleep(0.05)
        return resumed

    def must_work(self) -> None:
        resumed = self.wait_for_progress(time.monotonic(), STARTED_WITHIN_S)
        if stalled := [name for name, seconds in resumed.items() if seconds is None]:
            raise Failed(f"no progress: {stalled}")


def named_by(node: Node) -> str | None:
    try:
        kind, parts = Connection(node.address, 2).call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    except OSError:
        return None
    return b":".join(part for _, part in parts).decode() if kind == "*" else None


def wait_for_name(nodes: list[Node], within_s: float) -> Node:
    """Waits until these nodes all name one of themselves."""
    deadline = time.monotonic() + within_s
    while time.monotonic() < deadline:
        names = set(map(named_by, nodes))
        if named := [node for node in nodes if names == {node.address}]:
            return named[0]
        time.sleep(0.05)
    raise Failed(f"{[node.name for node in nodes]} do not agree on one of them within {within_s} s")


def fail_named_node(network: Network, cluster: Cluster, clients: Clients, fault: str) -> None:
    victim = wait_for_name(cluster.nodes, STARTED_WITHIN_S)
    others = [node for node in cluster.nodes if node is not victim]
    clients.must_work()
    if fault == "killed":
        victim.kill()
        victim.wait()
    else:
        network.cut(apart([victim.name], [node.name for node in others]))
    began = time.monotonic()
    successor = wait_for_name(others, NAMED_WITHIN_S)
    note(f"{victim.name} is {fault}: the others name {successor.name} after {time.monotonic() - began:.1f} s")
    for name, seconds in clients.wait_for_progress(began, RESUMED_WITHIN_S).items():
        check(seconds is not None, f"{name} goes on" + (f" within {seconds:.1f} s" if seconds else ""))
    if fault == "killed":
        victim.start(cluster.members)
    else:
        network.heal()
    check(wait_for_name(cluster.nodes, STARTED_WITHIN_S) is successor, f"{victim.name} does not take its place back")


def restart_all(cluster: Cluster, clients: Clients) -> None:
    bullmq = clients.queues.get("bullmq")
    for node in 2 * cluster.nodes:
        wait_for_name(cluster.nodes, STARTED_WITHIN_S)
        clients.must_work()
        node.process.terminate()
        node.wait()
        others = [other for other in cluster.nodes if other is not node]
        check(node.address not in map(named_by, others), f"when {node.name} has stopped, no node names it")
        node.start(cluster.members)
    clients.must_work()
    clients.is_producing = False
    if bullmq:
        has_drained = drains(lambda: len(set(bullmq.acknowledged()) - set(bullmq.runs())))
        check(has_drained, f"BullMQ has run all {len(bullmq.acknowledged())} acknowledged jobs")


def script(arguments: argparse.Namespace, cleanup: ExitStack, directory: Path) -> None:
    os.environ["DREY_REDIS_CLUSTER_PORT"] = str(CLUSTER_PORT)
    network, cluster, _ = start_in_network(cleanup, directory, 3)
    creation = [PROGRAM, "token", "create", "app", "--admin", "--server", cluster.nodes[0].address,
                "--cluster-secret-file", directory / "secret"]
    os.environ["PASSWORD"] = subprocess.check_output(creation, text=True).strip()
    clients = Clients(cleanup, directory, cluster, arguments.clients or [*WRITERS, *QUEUES])
    try:
        for fault in ("killed", "cut off"):
            fail_named_node(network, cluster, clients, fault)
        restart_all(cluster, clients)
    except Failed:
        for name in clients.queues:
            show_logs(directory / name)
        raise


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("clients", nargs="*", metavar="CLIENT", help=" ".join([*WRITERS, *QUEUES]))
    run_scenario(partial(script, parser.parse_args()), seconds_max=900)

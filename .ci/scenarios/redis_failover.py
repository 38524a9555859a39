"""Unmodified clients go on when the node that they use is killed, cut off or frozen, and during a rolling restart.
Sidekiq, which takes its jobs with plain pops, loses none when its node freezes or loses the quorum.

The cluster requires a token. As usual, the clients send it to the master, and not to the Sentinels.
"""

import argparse
import itertools
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Collection
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from cluster import PROGRAM, Cluster, Node
from harness import Failed, check, note, run_scenario, show_logs
from job_applications import Application, Worker, kill_with_children
from job_failover import drains, must_drain
from network import Network, apart
from partitions import start_in_network
from resp import Connection

CLUSTER_PORT = 7000
# The nodes may take 5 s. The rest is for the pauses of the clients between their attempts.
NAMED_WITHIN_S = 5
RESUMED_WITHIN_S = 15
# Only their own timeouts take clients away from a frozen node.
LEFT_FROZEN_WITHIN_S = 40
STARTED_WITHIN_S = 120
WRITERS = {
    **{f"redis-py-{mode}": [sys.executable, "-B", "server/tests/clients/failover.py", mode]
       for mode in ("sentinel", "cluster")},
    **{name: ["node", "target/failover/failover.mjs", name]
       for name in ("ioredis-sentinel", "ioredis-cluster", "node-redis-sentinel", "node-redis-cluster")},
}
QUEUES = ["bullmq", "celery", "sidekiq"]
# For these clients, the manual has settings against a frozen node.
WITH_TIMEOUTS = ["redis-py-sentinel", "ioredis-sentinel", *QUEUES]
# Sidekiq gives up a pop after 7 s, and a node after 10 s.
STALLS_S = [9, 13]
JOBS_PER_STALL = 150


class Clients:
    """Programs that never stop writing. Each has a file that grows while it makes progress."""

    def __init__(self, cleanup: ExitStack, directory: Path, cluster: Cluster, names: list[str]) -> None:
        self.progress: dict[str, Path] = {}
        self.queues: dict[str, Application] = {}
        self.workers: list[Worker] = []
        self.is_producing = True
        addresses = [node.address for node in cluster.nodes]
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

    def wait_for_progress(self, began: float, within_s: float, names: Collection[str]) -> dict[str, float | None]:
        """Returns how long after `began` each of these clients has succeeded a few more times."""
        before = {name: len(file.read_bytes().split()) for name, file in self.progress.items() if name in names}
        resumed: dict[str, float | None] = dict.fromkeys(before)
        while None in resumed.values() and time.monotonic() < began + within_s:
            for worker in self.workers:
                worker.supervise()
            for name, count in before.items():
                if resumed[name] is None and len(self.progress[name].read_bytes().split()) >= count + 4:
                    resumed[name] = time.monotonic() - began
            time.sleep(0.05)
        return resumed

    def must_work(self) -> None:
        resumed = self.wait_for_progress(time.monotonic(), STARTED_WITHIN_S, self.progress)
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
    elif fault == "frozen":
        victim.process.send_signal(signal.SIGSTOP)
    else:
        network.cut(apart([victim.name], [node.name for node in others]))
    began = time.monotonic()
    successor = wait_for_name(others, NAMED_WITHIN_S)
    note(f"{victim.name} is {fault}: the others name {successor.name} after {time.monotonic() - began:.1f} s")
    if fault == "frozen":
        resumed = clients.wait_for_progress(began, LEFT_FROZEN_WITHIN_S, WITH_TIMEOUTS)
    else:
        resumed = clients.wait_for_progress(began, RESUMED_WITHIN_S, clients.progress)
    for name, seconds in resumed.items():
        check(seconds is not None, f"{name} goes on" + (f" within {seconds:.1f} s" if seconds else ""))
    if fault == "killed":
        victim.start(cluster.members)
    elif fault == "frozen":
        victim.process.send_signal(signal.SIGCONT)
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
        if not has_drained:
            note(f"not run: {sorted(set(bullmq.acknowledged()) - set(bullmq.runs()))[:20]}")
            connection = Connection(cluster.nodes[0].address)
            connection.call("AUTH", os.environ["PASSWORD"])
            for command, state in (("LLEN", "wait"), ("LLEN", "active"), ("ZCARD", "failed"), ("ZCARD", "completed")):
                note(f"{state}: {connection.call(command, f'bull:jobs:{state}')}")
            show_logs(clients.progress["bullmq"].parent)


def stall_under_jobs(cluster: Cluster, sidekiq: Application, producer: subprocess.Popen[bytes], number: int) -> None:
    """Freezes the named node or the two others, in turns, while the workers are busy."""
    wait_for_name(cluster.nodes, STARTED_WITHIN_S)
    producer.stdin.write(b"".join(b"%d.%d\n" % (number, job) for job in range(JOBS_PER_STALL)))
    must_drain(lambda: JOBS_PER_STALL // 5 - sum(name.startswith(f"{number}.") for name in sidekiq.runs()),
               f"jobs run before stall {number}")
    named = wait_for_name(cluster.nodes, STARTED_WITHIN_S)
    frozen = [node for node in cluster.nodes if node is not named] if number % 2 else [named]
    for node in frozen:
        node.process.send_signal(signal.SIGSTOP)
    time.sleep(STALLS_S[number // 2 % len(STALLS_S)])
    for node in frozen:
        node.process.send_signal(signal.SIGCONT)


def count_lost_jobs(cleanup: ExitStack, directory: Path, cluster: Cluster, stalls: int) -> None:
    directory.mkdir()
    os.environ.update(CONCURRENCY="10", JOB_SECONDS_MAX="0.5")
    sidekiq = Application(cleanup, directory, "sidekiq")
    Worker(sidekiq, cluster.nodes[0].address)
    producer = sidekiq.start("produce", cluster.nodes[0].address)
    for number in range(2 * stalls):
        stall_under_jobs(cluster, sidekiq, producer, number)
    producer.stdin.close()
    producer.wait(STARTED_WITHIN_S)
    acknowledged = set(sidekiq.acknowledged())
    drains(lambda: len(acknowledged - set(sidekiq.runs())))
    runs = sidekiq.runs()
    lost = acknowledged - set(runs)
    cluster.must_run()
    check(not lost, f"Sidekiq, {stalls} freezes and {stalls} losses of the quorum: {len(acknowledged)} jobs "
                    f"acknowledged, {len(lost)} lost, {len(runs) - len(set(runs))} repeated")
    if lost:
        note(f"lost: {sorted(lost)[:20]}")


def fail_over(directory: Path, network: Network, cluster: Cluster, names: list[str]) -> None:
    with ExitStack() as cleanup:
        clients = Clients(cleanup, directory, cluster, names)
        try:
            for fault in ("frozen", "killed", "cut off"):
                fail_named_node(network, cluster, clients, fault)
            restart_all(cluster, clients)
        except Failed:
            for name in clients.queues:
                show_logs(directory / name)
            raise


def script(arguments: argparse.Namespace, cleanup: ExitStack, directory: Path) -> None:
    os.environ["DREY_REDIS_CLUSTER_PORT"] = str(CLUSTER_PORT)
    network, cluster, _ = start_in_network(cleanup, directory, 3)
    creation = [PROGRAM, "token", "create", "app", "--admin", "--server", cluster.nodes[0].address,
                "--cluster-secret-file", directory / "secret"]
    os.environ["PASSWORD"] = subprocess.check_output(creation, text=True).strip()
    os.environ.update(FAILOVER="1", SENTINELS=",".join(node.address for node in cluster.nodes))
    names = arguments.clients or [*WRITERS, *QUEUES]
    fail_over(directory, network, cluster, names)
    if "sidekiq" in names and arguments.stalls:
        count_lost_jobs(cleanup, directory / "stalls", cluster, arguments.stalls)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("clients", nargs="*", metavar="CLIENT", help=" ".join([*WRITERS, *QUEUES]))
    parser.add_argument("--stalls", type=int, default=10, help="freezes, and losses of the quorum, under Sidekiq")
    run_scenario(partial(script, parser.parse_args()), seconds_max=1_500)

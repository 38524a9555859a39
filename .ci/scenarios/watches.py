"""Lets a hundred watchers follow 5,000 writes a second, while nodes are killed, restarted, cut off,
and replaced by snapshots. Each watcher must get every change once and in order, or learn that some
are missing. In the end, its state must be that of a scan.
"""

import argparse
import os
import re
import shutil
import subprocess
import time
import urllib.request

from cluster import PROGRAM, Cluster
from counters import Counters
from network import Network, apart
from service import Service, generate_stubs, until_answered
from single_node_clients import SingleNodeCounter
from harness import Failed, check, note, run_scenario
from watchers import LAST, CommandWatcher, GrpcWatcher

BUCKET = "watched"
RATE = 5_000
COUNTERS = 10
# Each of these prefixes has a hundredth of the keys of the load, and 50 changes a second.
PREFIXES = [f"key-00000000{number:02}".encode() for number in range(40)]
COUNTED = [f"counter-{number:02}".encode() for number in range(COUNTERS)]
READY_WITHIN_S = 60
# How long a node is down or cut off, and how long all of them run in between.
DOWN_S, UP_S = 4, 2
# More than twice what the log of a shard keeps.
FILLER_MIB = 112


class Watched:
    """A cluster under load, with watchers."""

    def __init__(self, cluster, network, services):
        self.cluster = cluster
        self.network = network
        self.services = services

    def until_ready(self, node):
        """Waits until the node serves clients."""
        deadline = time.monotonic() + READY_WITHIN_S
        while time.monotonic() < deadline:
            self.cluster.must_run()
            try:
                return self.fetch(node, "readyz")
            except OSError:
                time.sleep(0.1)
        raise Failed(f"{node.name} does not become ready")

    def fetch(self, node, path):
        with urllib.request.urlopen(f"http://{node.address}/{path}", timeout=5) as answer:
            return answer.read().decode()

    def snapshots_of(self, node):
        """Returns how many snapshots a node has installed since its start."""
        return int(float(re.search(r"^drey_snapshot_installed_total (\S+)$", self.fetch(node, "metrics"), re.MULTILINE)[1]))

    def version(self):
        """Returns the version of the bucket."""
        return until_answered(lambda: self.services["n1"].entries_with_version(BUCKET, COUNTED[0]), READY_WITHIN_S, "a scan")[1]

    def restart(self, node, stop, meanwhile=lambda: None):
        stop()
        node.wait()
        meanwhile()
        node.start(self.cluster.members)
        self.until_ready(node)
        time.sleep(UP_S)

    def disturb(self):
        nodes = self.cluster.nodes
        for node in nodes:
            self.restart(node, node.kill)
        note("each node was killed")
        for node in nodes:
            self.restart(node, node.process.terminate)
        note("each node was restarted")
        for node in nodes:
            self.network.cut(apart([node.name], [other.name for other in nodes if other is not node]))
            time.sleep(DOWN_S)
            self.network.heal()
            time.sleep(UP_S)
        note("each node was cut off")
        snapshots = 0
        for node in nodes:
            self.restart(node, node.kill, lambda node=node: shutil.rmtree(node.data_dir / "store"))
            snapshots += self.snapshots_of(node)
        # A node replays groups from its log if it still has all of their entries.
        check(snapshots > 0, f"each node lost its store, and got the data again, with {snapshots} snapshots")


def truncate_logs(service):
    """Writes so much that no log keeps the first entries of the bucket's group. A node that loses
    its store then needs a snapshot, however few writes the load achieves on a busy machine.
    """
    value = os.urandom(1 << 20)
    for _ in range(FILLER_MIB):
        until_answered(lambda: service.put(BUCKET, b"filler", value, READY_WITHIN_S), READY_WITHIN_S, "a large put")


def start_load(cluster, directory, cleanup):
    """Puts keys at a constant rate, until the script ends it."""
    servers = ",".join(node.address for node in cluster.nodes)
    command = [PROGRAM, "--server", servers, "bench", "--bucket", BUCKET, "--rate", str(RATE), "--key-count", "10000",
               "--duration", "10m"]
    with (directory / "load.log").open("wb") as log:
        load = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    cleanup.callback(load.wait)
    cleanup.callback(load.kill)
    return load


def script(cleanup, directory):
    stubs = directory / "stubs"
    stubs.mkdir()
    generate_stubs(stubs)
    network = Network(["n1", "n2", "n3"])
    cleanup.callback(network.remove)
    network.make()
    options = ["--min-free-disk", "0", "--insecure"]
    cluster = Cluster(directory, [directory / name for name in network.names], options, network)
    cleanup.callback(cluster.kill)
    cluster.start()
    services = {node.name: Service(node.address) for node in cluster.nodes}
    until_answered(lambda: services["n1"].create(BUCKET), READY_WITHIN_S, "a bucket is created", cluster.must_run)
    truncate_logs(services["n1"])
    watched = Watched(cluster, network, services)

    servers = ",".join(node.address for node in cluster.nodes)
    watchers = []
    for prefix in PREFIXES + COUNTED:
        watchers += [GrpcWatcher(services, BUCKET, prefix), CommandWatcher(services, BUCKET, prefix, servers)]
        cleanup.callback(watchers[-1].end)
    for watcher in watchers:
        watcher.start()
    counters = Counters(services, [BUCKET], COUNTERS, SingleNodeCounter)
    counters.start()
    load = start_load(cluster, directory, cleanup)
    time.sleep(UP_S)
    # Each write has a version of its own.
    begun, before = time.monotonic(), watched.version()
    watched.disturb()
    note(f"{(watched.version() - before) / (time.monotonic() - begun):.0f} writes a second, those of the outages included")

    load.terminate()
    load.wait()
    counters.stop()
    for prefix in PREFIXES + COUNTED:
        until_answered(lambda: services["n1"].put(BUCKET, prefix + LAST, b"", 10), READY_WITHIN_S, "the last changes")
    found = {prefix: until_answered(lambda: services["n2"].entries_with_version(BUCKET, prefix), READY_WITHIN_S, "a scan")[0]
             for prefix in PREFIXES + COUNTED}
    for kind in (GrpcWatcher, CommandWatcher):
        check_watchers(kind.__name__, [watcher for watcher in watchers if type(watcher) is kind], found)
    different = [one.prefix for one, other in zip(watchers[::2], watchers[1::2]) if not agree(one, other)]
    check(not different, f"both watchers of each prefix got the same changes {different}")


def agree(one, other):
    """Returns whether two watchers got the same changes after the last time that one of them missed some."""
    first = max(one.first_version, other.first_version)
    one, other = ([version for version in watcher.versions if version > first] for watcher in (one, other))
    return one == other


def check_watchers(name, watchers, found):
    deadline = time.monotonic() + READY_WITHIN_S
    for watcher in watchers:
        watcher.join(timeout=max(0, deadline - time.monotonic()))
    late = [watcher.prefix for watcher in watchers if watcher.is_alive()]
    errors = [f"{watcher.prefix}: {watcher.error!r}" for watcher in watchers if watcher.error]
    check(not late and not errors, f"{name}: all {len(watchers)} have reached the last change {late} {errors[:3]}")
    violations = [sentence for watcher in watchers for sentence in watcher.violations]
    for sentence in violations[:10]:
        note(sentence)
    check(not violations, f"{name}: each of {sum(len(watcher.versions) for watcher in watchers)} changes arrived once and in order;"
                          f" {sum(watcher.compacted for watcher in watchers)} times, some were missing")
    different = [watcher.prefix for watcher in watchers if watcher.state != found[watcher.prefix]]
    check(not different, f"{name}: the states are equal to a scan {different}")


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__.split("\n\n")[0]).parse_args()
    run_scenario(script, seconds_max=400)

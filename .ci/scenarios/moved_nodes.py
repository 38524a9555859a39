"""Restarts nodes at other addresses while counters are incremented: one node, then all of them,
then one that lost its disk. The cluster must find them with the options of docs/failures.md, and
every increment must count once.
"""

import shutil
import time

from cluster import Cluster, free_ports
from counters import Counters
from service import Service, generate_stubs, until_answered
from harness import check, run_scenario

BUCKETS = [f"counted-{number}" for number in range(4)]
COUNTERS = 8
WRITING_S = 1.5
FOUND_WITHIN_S = 40


class MovingNodes:
    """The cluster and its counters, which follow the nodes to their new addresses."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.services = {node.name: Service(node.address) for node in cluster.nodes}
        self.counters = Counters(self.services, BUCKETS, COUNTERS)

    def stop(self, nodes):
        for node in nodes:
            node.process.terminate()
        for node in nodes:
            node.wait()

    def start_elsewhere(self, node, *options):
        """Starts a node on another port, which is as much a new address as another machine."""
        node.address = f"127.0.0.1:{free_ports(1)[0]}"
        self.services[node.name] = Service(node.address)
        node.start(self.cluster.members, *options)

    def until_found(self, what):
        """Waits until every node serves and reports the new addresses, and counters are incremented
        again.
        """
        begun = time.monotonic()
        before = self.counters.increments()
        addresses = {node.name: node.address for node in self.cluster.nodes}
        for node in self.cluster.nodes:
            until_answered(lambda: self.services[node.name].get(BUCKETS[0], b"-"), FOUND_WITHIN_S, f"{node.name} serves",
                           self.cluster.must_run)
        served_s = time.monotonic() - begun
        listed = {}
        while time.monotonic() < begun + FOUND_WITHIN_S:
            listed = [members(service) for service in self.services.values()]
            if all(seen == addresses for seen in listed) and self.counters.increments() > before:
                break
            time.sleep(0.05)
        check(all(seen == addresses for seen in listed),
              f"{what}: all nodes serve after {served_s:.1f} s, and report the new addresses after"
              f" {time.monotonic() - begun:.1f} s")


def members(service):
    """Returns the members that a node reports, as a map from name to address."""
    status = until_answered(lambda: service.cluster.Status(service.messages.StatusRequest(), timeout=2), FOUND_WITHIN_S,
                            "a node reports its members")
    return {member.name: member.address for member in status.members}


def script(cleanup, directory):
    stubs = directory / "stubs"
    stubs.mkdir()
    generate_stubs(stubs)
    names = ["n1", "n2", "n3"]
    cluster = Cluster(directory, [directory / name for name in names], ["--min-free-disk", "0"])
    cleanup.callback(cluster.kill)
    cluster.start()
    moving = MovingNodes(cluster)
    for bucket in BUCKETS:
        until_answered(lambda: moving.services["n1"].create(bucket), FOUND_WITHIN_S, "a bucket is created")
    moving.counters.start()
    time.sleep(WRITING_S)

    moving.stop(cluster.nodes[2:])
    moving.start_elsewhere(cluster.nodes[2])
    moving.until_found("n3 moved")

    moving.stop(cluster.nodes)
    # One node knows possible addresses of the others, which is enough.
    ports = free_ports(2)
    for node, port in zip(cluster.nodes[1:], ports):
        node.address = f"127.0.0.1:{port}"
        moving.services[node.name] = Service(node.address)
        node.start(cluster.members)
    moving.start_elsewhere(cluster.nodes[0], "--peers", ",".join(node.address for node in cluster.nodes[1:]))
    moving.until_found("all moved, and n1 has --peers")

    # The node can use its former address only after the others have removed its former member.
    lost = cluster.nodes[1]
    lost.kill()
    lost.wait()
    shutil.rmtree(lost.data_dir)
    others = ",".join(node.address for node in cluster.nodes if node is not lost)
    lost.start(None, "--join", others, "--replace-lost")
    moving.until_found("n2 lost its disk, and has --replace-lost")

    time.sleep(WRITING_S)
    moving.counters.stop()
    cluster.must_run()
    violations = moving.counters.violations()
    check(not violations, f"{moving.counters.increments()} increments count once on every node, after {moving.counters.repeats()} repeats"
                     + "".join(f"\n      {sentence}" for sentence in violations[:10]))


if __name__ == "__main__":
    run_scenario(script, seconds_max=240)

"""Upgrades three nodes from an earlier program to this one under load, one after the other, then
downgrades them, and then upgrades them for good.

No acknowledged write may be lost or applied twice, and all replicas must be equal. The cluster must
not use the new data format before all nodes can read it, and `drey cluster` must name the nodes
that hold it back. Afterwards, the earlier program is refused, on one node and on all, and this
program continues.
"""

import argparse
import json
import os
import pathlib
import re
import subprocess
import time
import urllib.error
import urllib.request

from cluster import PROGRAM, Cluster
from counters import Counters
from etcd_watch_load import EtcdWatchLoad
from queue_load import QueueLoad
from service import Service, generate_stubs, grpc, error_code, until_answered
from shared_counter import SharedCounter
from torture import compare
from harness import Failed, check, note, run_scenario
from writers import Writers

EARLIER = os.environ["DREY_EARLIER"]
BUCKETS = [f"bucket-{number}" for number in range(4)]
COUNTED = [f"counted-{number}" for number in range(4)]
WRITERS = 12
COUNTERS = 8
# How long all nodes run the same program under load.
WRITING_S = 2
READY_WITHIN_S = 60
# Programs with an older format than this one mistake newer data for damaged data.
FORMAT_THAT_KNOWS_NEWER = 6
FORMAT_OF_RELEASE_WITH_SCRIPTS = 10
FORMAT_OF_RELEASE_WITH_QUEUES = 16


def script(cleanup, directory):
    stubs = directory / "stubs"
    stubs.mkdir()
    generate_stubs(stubs)
    cluster = Cluster(directory, [directory / name for name in ("n1", "n2", "n3")], ["--min-free-disk", "0"])
    cleanup.callback(cluster.kill)
    n1, n2, n3 = cluster.nodes
    services = {node.name: Service(node.address) for node in cluster.nodes}
    writers, counters = Writers(services, BUCKETS, WRITERS), Counters(services, COUNTED, COUNTERS)
    upgrade = Upgrade(cluster, services, writers)
    upgrade.start(cluster.nodes, EARLIER)
    for bucket in BUCKETS + COUNTED:
        until_answered(lambda: services["n1"].create(bucket), READY_WITHIN_S, "a bucket is created", cluster.must_run)
    writers.start(large=True)
    counters.start()
    time.sleep(WRITING_S)
    has_scripts = look(n1).get("format", 0) >= FORMAT_OF_RELEASE_WITH_SCRIPTS
    scripts = SharedCounter(cluster.nodes, services, ["script", "script", "MULTI"] if has_scripts else [])
    has_queues = look(n1).get("format", 0) >= FORMAT_OF_RELEASE_WITH_QUEUES
    addresses = [node.address for node in cluster.nodes]
    loads = [QueueLoad(addresses), EtcdWatchLoad(addresses)] if has_queues else []

    upgrade.replace(n1, PROGRAM)
    for bucket in COUNTED:
        fail_in_session(services["n1"], bucket)
    upgrade.replace(n2, PROGRAM)
    seen = look(n1)
    formats = {member["name"]: member["format"] for member in seen["members"]}
    has_new_format = formats["n1"] != formats["n3"]
    check(seen["format_held_back_by"] == (["n3"] if has_new_format else []), f"drey cluster: {format_line(n1)}")
    time.sleep(WRITING_S)
    check(look(n2)["format"] == seen["format"], "the format stays, so a downgrade is possible")
    upgrade.replace(n2, EARLIER)
    upgrade.replace(n1, EARLIER)
    time.sleep(WRITING_S)

    for node in cluster.nodes:
        upgrade.replace(node, PROGRAM)
    ready_at = time.monotonic()
    wait_until(lambda: look(n1)["next_format"] is None, "the cluster uses the new format", cluster)
    check(look(n1)["format"] == formats["n1"], f"{time.monotonic() - ready_at:.1f} s later: {format_line(n1)}")
    time.sleep(WRITING_S)
    note(f"the longest time without a write to a bucket: {longest_pause(writers):.1f} s")
    scripts.stop()
    if has_scripts:
        check(*scripts.verdict())
        check("ERR" not in scripts.errors(), "no script is refused")
    for load in loads:
        load.stop_and_check()
    knows_newer = seen["format"] >= FORMAT_THAT_KNOWS_NEWER
    unreadable = "cannot read its own data"
    if has_new_format:
        upgrade.go_back_too_late(cluster.nodes, unreadable if knows_newer else "unknown format of the members")
        upgrade.go_back_too_late([n3], unreadable if knows_newer else "too old")

    counters.stop()
    writers.stop()
    cluster.must_run()
    violations = writers.violations() + counters.violations()
    for sentence in violations[:20]:
        note(sentence)
    check(not violations, f"all {len(writers.acks())} acknowledged writes exist, and {counters.increments()} increments count once, on"
                     " every node")
    check(counters.doubtful() == 0, f"no session was lost; {counters.repeats()} writes were repeated under their ids")
    note(f"errors of the writers: {dict(writers.errors())}")
    compare(cluster, services)


class Upgrade:
    """Changes the programs of nodes while clients write."""

    def __init__(self, cluster, services, writers):
        self.cluster = cluster
        self.services = services
        self.writers = writers

    def start(self, nodes, program):
        for node in nodes:
            node.program = program
            node.start(self.cluster.members)

    def stop(self, nodes):
        for node in nodes:
            node.process.terminate()
        for node in nodes:
            node.wait()

    def replace(self, node, program):
        begun_at = time.monotonic()
        self.stop([node])
        check(node.process.returncode == 0, f"{node.name} stops in {time.monotonic() - begun_at:.1f} s")
        self.start([node], program)
        self.must_serve([node], begun_at)

    def must_serve(self, nodes, begun_at):
        for node in nodes:
            wait_until_ready(node, self.cluster, self.services)
        ready_s = time.monotonic() - begun_at
        served_s = self.writers.wait_until_served(time.monotonic(), READY_WITHIN_S)
        which = "this" if nodes[0].program == PROGRAM else "the earlier"
        names = ", ".join(node.name for node in nodes)
        check(served_s is not None, f"{names}: ready with {which} program after {ready_s:.1f} s, and writes continue everywhere")

    def go_back_too_late(self, nodes, why):
        """Starts the earlier program on nodes whose format it cannot read. It must report that, and
        change nothing.
        """
        self.stop(nodes)
        begins = [node.log.stat().st_size for node in nodes]
        self.start(nodes, EARLIER)

        def are_refused():
            return all(why in node.log.read_text(errors="replace")[begin:] for node, begin in zip(nodes, begins))

        names = ", ".join(node.name for node in nodes)
        wait_until(are_refused, f"{names}: the earlier program reports {why!r}")
        time.sleep(WRITING_S)
        line = next(line for line in nodes[0].log.read_text(errors="replace")[begins[0]:].splitlines() if why in line)
        check(True, f"{names}: the earlier program is refused: {line.strip()}")
        self.stop(nodes)
        begun_at = time.monotonic()
        self.start(nodes, PROGRAM)
        self.must_serve(nodes, begun_at)


def fail_in_session(service, bucket):
    """Makes each replica record an error for repeated requests, in the words of its own version.
    The scrub must not report that as a difference.
    """
    until_answered(lambda: service.put(bucket, b"text", b"no number", READY_WITHIN_S), READY_WITHIN_S, "a text is written")
    session = until_answered(lambda: service.open_session(bucket, READY_WITHIN_S), READY_WITHIN_S, "a session is opened")
    try:
        service.increment_counter(bucket, b"text", b"journal", b"", (session, 1), READY_WITHIN_S)
        check(False, "incrementing a text fails")
    except grpc.RpcError as error:
        check(error_code(error) == "invalid_argument", f"{bucket}: {error.details()}")


def wait_until(holds, what, cluster=None):
    """Waits until a condition holds. With a cluster, fails if a node ends."""
    deadline = time.monotonic() + READY_WITHIN_S
    while not holds():
        if time.monotonic() > deadline:
            raise Failed(f"timed out after {READY_WITHIN_S} s: {what}")
        if cluster:
            cluster.must_run()
        time.sleep(0.05)


def wait_until_ready(node, cluster, services):
    """Waits for the readiness probe. The earlier program has none, so it runs the commands that
    docs/upgrading.md gives for that case.
    """
    if node.program == PROGRAM:
        return wait_until(lambda: answers(f"http://{node.address}/readyz"), f"{node.name} is ready", cluster)
    other = next(other for other in cluster.nodes if other is not node)
    until_answered(services[other.name].applied, READY_WITHIN_S, f"{other.name} answers", cluster.must_run)
    commands = re.search(r"```sh\n(committed=.*?)```", pathlib.Path("docs/upgrading.md").read_text(), re.DOTALL)[1]
    environment = {**os.environ, "EARLIER": EARLIER, "NODE": node.address, "OTHER": other.address}
    return subprocess.run(["bash", "-c", f'drey() {{ "$EARLIER" "$@"; }}\n{commands}'], env=environment,
                          capture_output=True, timeout=READY_WITHIN_S, check=True)


def answers(url):
    try:
        with urllib.request.urlopen(url, timeout=2) as response:
            return response.status == 200
    except (urllib.error.URLError, OSError):
        return False


def drey(node, *words):
    command = [PROGRAM, *words, "--server", node.address]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=True).stdout


def look(node):
    return json.loads(drey(node, "cluster"))


def format_line(node):
    return drey(node, "cluster", "--output", "text").splitlines()[1]


def longest_pause(writers):
    """Returns the longest time without an acknowledged write to a bucket."""
    ends = {}
    for ack in writers.acks():
        ends.setdefault(ack.bucket, []).append(ack.ended)
    return max(later - earlier for times in ends.values() for earlier, later in zip(times, times[1:]))


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__.split("\n\n")[0]).parse_args()
    run_scenario(script, seconds_max=300)

"""Disturbs the network between nodes in many ways, while clients write. Nodes that reach a majority
must continue within seconds, the others must report an error, and all counters must be exact in the
end.

`partitions.py --nodes 5` tests rings of nodes, and `--only flapping` selects one test.
"""

import argparse
import random
import subprocess
import time

from cluster import PROGRAM, Cluster
from counters import Counters
from network import CLIENTS, Network, apart, linked
from single_node_clients import PacedWriter, SingleNodeCounter
from service import Service, generate_stubs, until_answered
from harness import Failed, check, note, run_scenario
from writers import Writers

COUNTED = [f"counted-{number}" for number in range(8)]
BUCKETS = [f"bucket-{number}" for number in range(4)]
WRITERS = 7
SERVED_WITHIN_S = 30
# Minimum duration of a disturbance, in seconds.
CUT_S = 3
FLAPPING_S = 8
# Roughly the rate at which data is written to a node.
SLOW_KILOBITS = 1000
# Goals for the time until writes continue and until calls are answered, in seconds. A busy machine
# is slower, so only a multiple of them is a failure.
GOES_ON_S, GOES_ON_ONE_WAY_S, ANSWERS_S = 2, 4, 2
TOLERANCE = 5


class PartitionTests:
    """A cluster in a test network, with clients that write all the time."""

    def __init__(self, network, cluster, services):
        self.network = network
        self.cluster = cluster
        self.services = services
        self.names = list(services)
        # Each node has a counter in each bucket, because the two numbers are coprime.
        self.counters = Counters(services, COUNTED, len(self.names) * len(COUNTED), SingleNodeCounter)

    def others(self, *names):
        return [name for name in self.names if name not in names]

    def of(self, names):
        return [counter for counter in self.counters.counters if counter.node in names]

    def busiest(self):
        """Returns the node that leads the most buckets of the counters."""
        leaders = [self.services[self.names[0]].leader(bucket) for bucket in COUNTED]
        return max(self.names, key=leaders.count)

    def until_all_continue(self, names, since):
        """Waits until every counter at these nodes is incremented again. Returns false after a
        timeout.
        """
        while not all(counter.continues(since) for counter in self.of(names)):
            if time.monotonic() > since + SERVED_WITHIN_S:
                return False
            time.sleep(0.02)
        return True

    def cut(self, what, deaf, going, alone=(), aim_s=GOES_ON_S):
        """Cuts the network until the counters at the nodes `going` are incremented again."""
        def disturb():
            self.network.cut(deaf)
            cut_at = time.monotonic()
            self.until_all_continue(going, cut_at)
            for name in alone if going else []:
                self.until_refusing(name, cut_at)
                self.ask_elsewhere(what, name)
            time.sleep(max(1, cut_at + CUT_S - time.monotonic()))

        self.disturb(what, disturb, going, alone, aim_s)

    def disturb(self, what, disturb, going, alone=(), aim_s=GOES_ON_S):
        """Disturbs the network. Checks how the nodes with a majority (`going`) and without one
        (`alone`) serve meanwhile, and that all of them continue afterwards.
        """
        since = time.monotonic()
        disturb()
        until = time.monotonic()
        self.network.heal()
        if going:
            silence = max(counter.silence(since, until) for counter in self.of(going))
            check(silence < TOLERANCE * aim_s, f"{what}: writers at {', '.join(going)} continue after"
                                               f" at most {silence:.2f} s (goal: {aim_s} s)")
            if silence > aim_s:
                slowest = max(self.of(going), key=lambda counter: counter.silence(since, until))
                note(f"the slowest was at {slowest.node}: {slowest.describe(since, until)}")
        for name in alone:
            self.check_alone(what, name, since, until)
        if not self.until_all_continue(self.names, until):
            raise Failed(f"{what}: not all nodes continue afterwards")
        note(f"all nodes continue {time.monotonic() - until:.2f} s after the disturbance")
        self.cluster.must_run()
        # Lets the nodes reconnect before the next test.
        time.sleep(1)

    def until_refusing(self, name, cut_at):
        """Waits until a node has noticed the cut. Before that, it still forwards writes, and their
        outcome is unknown.
        """
        while (now := time.monotonic()) < cut_at + TOLERANCE * ANSWERS_S:
            if all("no_leader" in counter.errors(cut_at, now) for counter in self.of([name])):
                return
            time.sleep(0.05)

    def ask_elsewhere(self, what, name):
        """Checks that a client that only knows a node without a majority finds the other nodes
        through it.
        """
        begun_at = time.monotonic()
        command = [PROGRAM, "--server", self.network.address(name), "--timeout", "20s", "set", name, "1"]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        check(done.returncode == 0, f"{what}: a client that knows only {name} is served by another node, after"
                                    f" {time.monotonic() - begun_at:.2f} s{done.stderr}")

    def check_alone(self, what, name, since, until):
        """Checks that a node without a majority answers every call in time."""
        wait = max(counter.longest_wait(since, until) for counter in self.of([name]))
        errors = set().union(*(counter.errors(since, until) for counter in self.of([name])))
        check(wait < TOLERANCE * ANSWERS_S and errors <= {"no_leader", "outcome_unknown"},
              f"{what}: {name} answers after at most {wait:.2f} s (goal: {ANSWERS_S} s):"
              f" {', '.join(sorted(errors))}")


def cut_off(tests):
    """Disconnects each node in turn from all others."""
    for name in tests.names:
        others = tests.others(name)
        tests.cut(f"{name} is disconnected", apart([name], others), others, [name])


def one_way(tests):
    """Drops everything that a node receives, and then everything that it sends."""
    name = tests.busiest()
    others = tests.others(name)
    tests.cut(f"{name} receives nothing", {name: others}, others, [name], GOES_ON_ONE_WAY_S)
    name = tests.busiest()
    others = tests.others(name)
    deaf = {other: [name] for other in others}
    tests.cut(f"nothing from {name} arrives", deaf, others, [name], GOES_ON_ONE_WAY_S)


def flapping(tests):
    """Disconnects and reconnects a node repeatedly."""
    name, chance = tests.busiest(), random.Random(1)

    def flap():
        until = time.monotonic() + FLAPPING_S
        while time.monotonic() < until:
            tests.network.cut(apart([name], tests.others(name)))
            time.sleep(chance.uniform(0.1, 1.5))
            tests.network.heal()
            time.sleep(chance.uniform(0.1, 1.5))

    tests.disturb(f"the network of {name} flaps", flap, tests.others(name), [name])


def slow_link(tests):
    """Limits the bandwidth of a node."""
    name = tests.busiest()

    def slow_down():
        tests.network.slow_down(name, SLOW_KILOBITS)
        time.sleep(CUT_S)
        tests.network.speed_up(name)

    tests.disturb(f"{name} has only {SLOW_KILOBITS} kbit/s", slow_down, tests.names)


def missing_edge(tests):
    """Disconnects two nodes from each other, but not from the others. Each has a majority."""
    one, other = tests.busiest(), tests.names[-1]
    other = other if other != one else tests.names[0]
    deaf = {one: [other], other: [one]}
    tests.cut(f"{one} and {other} cannot reach each other", deaf, tests.names)


def all_alone(tests):
    """Disconnects all nodes from each other."""
    tests.cut("all nodes are disconnected", apart(*([name] for name in tests.names)), [], tests.names)


def without_clients(tests):
    """Disconnects a leader from all clients, but not from the other nodes."""
    name = tests.busiest()

    def cut():
        tests.network.cut({name: [CLIENTS]})
        time.sleep(CUT_S)

    tests.disturb(f"no client reaches {name}", cut, tests.others(name))


def minority(tests):
    """Separates two of five nodes from the others."""
    few = [tests.busiest(), tests.names[0]]
    few = few if few[0] != few[1] else tests.names[:2]
    many = tests.others(*few)
    tests.cut(f"{' and '.join(few)} are separated", apart(few, many), many, few)


def ring(tests):
    """Connects each node only to its two neighbors. Each has a majority, and no two have the same
    one.
    """
    names = tests.names
    tests.cut("a ring", linked(names, zip(names, names[1:] + names[:1])), names)


def broken_ring(tests):
    """Removes a connection from the ring. The nodes at its ends have no majority."""
    first, *inner, last = names = tests.names
    tests.cut("a ring with a gap", linked(names, zip(names, names[1:])), inner, [first, last])


TESTS = {
    3: [cut_off, one_way, flapping, slow_link, missing_edge, all_alone, without_clients],
    5: [minority, ring, broken_ring],
}


def start_in_network(cleanup, directory, nodes, network=None, more_options=()):
    """Starts a cluster, and returns its network, itself and its services when it is ready."""
    stubs = directory / "stubs"
    stubs.mkdir()
    generate_stubs(stubs)
    network = network or Network([f"n{number}" for number in range(1, nodes + 1)])
    cleanup.callback(network.remove)
    network.make()
    secret = directory / "secret"
    secret.touch(mode=0o600)
    secret.write_bytes(subprocess.run([PROGRAM, "secret"], capture_output=True, check=True).stdout)
    options = ["--min-free-disk", "0", "--cluster-secret-file", str(secret), "--allow-anonymous", *more_options]
    cluster = Cluster(directory, [directory / name for name in network.names[:nodes]], options, network)
    cleanup.callback(cluster.kill)
    cluster.start()
    services = {node.name: Service(node.address) for node in cluster.nodes}
    # Buckets can have leaders before the system group has one, which draws the id.
    ready_by = time.monotonic() + SERVED_WITHIN_S
    for name, service in services.items():
        while not until_answered(service.knows_cluster, SERVED_WITHIN_S, f"{name} answers", cluster.must_run):
            if time.monotonic() > ready_by:
                raise Failed(f"{name} does not learn the id of its cluster")
            time.sleep(0.05)
    return network, cluster, services


def script(cleanup, directory, arguments):
    network, cluster, services = start_in_network(cleanup, directory, arguments.nodes)
    for bucket in BUCKETS + COUNTED:
        until_answered(lambda: services["n1"].create(bucket), SERVED_WITHIN_S, "a bucket is created",
                       cluster.must_run)

    tests = PartitionTests(network, cluster, services)
    writers = Writers(services, BUCKETS, WRITERS, PacedWriter)
    tests.counters.start()
    writers.start(large=False)
    tests.until_all_continue(tests.names, time.monotonic())
    for test in TESTS[len(tests.names)]:
        if arguments.only in (None, test.__name__):
            test(tests)
    tests.counters.stop()
    writers.stop()
    violations = writers.violations() + tests.counters.violations()
    for sentence in violations[:20]:
        note(sentence)
    check(not violations, f"all {tests.counters.increments()} increments count once, {tests.counters.repeats()} of them"
                     f" were repeated, and all {len(writers.acks())} other acknowledged writes exist")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--nodes", type=int, choices=TESTS, default=3)
    parser.add_argument("--only", choices=[test.__name__ for test in sum(TESTS.values(), [])])
    arguments = parser.parse_args()
    run_scenario(lambda cleanup, directory: script(cleanup, directory, arguments), seconds_max=300)

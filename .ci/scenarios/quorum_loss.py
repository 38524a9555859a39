"""Kills a majority of the nodes under load, and destroys their disks. A survivor continues alone by
the commands of docs/failures.md, and is killed during its recovery. New nodes join it at the
addresses of the lost ones. Only writes that are newer than the recovery plan says may be missing,
all counters must be exact, and former members must be refused.

`quorum_loss.py --nodes 5` loses three of five nodes and has two survivors to choose from.
"""

import argparse
import hashlib
import json
import random
import shutil
import subprocess
import time

from cluster import PROGRAM, Cluster, Node, free_ports
from counters import Counter, Counters
from service import Service, generate_stubs, until_answered
from harness import Failed, check, note, run_scenario
from writers import Writers

BUCKETS = [f"bucket-{number}" for number in range(4)]
COUNTED = [f"counted-{number}" for number in range(6)]
WRITERS = 8
COUNTERS = 12
WRITING_S = 3
# How long the lost majority writes without the survivors.
AHEAD_S = 0.4
SERVED_WITHIN_S = 60
KILLS = 3
# The times of the plan come from the groups' clocks, which may lag by the latency of a message.
CLOCK_LAG_S = 0.25
REFUSED = 5


class Ledger(Counter):
    """A counter that records when each increment was acknowledged."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.acked_at = []

    def increment_once(self):
        super().increment_once()
        self.acked_at.append(time.time())

    def examine(self, node, service, until):
        """Returns the number of missing increments, and the violations as sentences. Everything
        before `until` must exist.
        """
        entries = until_answered(lambda: service.entries(self.bucket), 20, f"{node} reads {self.bucket}")
        journals = [journal for key, (journal, _) in sorted(entries.items()) if key.startswith(self.journal(0)[:-4])]
        found = [int(entry) for journal in journals for entry in journal.split(b",") if entry]
        number = int(entries.get(self.key(), (b"0", 0))[0])
        violations = []
        if found != sorted(set(found)) or number != len(found):
            violations.append(f"{node}: counter {self.number} is {number}, and its journal has {len(set(found))} entries once,"
                         f" {len(found)} in all")
        lost = set(range(self.increments)) - set(found) - self.doubtful
        early = [entry for entry in sorted(lost) if self.acked_at[entry] < until - CLOCK_LAG_S]
        if early:
            violations.append(f"{node}: counter {self.number} lacks {early[:10]}, acknowledged before {until:.3f}, such as"
                         f" {self.acked_at[early[0]]:.3f}")
        return len(lost), violations


def drey(*words, **options):
    command = [PROGRAM, *map(str, words)]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, **options)


def digest(directory):
    """Returns a hash of all files of a stopped node, except the lock file, which names its last
    owner.
    """
    found = hashlib.sha256()
    for path in sorted(path for path in directory.rglob("*") if path.is_file() and path.name != "LOCK"):
        found.update(f"{path} {path.stat().st_size}".encode() + path.read_bytes())
    return found.hexdigest()


def script(cleanup, directory, arguments):
    stubs = directory / "stubs"
    stubs.mkdir()
    generate_stubs(stubs)
    names = [f"n{number}" for number in range(1, arguments.nodes + 1)]
    cluster = Cluster(directory, [directory / name for name in names], ["--min-free-disk", "0"])
    cleanup.callback(cluster.kill)
    services = {node.name: Service(node.address) for node in cluster.nodes}
    writers = Writers(services, BUCKETS, WRITERS)
    counters = Counters(services, COUNTED, COUNTERS, Ledger)
    cluster.start()
    for bucket in BUCKETS + COUNTED:
        until_answered(lambda: services["n1"].create(bucket), SERVED_WITHIN_S, "a bucket is created", cluster.must_run)
    survivors = cluster.nodes[:arguments.nodes // 2]
    lost = cluster.nodes[arguments.nodes // 2:]
    refuse_while_alive(cluster, survivors[0])

    writers.start(large=False)
    counters.start()
    time.sleep(WRITING_S)
    attic = lose(lost, survivors, cluster.members, directory)
    lost_at = time.monotonic()
    increments = counters.increments()
    check(increments > 0, f"{increments} increments and {len(writers.acks())} writes were acknowledged, then {len(lost)} nodes were lost")
    refused = until_refused(survivors[0])
    check("not reachable" in refused.stderr, f"the error of a write names the missing members: {why(refused)}")

    best, until = plan(survivors)
    recover(best, lost_at, services[best.name])
    fresh = [join(node, best, directory) for node in cluster.nodes if node is not best]
    served_s = writers.wait_until_served(time.monotonic(), SERVED_WITHIN_S)
    check(served_s is not None, f"{len(fresh)} new nodes have joined, and writes continue through every node")
    counters.stop()
    writers.stop()
    cluster.must_run()
    compare(services, writers, counters, until, increments)
    former = [(attic, "the node whose disk was found again")]
    former += [(node.data_dir.with_name(f"{node.name}-before"), "the other survivor") for node in survivors if node is not best]
    for data_dir, who in former:
        refuse_former(data_dir, who, directory, cluster)


def refuse_while_alive(cluster, node):
    """Checks that a node does not recover alone while it is merely down."""
    node.process.terminate()
    node.wait()
    refused = drey("start", "--recover", "--yes", "--data-dir", node.data_dir, "--listen", node.address)
    check(refused.returncode == REFUSED and "the majority is not lost" in refused.stderr,
          f"a node does not abandon a running majority: {why(refused)}")
    node.start(cluster.members)


def lose(nodes, survivors, members, directory):
    """Kills the lost nodes, and destroys all of their disks except one, whose directory is
    returned. The survivors are killed a moment earlier, so that they lack acknowledged writes.
    """
    for node in survivors:
        node.kill()
        time.sleep(AHEAD_S)
    for node in nodes:
        node.kill()
    for node in nodes:
        node.wait()
    for node in survivors:
        node.wait()
        node.start(members)
    attic = directory / "attic"
    nodes[0].data_dir.rename(attic)
    for node in nodes[1:]:
        shutil.rmtree(node.data_dir)
    return attic


def until_refused(node):
    """Writes until the node reports the missing members. Returns the last reply."""
    deadline = time.monotonic() + SERVED_WITHIN_S
    while True:
        refused = drey("set", "greeting", "hello", "--server", node.address, "--timeout", "3s")
        if "not reachable" in refused.stderr or time.monotonic() > deadline:
            return refused


def plan(survivors):
    """Runs `drey recover plan`. Returns the node that it recommends, and for each bucket the time
    until which its data is complete.
    """
    for node in survivors:
        node.process.terminate()
    for node in survivors:
        node.wait()
    before = [digest(node.data_dir) for node in survivors]
    directories = [word for node in survivors for word in ("--data-dir", node.data_dir)]
    planned = drey("recover", "plan", *directories, "--output", "text")
    print(planned.stdout)
    found = [json.loads(line) for line in drey("recover", "plan", *directories).stdout.splitlines()]
    best = next(survivor for survivor in found if survivor["best"])
    node = next(node for node in survivors if node.name == best["name"])
    # Without a confirmation, the recovery must not start.
    asked = drey("start", "--recover", "--data-dir", node.data_dir, "--listen", node.address)
    check(asked.returncode == REFUSED and "nothing was changed" in asked.stderr, "the recovery needs a confirmation")
    check(before == [digest(node.data_dir) for node in survivors], "neither the plan nor the refused recovery changes a file")
    until = {bucket: group["written_ms"] / 1000 for group in best["groups"] for bucket in group["buckets"]}
    return node, until


def recover(node, lost_at, service):
    """Runs `drey start --recover`, and kills the node several times meanwhile."""
    begun_at = time.monotonic()
    node.start(None, "--recover", "--yes")
    intent = node.data_dir / "recovery.json"
    # Until then, a start without --recover would cancel the recovery.
    while not (intent.exists() and '"begun": true' in intent.read_text()):
        if node.process.poll() is not None or time.monotonic() > begun_at + SERVED_WITHIN_S:
            raise Failed("the recovery does not start")
        time.sleep(0.001)
    for _ in range(KILLS):
        time.sleep(random.uniform(0, 0.3))
        node.kill()
        node.wait()
        node.start(None)
    until_answered(lambda: service.create(BUCKETS[0]), SERVED_WITHIN_S, "the survivor serves")
    now = time.monotonic()
    check(True, f"{node.name} serves alone {now - begun_at:.1f} s after the command, with {KILLS} kills in between, and"
                f" {now - lost_at:.1f} s after the loss")


def join(node, best, directory):
    """Starts a new node with the name and the address of a lost one."""
    if node.data_dir.exists():
        node.data_dir.rename(node.data_dir.with_name(f"{node.name}-before"))
    node.data_dir = directory / f"{node.name}-new"
    node.start(None, "--join", best.address)
    return node


def compare(services, writers, counters, until, increments):
    missing, violations = {}, [sentence for writer in writers.writers for sentence in writer.invalid_acks]
    for name, service in services.items():
        for counter in counters.counters:
            count, sentences = counter.examine(name, service, until[counter.bucket])
            missing.setdefault(name, []).append(count)
            violations += sentences
    for sentence in violations[:20]:
        note(sentence)
    check(not violations, "each increment counts once, versions only increase, and nothing older than the times of the plan is missing")
    check(len({tuple(counts) for counts in missing.values()}) == 1, "all nodes have the same data")
    lost = sum(next(iter(missing.values())))
    check(counters.increments() > increments, f"{counters.increments()} increments in total; {lost} from before the loss are missing;"
                                      f" for {counters.doubtful()}, the session was lost")


def refuse_former(data_dir, who, directory, cluster):
    port = free_ports(1)[0]
    node = Node("n", f"127.0.0.1:{port}", data_dir, directory / f"{data_dir.name}.log")
    command = ["start", "--listen", node.address, "--data-dir", data_dir, "--min-free-disk", "0"]
    refused = drey(*command)
    check(refused.returncode == REFUSED and "lost its majority and continued without" in refused.stderr,
          f"{who} is refused: {why(refused)}")
    saved = drey("recover", "--data-dir", data_dir, "--save", directory / f"{data_dir.name}.jsonl")
    check((directory / f"{data_dir.name}.jsonl").stat().st_size > 0, f"its data can be saved: exit code {saved.returncode}")
    cluster.must_run()


def why(ended):
    lines = [line.strip() for line in ended.stderr.splitlines() if line.strip().startswith("why:")]
    return lines[-1] if lines else ended.stderr[-500:]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--nodes", type=int, choices=[3, 5, 7], default=3)
    arguments = parser.parse_args()
    print(f"{arguments.nodes} nodes", flush=True)
    run_scenario(lambda cleanup, directory: script(cleanup, directory, arguments), seconds_max=300)

"""Checks that no write is acknowledged while the disks of a quorum accept no writes. power_cut.py
checks that acknowledged writes are synced.

The data of n1 and n2 are on separate file systems. While `fsfreeze` holds one, writes to it block
and do not fail.
"""

import json
import pathlib
import subprocess
import time

from cluster import PROGRAM, Cluster, Node, free_ports
from counters import Counters
from ext4 import Disk, require_programs
from fresh_reads import read_through
from resp import Connection
from service import Service, generate_stubs, until_answered
from harness import check, note, run_scenario
from writers import Writers

BUCKETS = [f"bucket-{number}" for number in range(8)]
WRITERS = 24
# Buckets of the counters, whose clients use sessions.
COUNTED = [f"counted-{number}" for number in range(3)]
COUNTERS = 6
DISK_BYTES = 1 << 30
FLOOD_MIB = 200
LOAD_S = 3
FROZEN_S = 5
# Maximum time after a thaw. It includes elections and reconnecting clients.
SERVED_WITHIN_S = 20


def script(cleanup, directory):
    require_programs("fsfreeze")
    disks = {}
    for name in ("n1", "n2"):
        disk = disks[name] = Disk(directory / f"{name}.img", directory / name, DISK_BYTES)
        cleanup.callback(disk.unmount)
        disk.mount()
    stubs = directory / "stubs"
    stubs.mkdir()
    generate_stubs(stubs)

    cluster = Cluster(directory, [directory / name / "data" for name in ("n1", "n2", "n3")],
                      ["--min-free-disk", "16MiB", "--memory", "768MiB"])
    cleanup.callback(cluster.kill)
    for disk in disks.values():
        cleanup.callback(disk.release)
    cluster.start()
    services = {node.name: Service(node.address) for node in cluster.nodes}
    for bucket in BUCKETS + COUNTED:
        until_answered(lambda: services["n1"].create(bucket), 30, "a bucket is created", cluster.must_run)
    freeze_while_idle(cluster, disks["n1"])
    end_backup_while_frozen(directory / "backup", cluster, disks["n1"])
    writers, counters = Writers(services, BUCKETS, WRITERS), Counters(services, COUNTED, COUNTERS)
    cleanup.callback(writers.stop)
    begun_at = time.monotonic()
    writers.start(large=True)
    counters.start()
    served_again(writers, begun_at, "from the start")
    time.sleep(LOAD_S)

    freeze_one(cluster, disks, services, writers)
    time.sleep(LOAD_S)
    freeze_two(cluster, disks, writers)
    time.sleep(LOAD_S)

    counters.stop()
    writers.stop()
    acks, lost = len(writers.acks()), writers.violations() + counters.violations()
    for sentence in lost[:20]:
        note(sentence)
    check(not lost, f"all {acks} acknowledged writes exist and all {counters.increments()} increments count once, on every node")
    note(f"{writers.unknown()} writes have an unknown outcome; errors of the writers: {dict(writers.errors())}")
    cluster.must_run()
    check(True, "no node ended")
    flood_while_frozen(cluster, disks["n1"])
    replace_while_frozen(cleanup, directory, cluster, disks["n1"])


def flood_while_frozen(cluster, disk):
    """The leader keeps sending entries and heartbeats, whose records and replies wait for the follower's disk."""
    def resident_mib():
        status = pathlib.Path(f"/proc/{cluster.nodes[0].process.pid}/status").read_text()
        return int(status.partition("RssAnon:")[2].split()[0]) >> 10

    connection = Connection(cluster.nodes[2].address, timeout=30)
    subprocess.run([PROGRAM, "--server", cluster.nodes[2].address, "transfer", "n3"], capture_output=True, check=True)
    disk.freeze()
    before = resident_mib()
    replies = {connection.call("SET", "flood", b"v" * (1 << 20)) for _ in range(FLOOD_MIB)}
    replies |= {connection.call("GET", "missing") for _ in range(20_000)}
    grown = resident_mib() - before
    disk.thaw()
    check(all(kind != "-" for kind, _ in replies) and grown < FLOOD_MIB / 2,
          f"n1 grows by {grown} MiB while its disk hangs and the cluster writes {FLOOD_MIB} MiB")


def replace_while_frozen(cleanup, directory, cluster, disk):
    """A node saves the list of members, and its own removal. Neither may block the threads that serve its clients."""
    connections = [Connection(cluster.nodes[0].address, timeout=10) for _ in range(8)]
    seed = cluster.nodes[2].address
    new = Node("n4", f"127.0.0.1:{free_ports(1)[0]}", directory / "n4", directory / "n4.log", [])
    cleanup.callback(new.kill)
    disk.freeze()
    new.start(None, "--join", seed)
    time.sleep(FROZEN_S)
    check(all(one.call("PING") == ("+", b"PONG") for one in connections), "n1 answers after it has met a new member")
    subprocess.run([PROGRAM, "--server", seed, "remove", "n1"], capture_output=True, check=True, timeout=120)
    check(all(one.input.read() == b"" for one in connections), "n1 closes its connections when it is removed")
    disk.thaw()


def freeze_while_idle(cluster, disk):
    """No client writes, so only the test write of `--can-stop` can show that the disk hangs."""
    command = [PROGRAM, "--server", cluster.nodes[2].address, "cluster", "--can-stop", "n2"]
    subprocess.run([*command, "--wait"], capture_output=True, check=True, timeout=60)
    disk.freeze()
    answer = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    disk.thaw()
    check(answer.returncode == 4 and "the disk of n1 does not respond" in answer.stdout,
          "n2 cannot stop while the disk of n1 hangs in an idle cluster")


def end_backup_while_frozen(place, cluster, disk):
    """The replica of n1 lacks the last write, so its own state does not show what remains to be shipped."""
    def drey(node, *words):
        command = [PROGRAM, "--server", cluster.nodes[node].address, "--output", "json", *words]
        return json.loads(subprocess.run(command, capture_output=True, check=True, timeout=60).stdout)

    drey(2, "backup", "to", place, "--interval", "1h")
    while not drey(2, "backup", "status").get("latest_ms"):
        time.sleep(0.2)
    drey(2, "transfer", "n3")
    disk.freeze()
    drey(2, "set", "last", "1")
    ended = drey(0, "backup", "to", "none")
    disk.thaw()
    check(not ended["is_former_incomplete"] and drey(2, "backup", "restore", place, "default=restored")["keys"] == 1,
          "a backup that ends through n1 while its disk hangs has the last write")


def freeze_one(cluster, disks, services, writers):
    """Freezes one disk. Writes continue on the quorum of the other two, and leadership moves away
    from the frozen node. Linearizable reads through it continue as well.
    """
    service, name = services["n3"], "n1"
    subprocess.run([PROGRAM, "--server", cluster.nodes[2].address, "transfer", name], capture_output=True, check=True)
    led = [bucket for bucket in BUCKETS if service.leader(bucket) == name]
    check(bool(led), f"{name} leads before its disk freezes")
    disks[name].freeze()
    frozen_at = time.monotonic()
    served_again(writers, frozen_at, f"with the disk of {name} frozen, which leads {len(led)} of {len(BUCKETS)} buckets")
    read_through(name, services, BUCKETS, FROZEN_S / 2, f"with the disk of {name} frozen")
    time.sleep(max(0, frozen_at + FROZEN_S - time.monotonic()))
    leaders = {bucket: service.leader(bucket) for bucket in BUCKETS}
    disks[name].thaw()
    thawed_at = time.monotonic()
    check(name not in leaders.values(), f"{name} has given up its leadership")
    late = [ack for ack in writers.acks(begun_after=frozen_at) if ack.ended > frozen_at + FROZEN_S - 1]
    served = {(ack.node, ack.bucket) for ack in late}
    wanted = {(node.name, bucket) for node in cluster.nodes for bucket in BUCKETS}
    check(wanted <= served, f"in the last of {FROZEN_S} s, {len(late)} puts are acknowledged, through every node and"
                            " in every bucket")
    for node, bucket in sorted(wanted - served):
        note(f"no put through {node} to {bucket}, whose leader is {leaders[bucket]}")
    served_again(writers, thawed_at, f"with {name}'s disk thawed")
    cluster.must_run()


def freeze_two(cluster, disks, writers):
    """Freezes two disks. No quorum can write, so nothing may be acknowledged."""
    for disk in disks.values():
        disk.freeze()
    frozen_at, tried = time.monotonic(), writers.tried()
    time.sleep(FROZEN_S)
    tried, acks = writers.tried() - tried, writers.acks(begun_after=frozen_at)
    cluster.must_run()
    for disk in disks.values():
        disk.thaw()
    thawed_at = time.monotonic()
    check(tried > 0 and not acks,
          f"with both disks frozen for {FROZEN_S} s, {len(acks)} of {tried} puts are acknowledged")
    served_again(writers, thawed_at, "with both disks thawed")
    cluster.must_run()


def served_again(writers, moment, when):
    """Waits for acknowledgements through every node and in every bucket."""
    seconds = writers.wait_until_served(moment, SERVED_WITHIN_S)
    acks = writers.acks(begun_after=moment)
    first = f"the first after {acks[0].ended - moment:.2f} s" if acks else "none"
    check(seconds is not None, f"{when}, puts are acknowledged through every node and in every bucket:"
                               f" {first}, all after {seconds or SERVED_WITHIN_S:.2f} s")


if __name__ == "__main__":
    run_scenario(script, seconds_max=200)

"""Lets members join a node with eight shards, one after the other, while its large bucket takes
writes. One member is killed halfway through its snapshot. Each copy must end under that load,
without beginning again, and give the same data. The disk needs about three times the bucket's size.
"""

import argparse
import concurrent.futures
import pathlib
import re
import shutil
import subprocess
import time
import zlib

import cluster
from cluster import PROGRAM, Node, free_ports
from harness import Failed, check, note, run_scenario
from service import Service, generate_stubs, until_answered

MIB = 1 << 20
VALUE_BYTES = 64 << 10
BUCKET = "default"
MARKER = b"marker"
CASES = ["killed", "plain"]
cluster.SHARDS = 8


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=2048, help="the size of the bucket (default: %(default)s)")
    parser.add_argument("--write-mib", type=float, default=5, help="the writes per second (default: %(default)s)")
    parser.add_argument("--snapshot-rate", help="for the nodes (default: their own default)")
    parser.add_argument("--engine", default="lsm", choices=["lsm", "btree"])
    parser.add_argument("--only", choices=CASES, help="run one of the two cases")
    parser.add_argument("--memory-mib", type=int, default=768, help="the most for a node (default: %(default)s)")
    parser.add_argument("--seconds", type=int, default=1800, help="the limit of the run (default: %(default)s)")
    return parser.parse_args()


OPTIONS = parse_options()
KEYS = OPTIONS.mib * MIB // VALUE_BYTES


def new_node(cleanup, directory, name):
    options = ["--engine", OPTIONS.engine, "--memory", f"{OPTIONS.memory_mib}MiB"]
    if OPTIONS.snapshot_rate:
        options += ["--snapshot-rate", OPTIONS.snapshot_rate]
    node = Node(name, f"127.0.0.1:{free_ports(1)[0]}", directory / name, directory / f"{name}.log", options)
    cleanup.callback(node.wait)
    cleanup.callback(node.kill)
    return node


def bench(node, *options):
    """Returns the command that writes random values to the keys of the bucket."""
    return [PROGRAM, "bench", "--server", node.address, "--key-count", str(KEYS), "--value-size", str(VALUE_BYTES),
            "--clients", "16", "--timeout", "60s", *options]


def peak_mib(node):
    """Returns the peak resident memory of a node since its start, or since `forget_peak`."""
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+) kB", status)[1]) >> 10


def forget_peak(node):
    pathlib.Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")


def status_of(service):
    request = service.messages.StatusRequest()
    return until_answered(lambda: service.cluster.Status(request, timeout=5), 60, "a node reports its status")


def digest(service):
    """Returns the number of keys in a node's own copy of the bucket, and a checksum of all entries."""
    request = service.messages.ScanRequest(bucket=BUCKET, read=service.messages.LOCAL)
    count, checksum = 0, 0
    for chunk in service.kv.Scan(request, timeout=OPTIONS.seconds):
        for entry in chunk.entries:
            count += 1
            checksum = zlib.crc32(entry.value, zlib.crc32(b"%s %d" % (entry.key, entry.version), checksum))
    return count, checksum


class Join:
    """A member that joins, and what its leader has reported of the copy."""

    def __init__(self, leader, member):
        self.leader, self.member = leader, member
        self.of_leader, self.of_member = Service(leader.address), Service(member.address)
        request = self.of_leader.messages.DescribeBucketRequest(name=BUCKET)
        self.group = self.of_leader.buckets.Describe(request, timeout=OPTIONS.seconds).group
        self.stages = []
        self.snapshot_bytes = 0
        self.backlog_bytes_max = 0

    def start(self):
        self.member.start(None, "--join", self.leader.address, "--non-voting")

    def wait_until(self, holds):
        """Follows the leader's status until it fulfills a condition."""
        while True:
            for node in (self.leader, self.member):
                if node.process.poll() is not None:
                    raise Failed(f"{node.name} ended with {node.process.returncode}")
            status = status_of(self.of_leader)
            for copy in (copy for copy in status.copies if copy.group == self.group):
                if self.stages[-1:] != [copy.stage]:
                    self.stages.append(copy.stage)
                self.snapshot_bytes = copy.snapshot_bytes
                self.backlog_bytes_max = max(self.backlog_bytes_max, copy.backlog_bytes)
            if holds(status):
                return
            time.sleep(0.2)

    def has_all(self, status):
        """Returns whether the member has applied all that was committed in this status."""
        applied = {group.id: group.applied for group in status_of(self.of_member).groups}
        return all(applied.get(group.id, 0) >= group.committed for group in status.groups)

    def logged(self, message):
        """Counts the leader's log lines about this copy."""
        member = status_of(self.of_member).node
        return len(re.findall(rf"{message}.* group={self.group} peer={member}\b", self.leader.log.read_text()))


def join(cleanup, directory, leader, case):
    copy = Join(leader, new_node(cleanup, directory, case))
    rate = str(round(OPTIONS.write_mib * MIB / VALUE_BYTES))
    load = bench(leader, "--rate", rate, "--duration", f"{OPTIONS.seconds}s", "--seed", str(2 + CASES.index(case)))
    writer = subprocess.Popen(load, stdout=subprocess.DEVNULL)
    cleanup.callback(writer.wait)
    cleanup.callback(writer.kill)
    forget_peak(leader)
    first_version = copy.of_leader.put(BUCKET, MARKER, b"", 60)
    begun = time.monotonic()
    copy.start()
    member_mib = 0
    if case == "killed":
        copy.wait_until(lambda _: copy.snapshot_bytes >= OPTIONS.mib * MIB // 2)
        check(copy.stages[-1] == "snapshot", f"killed: after {copy.snapshot_bytes // MIB} MiB of its snapshot")
        member_mib = peak_mib(copy.member)
        copy.member.kill()
        copy.member.wait()
        copy.start()
    copy.wait_until(copy.has_all)
    took_s = time.monotonic() - begun
    check(writer.poll() is None, f"{case}: the copy of {OPTIONS.mib} MiB ends under load, after {took_s:.0f} s")
    leader_mib, member_mib = peak_mib(leader), max(member_mib, peak_mib(copy.member))
    writer.kill()
    writer.wait()
    written_mib = (copy.of_leader.put(BUCKET, MARKER, b"", 60) - first_version) * VALUE_BYTES / MIB
    check(written_mib >= 0.8 * OPTIONS.write_mib * took_s, f"{case}: clients wrote {written_mib / took_s:.1f} MiB/s")
    sent, restarts = copy.logged("sent snapshot"), copy.logged("begin again")
    check((sent, restarts) == (1, 0), f"{case}: {sent} snapshot was sent, and the copy began again {restarts} times")
    check(max(leader_mib, member_mib) <= OPTIONS.memory_mib,
          f"{case}: peak memory of {leader_mib} MiB on the leader, {member_mib} MiB on the member")
    note(f"stages: {', '.join(copy.stages)}; the largest backlog had {copy.backlog_bytes_max // MIB} MiB")

    copy.wait_until(lambda status: copy.has_all(status) and not status.copies)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        digests = list(pool.map(digest, [copy.of_leader, copy.of_member]))
    check(digests[0] == digests[1] and digests[0][0] == KEYS + 1, f"{case}: both have the same data: {digests}")
    subprocess.run([PROGRAM, "--server", leader.address, "remove", case], check=True, stdout=subprocess.DEVNULL)
    copy.member.kill()
    copy.member.wait()
    shutil.rmtree(copy.member.data_dir)


def script(cleanup, directory):
    stubs = directory / "stubs"
    stubs.mkdir()
    generate_stubs(stubs)
    leader = new_node(cleanup, directory, "leader")
    leader.start(None)
    until_answered(lambda: Service(leader.address).get(BUCKET, MARKER), 60, "the first node serves")
    begun = time.monotonic()
    subprocess.run(bench(leader, "--preload", "--operations", "1"), check=True, stdout=subprocess.DEVNULL)
    note(f"filled {OPTIONS.mib} MiB in {time.monotonic() - begun:.0f} s, with {peak_mib(leader)} MiB of memory")
    for case in [OPTIONS.only] if OPTIONS.only else CASES:
        join(cleanup, directory, leader, case)


if __name__ == "__main__":
    run_scenario(script, seconds_max=OPTIONS.seconds)

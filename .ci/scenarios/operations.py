"""Runs the commands of docs/failures.md and docs/disks.md for members that died, lag, cannot sync,
are damaged or were rolled back. Shows their output and how long each recovery takes. Meanwhile,
counters are incremented through all nodes, and their values must be exact in the end.

`operations.py --only replaced` runs one case.
"""

import argparse
import contextlib
import random
import shutil
import socket
import subprocess
import time
import urllib.error
import urllib.request

from btree_file import remove_key
from cluster import PROGRAM, Cluster
from counters import Counters
from damage import damage, until_member
from ext4 import Disk, require_programs
from mounts import unmount
from service import Service, generate_stubs, grpc, error_code, until_answered
from harness import Failed, check, note, run_scenario, skip

COUNTED = [f"counted-{number}" for number in range(4)]
COUNTERS = 8
WITHIN_S = 60
FAILED, UNREACHABLE = 5, 4
# What a gRPC client sends first: the preface of HTTP/2, and empty settings.
HELLO = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0"
# Size of the file system of n3, and the space that really exists for it: enough for the file
# system's structures and a log.
DISK_BYTES, REAL_BYTES = 400 << 20, 160 << 20
# The number of scans that a node can serve at the same time, and the part of one client.
VIEWS_MAX, SCANS_PER_CLIENT = 256, 32
# A bucket that is too large for the buffers between a node and a client that does not read.
LARGE_KEYS, LARGE_BYTES = 512, 64 << 10
# Number and size of writes that exceed what the logs keep for an absent member.
MISSED, MISSED_BYTES = 240, 1 << 20


class Operator:
    """Runs the commands of docs/failures.md and docs/disks.md."""

    def __init__(self, cluster, services, directory):
        self.nodes = {node.name: node for node in cluster.nodes}
        self.cluster = cluster
        self.services = services
        self.directory = directory

    def type(self, *words, server="n1"):
        """Runs a command on a node, shows its output, and returns it."""
        print(f"$ drey {' '.join(words)}", flush=True)
        command = [PROGRAM, *words, "--server", self.nodes[server].address, "--output", "text"]
        typed = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                               timeout=WITHIN_S)
        print((typed.stdout + typed.stderr).strip(), flush=True)
        if typed.returncode != 0:
            raise Failed(f"drey {words[0]} ended with {typed.returncode}")
        return typed.stdout

    def restart(self, name, *options):
        """Starts a node again, with other options."""
        node = self.nodes[name]
        node.process.terminate()
        node.wait()
        begun_at = time.monotonic()
        node.start(None, *options)
        self.wait_until_back(name, begun_at, f"started with {' '.join(options) or 'its usual options'}")

    def wait_until_back(self, name, begun_at, what):
        """Waits until a node is a voter again, and has applied everything that the others have by
        now.
        """
        others = [until_answered(service.applied, WITHIN_S, "a status")
                  for other, service in self.services.items() if other != name]
        wanted = {group: max(applied[group] for applied in others) for group in others[0]}
        until_member(self.services[name], name, len(self.nodes), WITHIN_S)
        service = self.services[name]
        while any(applied < wanted[group] for group, applied in service.applied().items()):
            if time.monotonic() > begun_at + WITHIN_S:
                raise Failed(f"{name} does not catch up")
            time.sleep(0.05)
        taken_s = time.monotonic() - begun_at
        check(True, f"{what}: {name} is a voter and has caught up after {taken_s:.1f} s")
        self.cluster.must_run()

    def replace(self, name, what):
        """Replaces a member whose disk is lost."""
        node = self.nodes[name]
        node.data_dir = self.directory / f"{name}-new-{time.monotonic_ns()}"
        begun_at = time.monotonic()
        self.type("remove", name)
        join = self.nodes["n1"].address
        print(f"$ drey start --name {name} --data-dir NEW --join {join}", flush=True)
        node.start(None, "--join", join)
        self.wait_until_back(name, begun_at, what)

    def until_logged(self, name, line, since=0):
        """Waits for a line in a node's log, and shows it."""
        deadline = time.monotonic() + WITHIN_S
        while time.monotonic() < deadline:
            lines = self.nodes[name].log.read_text(errors="replace")[since:].splitlines()
            found = next((logged for logged in lines if line in logged), None)
            if found:
                return note(f"{name}: {found.strip()}")
            time.sleep(0.05)
        raise Failed(f"{name} does not log `{line}`")


def restarted(operator):
    """A node or its machine died: it restarts."""
    node = operator.nodes["n2"]
    node.kill()
    node.wait()
    time.sleep(1)
    begun_at = time.monotonic()
    node.start(operator.cluster.members)
    operator.wait_until_back("n2", begun_at, "killed, and started again")


def replaced(operator):
    """A node or its machine died, and its disk is lost: it is replaced."""
    node = operator.nodes["n2"]
    node.kill()
    node.wait()
    shutil.rmtree(node.data_dir)
    operator.type("cluster")
    operator.replace("n2", "killed without its disk, and replaced")


def lagging(operator):
    """A member lags after an absence: it gets a snapshot."""
    node, service = operator.nodes["n2"], operator.services["n1"]
    node.process.terminate()
    node.wait()
    write_much(service)
    logged, begun_at = node.log.stat().st_size, time.monotonic()
    node.start(None)
    operator.until_logged("n2", "installed snapshot", logged)
    operator.wait_until_back("n2", begun_at, f"absent while {MISSED * MISSED_BYTES >> 20} MiB were written")
    delete_much(service)


def write_much(service):
    """Writes more than the logs keep."""
    for number in range(MISSED):
        bucket, key = COUNTED[number % len(COUNTED)], f"missed-{number % 40}".encode()
        value = random.Random(number).randbytes(MISSED_BYTES)
        until_answered(lambda: service.put(bucket, key, value, 20), WITHIN_S, "a put")


def delete_much(service):
    for number in range(40):
        for bucket in COUNTED:
            key = f"missed-{number}".encode()
            until_answered(lambda: service.delete(bucket, key), WITHIN_S, "a delete")


def rolled_back(operator):
    """A disk was rolled back: the node detects it, and fetches the missing data."""
    node = operator.nodes["n2"]
    node.process.terminate()
    node.wait()
    copy = operator.directory / "copy"
    shutil.copytree(node.data_dir, copy)
    node.start(None)
    operator.wait_until_back("n2", time.monotonic(), "copied, and started again")
    time.sleep(1)
    node.kill()
    node.wait()
    shutil.rmtree(node.data_dir)
    copy.rename(node.data_dir)
    logged, begun_at = node.log.stat().st_size, time.monotonic()
    node.start(None)
    operator.until_logged("n2", "acknowledged log entries are missing", logged)
    operator.wait_until_back("n2", begun_at, "started with an old copy of its disk")


def damaged(operator):
    """A file is damaged: the node repairs itself."""
    node = operator.nodes["n2"]
    node.kill()
    node.wait()
    note(f"on the disk of n2, {damage(node.data_dir, 'a log segment', random.Random(1))}")
    logged, begun_at = node.log.stat().st_size, time.monotonic()
    node.start(None)
    operator.until_logged("n2", "the node has damaged files", logged)
    operator.wait_until_back("n2", begun_at, "started with a damaged file")


def damaged_stores(operator):
    """The stores of two members are damaged at the same time: both remain members."""
    write_much(operator.services["n1"])
    names = ("n2", "n3")
    ids = {name: until_member(operator.services[name], name, 3, WITHIN_S) for name in names}
    for name in names:
        operator.nodes[name].kill()
    for name in names:
        operator.nodes[name].wait()
        note(f"on the disk of {name}, {damage_tables(operator.nodes[name].data_dir)} tables are damaged")
    logged = {name: operator.nodes[name].log.stat().st_size for name in names}
    begun_at = time.monotonic()
    for name in names:
        operator.nodes[name].start(None)
    for name in names:
        read_all(operator.services[name])
    for name in names:
        operator.until_logged(name, "the store is damaged: the node fills a new one", logged[name])
    for name in names:
        operator.wait_until_back(name, begun_at, "started with a damaged store, at the same time as another node")
        check(until_member(operator.services[name], name, 3, WITHIN_S) == ids[name],
              f"{name} is the same member as before")
    delete_much(operator.services["n1"])


def damage_tables(data_dir):
    tables = list((data_dir / "store").glob("keyspaces/*/tables/*"))
    for table in tables:
        size = table.stat().st_size
        with table.open("r+b") as file:
            for at in range(size // 4, size // 2, 4096):
                file.seek(at)
                file.write(b"\x55" * 64)
    return len(tables)


def read_all(service):
    """Reads all buckets, so that the node detects the damage."""
    for bucket in COUNTED:
        with contextlib.suppress(grpc.RpcError):
            service.entries(bucket)


def full_bucket(operator):
    """A bucket reaches its maximum size: puts are refused until keys are deleted."""
    operator.type("create", "small", "--max-bytes", "64KiB")
    service, value = operator.services["n2"], bytes(8 << 10)
    refusal = until_refused(lambda number: service.put("small", f"key-{number}".encode(), value, 5), 100)
    check("small" in refusal.details() and error_code(refusal) == "quota_exceeded",
          f"a full bucket refuses puts: {refusal.details()}")
    operator.type("ls")
    check(service.get("small", b"key-0") == value, "reads continue")
    service.delete("small", b"key-0")
    until_answered(lambda: service.put("small", b"key-0", b"", 5), WITHIN_S, "a put after a delete")
    check(True, "puts continue after a delete")


def overloaded(operator):
    """A request exceeds a setting: the running node reloads its configuration."""
    node, settings = operator.nodes["n2"], operator.directory / "n2.toml"
    settings.write_text('max-request-size = "64KiB"\n')
    node.process.terminate()
    node.wait()
    node.start(None, "--config", str(settings))
    operator.wait_until_back("n2", time.monotonic(), "restarted with a lower limit")
    service, value = operator.services["n2"], bytes(256 << 10)
    refusal = until_refused(lambda _: service.put(COUNTED[0], b"large", value, 5), 1)
    note(f"{error_code(refusal)}: {refusal.details()}")
    check("--max-request-size" in refusal.details(), f"the error names the setting: {refusal.details()}")
    operator.type("node", server="n2")
    settings.write_text('max-request-size = "4MiB"\n')
    operator.type("config", "reload", server="n2")
    until_answered(lambda: service.put(COUNTED[0], b"large", value, 5), WITHIN_S, "a large put")
    service.delete(COUNTED[0], b"large")
    check(True, "after `drey config reload`, the same request succeeds")


def refused_connections(operator):
    """Connections are refused: a further client gets an error that names the setting."""
    operator.restart("n2", "--max-connections", "20")
    address = operator.nodes["n2"].address
    with contextlib.ExitStack() as clients:
        for _ in range(40):
            client = clients.enter_context(socket.create_connection(address.split(":"), timeout=WITHIN_S))
            with contextlib.suppress(OSError):
                client.sendall(HELLO)
        command = [PROGRAM, "get", "key", "--server", address]
        refusal = subprocess.run(command, capture_output=True, text=True, timeout=WITHIN_S)
    check(refusal.returncode == UNREACHABLE and "--max-connections" in refusal.stderr,
          f"one more client is refused: {refusal.stderr.strip().splitlines()[1:2]}")
    operator.restart("n2", "--max-connections", "10000")


def without_io_uring(operator):
    """io_uring is not available: the node uses epoll."""
    operator.restart("n2", "--runtime", "epoll")
    shown = operator.type("node", server="n2")
    check("epoll" in shown, "`drey node` shows that the node uses epoll")
    operator.restart("n2", "--runtime", "auto")


def missing_log_lines(operator):
    """Log lines are missing: the running node applies another log level."""
    settings, line = operator.directory / "n2.toml", "lost the connection to a peer"
    settings.write_text('log-level = "error"\n')
    operator.restart("n2", "--config", str(settings))
    log = operator.nodes["n2"].log
    logged = log.stat().st_size
    operator.restart("n3")
    check(line not in log.read_text(errors="replace")[logged:], "n2 does not log that a peer stops")
    settings.write_text('log-level = "info"\n')
    operator.type("config", "reload", server="n2")
    operator.restart("n3")
    operator.until_logged("n2", line, logged)


def differing_replicas(operator):
    """Replicas differ: the replica that lacks a key gets the majority's data."""
    node, service = operator.nodes["n2"], operator.services["n1"]
    node.process.terminate()
    node.wait()
    # The file of this engine is simple enough to change, together with its checksums.
    node.options += ["--engine", "btree"]
    operator.replace("n2", "replaced by a node with the engine btree")
    for number in range(20):
        until_answered(lambda: service.put(COUNTED[0], b"same-%02d" % number, b"value", 5), WITHIN_S, "a put")
    for name in ("n1", "n3"):
        operator.restart(name, "--scrub-interval", "3s")
    node.process.terminate()
    node.wait()
    removed = remove_key(node.data_dir / "store" / "btree.redb", b"same-07")
    check(removed > 0, "a key is missing from the file of n2")
    logged, begun_at = node.log.stat().st_size, time.monotonic()
    node.start(None, "--scrub-interval", "3s")
    operator.until_logged("n2", "copying it again from the leader", logged)
    operator.wait_until_back("n2", begun_at, "started without a key")
    command = [PROGRAM, "get", COUNTED[0], "same-07", "--local", "--server", node.address]
    while subprocess.run(command, capture_output=True, timeout=WITHIN_S).stdout.strip() != b"value":
        if time.monotonic() > begun_at + WITHIN_S:
            raise Failed("n2 does not get the key back")
        time.sleep(0.1)
    check(True, f"n2 has the key again {time.monotonic() - begun_at:.1f} s after its start")


def compacted_scans(operator):
    """A scan ends with `compacted`: `drey scan` resumes it."""
    service, address = operator.services["n1"], operator.nodes["n1"].address
    service.create("large")
    for number in range(LARGE_KEYS):
        until_answered(lambda: service.put("large", b"%04d" % number, bytes(LARGE_BYTES), 5), WITHIN_S, "a put")
    command = [PROGRAM, "scan", "large", "--server", address, "--output", "json"]
    scan = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
    scan.stdout.read(1)
    time.sleep(1.5)
    with contextlib.ExitStack() as clients:
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        for _ in range(VIEWS_MAX // SCANS_PER_CLIENT):
            channel = clients.enter_context(grpc.insecure_channel(address, options=options))
            stub = type(service.kv)(channel)
            for _ in range(SCANS_PER_CLIENT):
                next(stub.Scan(service.messages.ScanRequest(bucket="large")))
        note("other clients use all views")
        resumed, _ = scan.communicate(timeout=WITHIN_S)
    check(scan.returncode == 0 and resumed.count(b"\n") == LARGE_KEYS, f"`drey scan` shows all {LARGE_KEYS} keys")
    operator.type("drop", "large")


def probes(operator):
    """Probes: a node without a majority is alive, but not ready."""
    url = f"http://{operator.nodes['n1'].address}"
    others = [operator.nodes[name] for name in ("n2", "n3")]
    for node in others:
        node.process.terminate()
    for node in others:
        node.wait()
    until_status(f"{url}/readyz", 503)
    until_status(f"{url}/livez", 200)
    for node in others:
        node.start(None)
    until_status(f"{url}/readyz", 200)


def until_status(url, wanted):
    """Waits until a probe returns this HTTP status."""
    deadline = time.monotonic() + WITHIN_S
    while True:
        try:
            status = urllib.request.urlopen(url, timeout=WITHIN_S).status
        except urllib.error.HTTPError as error:
            status = error.code
        if status == wanted:
            return check(True, f"{url.rsplit('/', 1)[1]} returns {status}")
        if time.monotonic() > deadline:
            raise Failed(f"{url} returns {status}, not {wanted}")
        time.sleep(0.05)


def until_refused(call, times_max):
    """Calls with 0, 1, 2 and so on, and returns the first error."""
    for number in range(times_max):
        try:
            call(number)
        except grpc.RpcError as error:
            return error
    raise Failed("nothing was refused")


def failing_disk(operator):
    """A write or a sync fails: the node ends, and is replaced."""
    node, begun_at = operator.nodes["n3"], time.monotonic()
    ballast = operator.directory / "real" / "ballast"
    with ballast.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(1 << 20))
        except OSError:
            note("the disk of n3 is full, and reports it at the next sync")
    while node.process.poll() is None:
        if time.monotonic() > begun_at + WITHIN_S:
            raise Failed("n3 continues although its disk fails")
        time.sleep(0.05)
    check(node.process.returncode == FAILED,
          f"n3 ends {time.monotonic() - begun_at:.1f} s later, with exit code {FAILED}")
    operator.until_logged("n3", "why: ")
    operator.replace("n3", "its disk failed, and it was replaced")


FAILURES = [restarted, replaced, failing_disk, lagging, rolled_back, damaged, damaged_stores, full_bucket,
            overloaded, refused_connections, missing_log_lines, without_io_uring, probes, compacted_scans,
            differing_replicas]


def failing(cleanup, directory):
    """Creates a disk that promises more space than it has. Its syncs fail when the real space runs
    out.
    """
    require_programs()
    real = directory / "real"
    real.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", f"size={REAL_BYTES}", "tmpfs", real]
    mounted = subprocess.run(mount, capture_output=True, text=True)
    if mounted.returncode != 0:
        skip(f"mount does not work here: {mounted.stderr.strip()}")
    cleanup.callback(unmount, real, ["umount"])
    disk = Disk(real / "n3.img", directory / "n3", DISK_BYTES)
    cleanup.callback(disk.unmount)
    disk.mount()


def script(cleanup, directory, arguments):
    stubs = directory / "stubs"
    stubs.mkdir()
    generate_stubs(stubs)
    if arguments.only in (None, failing_disk.__name__):
        failing(cleanup, directory)
    data_dirs = [directory / name / "data" for name in ("n1", "n2", "n3")]
    cluster = Cluster(directory, data_dirs, ["--min-free-disk", "0"])
    cleanup.callback(cluster.kill)
    cluster.start()
    services = {node.name: Service(node.address) for node in cluster.nodes}
    for bucket in COUNTED:
        until_answered(lambda: services["n1"].create(bucket), WITHIN_S, "a bucket is created",
                       cluster.must_run)
    counters = Counters(services, COUNTED, COUNTERS)
    counters.start()
    operator = Operator(cluster, services, directory)
    for failure in FAILURES:
        if arguments.only in (None, failure.__name__):
            print(f"-- {failure.__doc__}", flush=True)
            failure(operator)
            time.sleep(1)
    counters.stop()
    violations = counters.violations()
    for sentence in violations[:20]:
        note(sentence)
    check(not violations, f"all {counters.increments()} increments count once, on every node;"
                     f" {counters.repeats()} were repeated")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--only", choices=[failure.__name__ for failure in FAILURES])
    arguments = parser.parse_args()
    run_scenario(lambda cleanup, directory: script(cleanup, directory, arguments), seconds_max=300)

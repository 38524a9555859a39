"""Imports a busy etcd into three nodes, and then restores the keyspace from a backup."""

import concurrent.futures
import contextlib
import functools
import random
import re
import signal
import subprocess
import threading

from cluster import PROGRAM, Cluster
from etcd_calls import Calls
from etcd_differences import brief, differences, plain
from etcd_peer import start_etcd
from etcd_transcript import Transcript
from harness import Failed, check, run_scenario
from polling import poll
from service import grpc, until_answered

EVERYTHING = {"key": b"\0", "range_end": b"\0"}
# One revision deletes more rows than a client of drey may delete at once.
ROWS, DELETED_ROWS = 18_000, 17_000
LARGE_VALUE = random.Random(0).randbytes(14 * 2**20 // 10)
LONG_TTL_S, SHORT_TTL_S = 3_600, 15
WITHIN_S = 120
WRITE_INTERVAL_S = 0.01


def until(what, condition):
    poll(what, condition, WITHIN_S, 0.05)


def check_equal(expected, actual, what):
    found = next(differences(expected, actual), None)
    check(not found, f"{what}: {brief(found)}" if found else what)


def error_of(calls, name, **fields):
    try:
        calls(name, **fields)
    except grpc.RpcError as error:
        return error.details()
    return None


def revision_of(calls):
    return calls("Range", key=b"any").header.revision


def records_of(calls, revision=0):
    return plain(calls("Range", **EVERYTHING, revision=revision).kvs)


def leases_of(calls):
    leases = (calls("LeaseTimeToLive", ID=lease.ID, keys=True) for lease in calls("LeaseLeases").leases)
    return {lease.ID: {"granted": lease.grantedTTL, "keys": list(lease.keys)} for lease in leases}


def events_of(calls, first, last):
    transcript = Transcript(calls, compacted=0)
    with contextlib.closing(transcript.stream):
        transcript.create(EVERYTHING | {"start_revision": first, "prev_kv": True})
        transcript.settle(last)
    return transcript.take()


def put_leased(calls, prefix, ttl_s):
    """Writes two keys with a new lease, and returns its id."""
    lease = calls("LeaseGrant", TTL=ttl_s).ID
    calls("Txn", success=[{"request_put": {"key": prefix + end, "lease": lease}} for end in (b"/2", b"/1")])
    return lease


def check_expiry(calls, prefix, revision, what):
    until(what, lambda: not calls("Range", key=prefix + b"/", range_end=prefix + b"0").count)
    check(revision_of(calls) == revision + 1, f"{what}, in one revision")


def write_until(stopped, etcd):
    chosen, leases = random.Random(1), []
    while not stopped.wait(WRITE_INTERVAL_S):
        key, other = (b"load/%d" % number for number in chosen.sample(range(100), 2))
        put = {"key": key, "value": chosen.randbytes(100), "lease": chosen.choice([0, *leases])}
        match chosen.randrange(10):
            case 0 if len(leases) > 5:
                etcd("LeaseRevoke", ID=leases.pop(0))
            case 0 | 1 if len(leases) < 10:
                leases.append(put_leased(etcd, key, LONG_TTL_S))
            case 2 | 3:
                etcd("Txn", success=[{"request_put": put}, {"request_delete_range": {"key": other}}])
            case _:
                etcd("Put", **put)


class Import:
    """A process of `drey import`."""

    def __init__(self, scene, name, *options):
        self.etcd, self.log = scene.etcd, scene.directory / f"{name}.log"
        with self.log.open("wb") as log:
            self.process = subprocess.Popen([*scene.command, "import", *options, f"etcd://{self.etcd.address}"],
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        scene.cleanup.callback(self.kill)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def revision(self):
        if self.process.poll() is not None:
            raise Failed(f"{self.log.stem} ended with {self.process.returncode}")
        return max(map(int, re.findall(r"caught up at revision (\d+)", self.log.read_text())), default=0)

    def catch_up(self):
        """Returns a revision that drey has, and that is not older than this call."""
        revision = revision_of(self.etcd)
        until(f"the import reaches revision {revision}", lambda: self.revision() >= revision)
        return self.revision()


class Scene:
    def __init__(self, cleanup, directory):
        self.cleanup, self.directory = cleanup, directory
        self.etcd = Calls(start_etcd(cleanup, directory).address)
        cluster = Cluster(directory, [directory / name for name in ("n1", "n2", "n3")], ["--min-free-disk", "0"])
        cleanup.callback(cluster.kill)
        cluster.start()
        self.nodes = [Calls(node.address) for node in cluster.nodes]
        for calls in self.nodes:
            until_answered(functools.partial(revision_of, calls), WITHIN_S, "the first read", cluster.must_run)
        self.drey = self.nodes[0]
        self.command = [PROGRAM, "--server", ",".join(calls.address for calls in self.nodes), "--timeout", "60s"]

    def fill(self):
        for first in range(0, ROWS, 100):
            puts = [{"key": b"row/%05d" % number, "value": b"%d" % number} for number in range(first, first + 100)]
            self.etcd("Txn", success=[{"request_put": put} for put in puts])
        lease = put_leased(self.etcd, b"old", LONG_TTL_S)
        for number in (0, 1, 2, 3, 0):
            self.etcd("Put", key=b"large/%d" % number, value=LARGE_VALUE, lease=lease)
        self.etcd("LeaseGrant", TTL=LONG_TTL_S, ID=-1)
        self.etcd("Compact", revision=revision_of(self.etcd) - 1)

    @contextlib.contextmanager
    def load(self):
        stopped = threading.Event()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            writer = pool.submit(write_until, stopped, self.etcd)
            try:
                yield
            finally:
                stopped.set()
            writer.result()

    def check_past(self, revision, what):
        check_equal(records_of(self.etcd, revision), records_of(self.drey, revision), f"{what} (revision {revision})")

    def has_begun(self):
        try:
            return self.drey("Range", **EVERYTHING, count_only=True).count
        except grpc.RpcError:
            return True

    def copy(self):
        """Kills one import while it copies and one while it follows."""
        running = Import(self, "first-import")
        until("the copy begins", lambda: running.revision() or self.has_begun())
        running.kill()
        running = Import(self, "second-import")
        self.check_past(running.catch_up(), "an import resumes after an early kill")
        refusal = error_of(self.drey, "Put", key=b"early")
        check(refusal, f"drey refuses writes during the import: {refusal}")
        running.kill()

    def refuse_switch(self):
        running = Import(self, "early-import")
        running.catch_up()
        running.process.terminate()
        status = running.process.wait(WITHIN_S)
        check(status and "still writes" in running.log.read_text(), "a signal does not switch while etcd is written")

    def overtake(self):
        """Compacts revisions that drey lacks. Returns the revision that the next import reaches."""
        self.etcd("DeleteRange", key=b"row/%05d" % (ROWS - 10), range_end=b"row0")
        self.etcd("Compact", revision=self.etcd("Put", key=b"old/1").header.revision)
        running = Import(self, "overtaken-import")
        reached = running.catch_up()
        self.check_past(reached, "an import resumes after a compaction of revisions that it lacks")
        running.kill()
        return reached

    def follow(self):
        self.etcd("DeleteRange", key=b"row/", range_end=b"row/%05d" % DELETED_ROWS)
        # The import cannot ask etcd about this lease any more.
        self.etcd("LeaseRevoke", ID=put_leased(self.etcd, b"revoked", LONG_TTL_S))
        running = Import(self, "switching-import")
        self.check_past(running.catch_up(), f"an import resumes after a delete of {DELETED_ROWS} keys")
        self.etcd("Put", key=b"large/1", value=LARGE_VALUE[::-1])
        self.etcd("DeleteRange", key=b"large/1", range_end=b"large0")
        kept = put_leased(self.etcd, b"kept", 4)
        put_leased(self.etcd, b"expired", 8)
        until("a lease expires in etcd", lambda: (
            self.etcd("LeaseKeepAlive", ID=kept) and not self.etcd("Range", key=b"expired/1").count))
        self.check_past(running.catch_up(), "only etcd decides which leases expire")
        error_of(self.etcd, "LeaseRevoke", ID=kept)
        return running

    def switch(self, running, compacted):
        self.etcd("LeaseGrant", TTL=LONG_TTL_S)
        put_leased(self.etcd, b"last", LONG_TTL_S)
        running.process.send_signal(signal.SIGINT)
        check(running.process.wait(WITHIN_S) == 0, "the switch ends the import")
        last = revision_of(self.etcd)
        for number, calls in enumerate(self.nodes, 1):
            check_equal(*(plain(side("Range", **EVERYTHING)) for side in (self.etcd, calls)), f"n{number} equals etcd")
        check_equal(leases_of(self.etcd), leases_of(self.drey), "the leases and their keys are equal")
        for revision in (compacted, (compacted + last) // 2, last - 1):
            self.check_past(revision, "the past is equal")
        check_equal(*(events_of(side, compacted + 1, last) for side in (self.etcd, self.drey)),
                    f"the events of {last - compacted} revisions are equal")
        check(self.drey("Put", key=b"new").header.revision == last + 1, "the first write takes the next revision")
        again = Import(self, "late-import", "--once").process.wait(WITHIN_S)
        check(again != 0 and revision_of(self.drey) == last + 1, "an import into a keyspace in use is refused")

    def import_once(self):
        oldest = revision_of(self.etcd) - 10
        self.etcd("Compact", revision=oldest)
        put_leased(self.etcd, b"brief", SHORT_TTL_S)
        revision, copy = revision_of(self.etcd), Calls(self.drey.address, "other")
        status = Import(self, "single-import", "--once", "other").process.wait(WITHIN_S)
        check(status == 0, "an import with --once switches by itself")
        check_equal(records_of(self.etcd, revision), records_of(copy, revision), "another bucket has its keys")
        check_equal(records_of(self.etcd, oldest), records_of(copy, oldest), "it has the past from before the import")
        check_expiry(copy, b"brief", revision, "imported keys expire with their lease")

    def refuse_held_lock(self):
        lease = put_leased(self.etcd, b"lock", 5)
        running = Import(self, "locked-import", "locked")
        running.catch_up()
        running.process.terminate()
        until("the import ends", lambda: self.etcd("LeaseKeepAlive", ID=lease) and running.process.poll() is not None)
        check(running.process.returncode == 4 and "renews" in running.log.read_text(), "a renewed lease is a program")
        subprocess.run([*self.command, "import", "--abort", "locked"], stdout=subprocess.DEVNULL, check=True)
        check(not error_of(Calls(self.drey.address, "locked"), "Put", key=b"new"), "--abort ends the import")

    def restore(self):
        archive, restored = self.directory / "backup.drey", Calls(self.drey.address, "restored")
        put_leased(self.drey, b"brief", 2 * SHORT_TTL_S)
        records, leases, saved = records_of(self.drey), leases_of(self.drey), revision_of(self.drey)
        for words in (["save", archive, "etcd"], ["restore", archive, "etcd=restored"]):
            subprocess.run([*self.command, "backup", *words], stdout=subprocess.DEVNULL, check=True, timeout=WITHIN_S)
        revision = revision_of(restored)
        check(revision >= saved, "a restore does not take the revision back")
        # A restore writes each key anew, with a higher revision.
        contents = [{record["key"]: [record.get("value"), record.get("lease")] for record in side}
                    for side in (records, records_of(restored))]
        check_equal(*contents, "a backup restores the keys with their values and leases")
        check(restored("Range", key=b"large/0").kvs[0].value == LARGE_VALUE, "it restores a value of 1.4 MiB")
        check_equal(leases, leases_of(restored), "it restores the leases")
        check_expiry(restored, b"brief", revision, "restored keys expire with their lease")


def script(cleanup, directory):
    scene = Scene(cleanup, directory)
    scene.fill()
    with scene.load():
        scene.copy()
        scene.refuse_switch()
        compacted = scene.overtake()
        scene.etcd("Compact", revision=compacted)
        running = scene.follow()
    scene.switch(running, compacted)
    scene.import_once()
    scene.refuse_held_lock()
    scene.restore()


if __name__ == "__main__":
    run_scenario(script, seconds_max=900)

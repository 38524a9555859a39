"""Follows a Valkey until the switch: with BullMQ behind Sentinel, as a cluster, and through failures.

The arguments select parts. The part `size` only runs when it is named, and needs an optimized program.
"""

import contextlib
import os
import random
import signal
import subprocess
import sys
import threading
import time

from harness import Failed, check, note, run_scenario
from job_applications import Application
from moves import Drey, Following, Redis, content, differing, until

NO_DELAY = ("--save", "", "--repl-diskless-sync-delay", 0)
PAUSE_MAX_S = 5
JOBS_PER_S = 200


@contextlib.contextmanager
def repeating(action, pause_s):
    def repeat():
        while not stopped.wait(pause_s):
            with contextlib.suppress(OSError):
                action()

    stopped, thread = threading.Event(), threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


def writing(source, seed):
    """Sends commands of all types, of which most must not be repeated or left out."""
    chosen = random.Random(seed)

    def write():
        key, number = chosen.randrange(20), chosen.randrange(1_000)
        source.ask_all(
            [
                ("INCR", f"counter {key}"),
                ("RPUSH", f"list {key}", number),
                ("LPOP", f"list {number % 25}"),
                ("SADD", f"set {key}", number, -number),
                ("SPOP", f"set {key}"),
                ("ZINCRBY", f"zset {key}", 0.1, number % 9),
                ("SET", f"short {key}", number, "EX", 1_000),
                ("HINCRBYFLOAT", f"hash {key}", number % 5, 0.5),
                ("XGROUP", "CREATE", f"stream {key}", "g", 0, "MKSTREAM"),
                ("XADD", f"stream {key}", "MAXLEN", "~", 20, "*", "n", 1),
                ("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", f"stream {key}", ">"),
                (
                    "EVAL",
                    "redis.call('APPEND', KEYS[1], 'x') redis.call('DEL', KEYS[2])",
                    2,
                    f"text {key}",
                    f"set {number}",
                ),
            ],
            database=chosen.choice([0, 0, 2]),
        )

    return repeating(write, 0.005)


def check_equal(source, drey, what):
    found = [key for database in (0, 2) for key in differing(content(source, database), content(drey, database))]
    check(not found, f"{what} {found or ''}")


class Jobs:
    """A producer and a worker of BullMQ."""

    def __init__(self, application, address, first):
        self.application, self.address, self.next = application, address, first
        self.producer, self.worker = application.start("produce", address), application.start("work", address)

    def send(self):
        self.producer.stdin.write(b"%d\n" % self.next)
        self.next += 1

    def run_for(self, seconds):
        with repeating(self.send, 1 / JOBS_PER_S):
            time.sleep(seconds)

    def stop(self):
        """The worker ends first, so that jobs wait."""
        self.worker.send_signal(signal.SIGTERM)
        for _ in range(100):
            self.send()
        self.producer.stdin.close()
        if [self.producer.wait(30), self.worker.wait(30)] != [0, 0]:
            raise Failed("BullMQ does not stop cleanly")


def bullmq(cleanup, directory):
    primary, drey = Redis(cleanup, directory, *NO_DELAY).start(), Drey(cleanup, directory)
    replica = Redis(cleanup, directory, *NO_DELAY, "--replicaof", "127.0.0.1", primary.port).start()
    settings = directory / "sentinel.conf"
    settings.write_text(f"sentinel monitor mymaster 127.0.0.1 {primary.port} 1\n")
    sentinel = Redis(cleanup, directory, settings, "--sentinel").start()
    application = Application(cleanup, directory, "bullmq")
    os.environ["SENTINELS"] = sentinel.address
    jobs = Jobs(application, "sentinel", 0)
    del os.environ["SENTINELS"]
    jobs.run_for(2)
    with repeating(jobs.send, 1 / JOBS_PER_S):
        following = Following(cleanup, drey, f"redis+sentinel://127.0.0.1:1,{sentinel.address}/mymaster")
        following.catch_up()
        time.sleep(3)
    paused = time.monotonic()
    jobs.stop()
    check(following.switch() == 0, f"the import switches: {following.said().splitlines()[-1]}")
    runs = len(application.runs())
    jobs = Jobs(application, drey.address, jobs.next)
    until("jobs run on drey", lambda: len(application.runs()) > runs)
    pause_s = time.monotonic() - paused
    check(pause_s < PAUSE_MAX_S, f"jobs pause for {pause_s:.1f} s")
    jobs.run_for(3)
    jobs.stop()
    back = Redis(cleanup, directory)
    drey.must("export", back.file)
    jobs = Jobs(application, back.start().address, jobs.next)
    jobs.run_for(1)
    until("all jobs run", lambda: len(set(application.runs())) >= jobs.next)
    runs = sorted(application.runs())
    check(
        runs == sorted(f"{job}.0" for job in range(jobs.next)), f"back in Valkey, {len(runs)} jobs have run once each"
    )

    drey = Drey(cleanup, directory)
    primary.ask("PERSIST", "bull:jobs:stalled-check")
    following = Following(cleanup, drey, f"redis://{sentinel.address}")
    following.catch_up()
    until("Sentinel fails over", lambda: sentinel.ask("SENTINEL", "FAILOVER", "mymaster") == b"OK")
    until("the replica is promoted", lambda: replica.ask("SET", "after", "failover") == b"OK")
    following.catch_up(times=2)
    check(following.switch() == 0, "the import follows a failover")
    check_equal(replica, drey, "and has the keys of the new primary")


def cluster(cleanup, directory):
    shards = [Redis(cleanup, directory, *NO_DELAY, "--cluster-enabled", "yes").start() for _ in range(3)]
    creation = ["valkey-cli", "--cluster", "create", *(shard.address for shard in shards), "--cluster-yes"]
    subprocess.run(creation, check=True, capture_output=True)
    until("the cluster is up", lambda: all(b"cluster_state:ok" in shard.ask("CLUSTER", "INFO") for shard in shards))

    def write():
        # Each shard takes its own keys, and refuses the others.
        for shard in shards:
            shard.ask_all([("RPUSH", f"list {number}", time.monotonic()) for number in range(100)])

    def whole():
        return {key: value for shard in shards for key, value in content(shard).items()}

    write()
    scanned, drey = Drey(cleanup, directory), Drey(cleanup, directory)
    scanned.must("import", f"redis://{shards[0].address}")
    check(len(whole()) == 100 and content(scanned) == whole(), "a scan takes all shards")
    for shard in shards:
        shard.ask("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read", "+cluster|slots")
    check(scanned.must("compare", f"redis://reader:pw@{shards[0].address}")["keys"] == 100, "also without INFO")
    with repeating(write, 0.05):
        following = Following(cleanup, drey, f"redis://{shards[1].address}")
        following.catch_up()
        ids = [shard.ask("CLUSTER", "MYID").decode() for shard in shards]
        subprocess.run(
            [
                "valkey-cli",
                "--cluster",
                "reshard",
                shards[0].address,
                "--cluster-from",
                ids[0],
                "--cluster-to",
                ids[1],
                "--cluster-slots",
                "1000",
                "--cluster-yes",
            ],
            check=True,
            capture_output=True,
        )
    check(following.switch() == 0 and content(drey) == whole(), "--follow takes all shards, while slots move")


def guards(cleanup, directory):
    source, drey = Redis(cleanup, directory, *NO_DELAY).start(), Drey(cleanup, directory)
    url = f"redis://{source.address}"

    def refused(words, what):
        done = drey.run("import", "--follow", "--once", url)
        check(done.returncode == 5 and words in done.stderr, what)

    with writing(source, 1):
        following = Following(cleanup, drey, url)
        following.catch_up()
        check(following.switch() == 4 and "still writes" in following.said(), "a written source is not switched")
        following = Following(cleanup, drey, url)
        following.catch_up()
        time.sleep(2)
    check(following.switch() == 0 and '"copied_again":0' in following.said(), "the same command goes on")
    check_equal(source, drey, "all commands were repeated once")
    refused("is in use", "after the switch, the same command replaces nothing")

    drey = Drey(cleanup, directory)
    following = Following(cleanup, drey, url)
    following.catch_up()
    source.ask("FLUSHDB", database=2)
    following.catch_up(times=2)
    source.ask_all(
        [("MOVE", "list 1", 2), ("HSETEX", "new", "EX", 900, "FIELDS", 1, "a", "b"), ("PFADD", "visitors", 1)]
    )
    check(following.switch() == 0, "commands that drey cannot repeat are mended")
    check_equal(source, drey, "and a flush is followed")

    drey = Drey(cleanup, directory)
    source.ask("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read", "+select", "+info")
    following = Following(cleanup, drey, f"redis://reader:pw@{source.address}")
    with writing(source, 2):
        following.catch_up()
        time.sleep(0.5)
    check(following.switch() == 0 and "forbids replication" in following.said(), "without replication, it scans")
    check_equal(source, drey, "and copies the changes at the switch")


def lost_sources(cleanup, directory):
    def follow(*options):
        source, drey = Redis(cleanup, directory, *NO_DELAY, *options).start(), Drey(cleanup, directory)
        source.ask_all([("SET", number, 1) for number in range(50)])
        following = Following(cleanup, drey, f"redis://{source.address}")
        following.catch_up()
        return source, drey, following

    for options in ((), ("--rename-command", "PSYNC", "")):
        source, drey, following = follow(*options)
        source.kill()
        source.start().ask("SET", "heartbeat", 1)
        code = following.switch() if options else following.process.wait(60)
        check(code == 5 and "without its data" in following.said(), "a source that has lost its keys is refused")
        check(drey.run("import", "--once", f"redis://{source.address}").returncode == 5, "also by the next import")
        drey.must("import", "--finish", f"redis://{source.address}")
        check(drey.ask("DBSIZE") == b"50", "--finish keeps the copy")

    source, drey, following = follow()
    until("the source has saved", lambda: source.ask("SAVE") == b"OK")
    source.kill()
    check(drey.ask("SET", "of a program", 1).startswith(b"READONLY"), "no program can use the bucket meanwhile")
    source.start()
    following.catch_up(times=2)
    check(following.switch() == 0 and drey.ask("DBSIZE") == b"50", "a source that returns with its keys is followed")


def failures(cleanup, directory):
    options = ("--appendonly", "yes", "--enable-debug-command", "yes", "--repl-diskless-sync", "no")
    source, drey = Redis(cleanup, directory, *NO_DELAY, *options).start(), Drey(cleanup, directory)
    source.ask_all([("RPUSH", f"filler {number}", *range(300)) for number in range(200)])
    url, chosen = f"redis://{source.address}", random.Random(3)
    with writing(source, 3):
        for _ in range(12):
            following = Following(cleanup, drey, url)
            time.sleep(chosen.uniform(0, 1.5))
            if chosen.random() < 0.4:
                source.kill()
                source.start()
                time.sleep(chosen.uniform(0, 2))
            code = following.process.poll()
            check(code is None or (code == 4 and "Redis at" in following.said()), "it runs, or has named the cause")
            following.kill()
    drey.must("import", "--follow", "--once", url)
    check_equal(source, drey, "after kills of both sides, the copy is equal")


def size(cleanup, directory):
    def measure(drey, *words):
        """Returns the seconds and the peak memory in MiB."""
        began = time.monotonic()
        with subprocess.Popen(drey.command(*words), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            _, status, usage = os.wait4(process.pid, 0)
        check(status == 0, f"{words[0]} succeeds")
        return time.monotonic() - began, usage.ru_maxrss / 1024

    peaks = {}
    for keys, value_bytes in ((1_000_000, 16), (100_000, 1_000), (1_000_000, 1_000)):
        with contextlib.ExitStack() as own:
            source = Redis(own, directory, *NO_DELAY, "--enable-debug-command", "yes", "--rdbcompression", "no").start()
            source.ask("DEBUG", "POPULATE", keys, "key", value_bytes)
            url, drey = f"redis://{source.address}", Drey(own, directory)
            source.ask("SAVE")
            runs = {
                "file": ("import", source.file),
                "compare": ("compare", url),
                "export": ("export", directory / "out.rdb"),
            }
            results = {name: measure(drey, *words) for name, words in runs.items()}
            results["follow"] = measure(Drey(own, directory), "import", "--follow", "--once", url)
            if value_bytes < 100:
                results["scan"] = measure(Drey(own, directory), "import", url)
            for name, (seconds, peak) in results.items():
                note(f"{keys} keys of {value_bytes} B, {name}: {keys / seconds:,.0f} keys/s, {peak:.0f} MiB")
                peaks.setdefault(name, []).append(peak)
    check(
        all(found[-1] < 1.5 * found[-2] for found in peaks.values() if len(found) > 1),
        "memory is level from 100 MB to 1 GB",
    )


def script(_cleanup, directory):
    parts = {part.__name__: part for part in (bullmq, cluster, guards, lost_sources, failures, size)}
    for name in sys.argv[1:] or list(parts)[:-1]:
        with contextlib.ExitStack() as cleanup:
            parts[name](cleanup, directory)


if __name__ == "__main__":
    run_scenario(script, seconds_max=1_200)

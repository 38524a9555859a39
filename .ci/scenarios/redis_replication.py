"""Tests `drey import --follow` as a replica of Valkey: resynchronization, the importing state, and seeded faults.

The arguments select parts; `faults=SEED` runs one seed. The part `million` only runs when it is named, and needs an
optimized program.
"""

import contextlib
import json
import random
import re
import signal
import sys
import time
from pathlib import Path

from cluster import PROGRAM, Cluster
from delaying_proxy import DelayingProxy
from harness import check, note, run_scenario
from moves import Drey, Following, Redis, content, differing, until
from redis_move import NO_DELAY, check_equal, repeating, writing

SEEDS = 3
FAULTS_PER_SEED = 10
PAUSE_MAX_S = 5


def info(store, name):
    lines = store.ask("INFO").decode().splitlines()
    return next((line.partition(":")[2] for line in lines if line.startswith(f"{name}:")), "")


def with_replica(cleanup, directory, *options):
    primary = Redis(cleanup, directory, *NO_DELAY, *options).start()
    replica = Redis(cleanup, directory, *NO_DELAY, *options, "--replicaof", "127.0.0.1", primary.port).start()
    until("the replica has its link", lambda: info(replica, "master_link_status") == "up")
    return primary, replica


def follow(cleanup, drey, source):
    following = Following(cleanup, drey, f"redis://{source.address}")
    following.catch_up()
    return following


def resumption(cleanup, directory):
    primary, replica = with_replica(cleanup, directory)
    drey = Drey(cleanup, directory)
    with writing(primary, 1):
        following = follow(cleanup, drey, primary)
        check(primary.ask_all([("SET", "k", 1), ("WAIT", 2, 1_500)])[1] == b"1", "WAIT does not count the import")
        primary.ask("CLIENT", "KILL", "TYPE", "replica")
        following.catch_up(times=2)
        following.kill()
        following = follow(cleanup, drey, primary)
        drey.node.kill()
        drey.node.wait()
        drey.node.start("")
        primary.ask("SET", "after", "restart")
        until("the import goes on", lambda: drey.ask("GET", "after") == b"restart")
        primary.ask("FAILOVER")
        until("the replica takes over", lambda: info(replica, "role") == "master")
    with writing(replica, 2):
        following.kill()
        following = follow(cleanup, drey, replica)
    began = time.monotonic()
    check((info(primary, "sync_full"), info(replica, "sync_full")) == ("2", "0"), "the first copy is the only one")
    primary.kill()
    with contextlib.suppress(OSError):
        replica.ask("SHUTDOWN", "SAVE")
    replica.process.wait(30)
    check(time.monotonic() - began < 5, "a graceful shutdown does not wait for the import")
    place = replica.command.index("--replicaof")
    del replica.command[place : place + 3]
    replica.start()
    following.catch_up(times=2)
    check(following.switch() == 0 and '"copied_again":0' in following.said(), "no command was lost or repeated")
    check(info(replica, "sync_full") == "0", "a restarted source continues, too")
    check_equal(replica, drey, "the copy is equal")


def importing_state(cleanup, directory):
    source = Redis(cleanup, directory, *NO_DELAY).start()
    drey = Drey(cleanup, directory)
    source.ask_all([("SET", number, 1) for number in range(3_000)])
    following = follow(cleanup, drey, source)
    source.ask_all([("SET", "session", 1, "PX", 1_500), ("HSETEX", "user", "PX", 1_500, "FIELDS", 1, "token", 1)])
    until("the keys arrive", lambda: drey.ask("EXISTS", "user") == b"1")
    following.process.send_signal(signal.SIGSTOP)
    for ttl_ms in (1_600, 900_000):
        source.ask_all([("PEXPIRE", "session", ttl_ms), ("HPEXPIRE", "user", ttl_ms, "FIELDS", 1, "token")])
    writes = [("SET", "k", 1), ("LPOP", "none"), ("FLUSHALL",), ("EVAL", "return redis.call('incr', 'k')", 0)]
    replies = [*drey.ask_all(writes), drey.ask_all([("MULTI",), ("RPUSH", "k", 1), ("EXEC",)])[2]]
    check(all(reply.startswith(b"READONLY") for reply in replies), "other writers are refused")
    until("the import counts as abandoned", lambda: drey.must("ls")["importing"]["is_abandoned"])
    until("a finding shows it", lambda: "abandoned_import" in drey.run("cluster").stdout)
    following.process.send_signal(signal.SIGCONT)
    until("the renewals arrive", lambda: int(drey.ask("HPTTL", "user", "FIELDS", 1, "token")[0]) > 10_000)
    check(int(drey.ask("PTTL", "session")) > 10_000, "only the source expires keys and fields")

    source.ask_all([("CONFIG", "SET", "rdb-key-save-delay", 5_000), ("SWAPDB", 0, 6)])
    until("a new copy is staged", lambda: "staged_for" in drey.run("ls").stdout)
    following.kill()
    # With its default settings, Valkey delays the copy.
    other = Redis(cleanup, directory).start()
    check(drey.run("import", "--once", f"redis://{other.address}").returncode == 5, "another source is refused")
    ended = map(json.loads, drey.run("import", "--abort", "default").stdout.splitlines())
    copies = {line["bucket"]: line["has_copy"] for line in ended}
    check(copies == {"default": True, "db6": False}, "one command ends the import")
    check(len(drey.ask("KEYS", "*")) == 3_002, "the complete copy has outlasted an unfinished one")
    check(drey.ask("SET", "k", 1) == b"OK" and "import" not in drey.run("ls").stdout, "the bucket takes writes")

    drey = Drey(cleanup, directory)
    following = follow(cleanup, drey, other)
    other.ask_all([("RPUSH", "jobs", 1), ("MOVE", "jobs", 2)])
    other.ask_all([("SET", "k", 1), ("COPY", "k", "l", "DB", 2), ("FLUSHDB",)])
    following.catch_up(times=2)
    check_equal(other, drey, "commands between databases, and flushes, are repeated")
    check(info(other, "sync_full") == "1", "without a new copy")
    drey.run("import", "--abort", "default").check_returncode()
    check(following.switch() == 5, "an aborted import does not say that it has switched")


def replica_as_source(cleanup: contextlib.ExitStack, directory: Path) -> None:
    """A replica names its selected database in its copy, and sends no SELECT until its primary does."""
    primary, replica = with_replica(cleanup, directory)
    drey = Drey(cleanup, directory)
    primary.ask("SET", "k", "zero")
    primary.ask_all([("SET", "k", "one"), ("WAIT", 1, 0)], database=1)
    following = follow(cleanup, drey, replica)
    primary.ask("SET", "k", "new", database=1)

    def values() -> list[bytes]:
        return [drey.ask("GET", "k", database=database) for database in (0, 1)]

    until("the write arrives", lambda: b"new" in values())
    check(values() == [b"zero", b"new"], "the first write through a replica arrives in its database")
    following.kill()

    primary.kill()
    until("the replica notices the loss", lambda: info(replica, "master_link_status") == "down")
    done = Drey(cleanup, directory).run("import", f"redis://{replica.address}")
    check(done.returncode == 5 and "without a link" in done.stderr, "a replica without its primary is refused")


def advised_rights(cleanup: contextlib.ExitStack, directory: Path) -> None:
    source = Redis(cleanup, directory, *NO_DELAY).start()
    drey = Drey(cleanup, directory)
    source.ask("SET", "k", "three", database=3)
    source.ask("ACL", "SETUSER", "copier", "on", ">pw")
    url = f"redis://copier:pw@{source.address}/3"
    (rights,) = re.findall(r"~\*.*", drey.run("import", url).stderr)
    source.ask("ACL", "SETUSER", "copier", *rights.split())
    drey.must("import", url)
    check(drey.ask("GET", "k", database=3) == b"three", f"the advised rights suffice for any database: {rights}")


def switch(cleanup: contextlib.ExitStack, directory: Path) -> None:
    """The programs stand still during the switch, but fields go on to expire."""
    hashes = 5_000
    source = Redis(cleanup, directory, *NO_DELAY).start()
    drey = Drey(cleanup, directory)
    # One field expires every 30 ms, for ten minutes.
    fill = """for field = 1, 4 * ARGV[1] do
        local key = 'user:' .. field % ARGV[1]
        redis.call('HSETEX', key, 'PX', 30 * field, 'FIELDS', 1, field, 'token')
    end"""
    source.ask("EVAL", fill, 0, hashes)
    following = follow(cleanup, drey, source)
    reads_before = int(info(source, "total_reads_processed"))
    check(following.switch() == 0, f"the import switches while fields expire: {following.said()[-120:]!r}")
    reads = int(info(source, "total_reads_processed")) - reads_before
    check(reads < hashes / 5, f"the switch takes {reads} round trips for {hashes} hashes")


class ThreeNodes(Drey):
    def __init__(self, cleanup, directory):
        self.cluster = Cluster(directory, [directory / f"n{number}" for number in range(3)])
        cleanup.callback(self.cluster.kill)
        self.cluster.start()
        self.node = self.cluster.nodes[0]
        self.address = self.node.address
        until("drey serves", lambda: self.ask("EXISTS", "any") == b"0")

    def command(self, *words):
        return [PROGRAM, "--server", ",".join(node.address for node in self.cluster.nodes), *map(str, words)]


def renewing(source, chosen):
    """A key or a field that expired only in drey would count from 0 again. Some end up without an expiry."""

    def write():
        key = chosen.randrange(60)
        ttl_ms = chosen.randrange(50, 1_500)
        commands = [("INCR", f"session {key}"), ("PEXPIRE", f"session {key}", ttl_ms)]
        commands += [("HINCRBY", "tokens", key, 1), ("HPEXPIRE", "tokens", ttl_ms, "FIELDS", 1, key)]
        if chosen.random() < 0.02:
            kept = f"kept {chosen.random()}"
            commands += [("COPY", f"session {key}", kept), ("PERSIST", kept)]
        source.ask_all(commands)

    return repeating(write, 0.005)


def field_times(store):
    return [int(store.ask("HPTTL", "tokens", "FIELDS", 1, key)[0]) // 100_000 for key in range(60)]


def faults(cleanup, directory, seed):
    chosen = random.Random(seed)
    servers = with_replica(cleanup, directory, "--repl-backlog-size", chosen.choice(["16kb", "10mb", "10mb"]))
    drey = ThreeNodes(cleanup, directory)
    url = f"redis://{servers[0].address}"

    def primary():
        return until("the source has a primary", lambda: [it for it in servers if it.ask("SET", "k", 1) == b"OK"])[0]

    following = Following(cleanup, drey, url)
    with contextlib.ExitStack() as load:
        for server in servers:
            load.enter_context(writing(server, seed))
            load.enter_context(renewing(server, random.Random(seed)))
        for _ in range(FAULTS_PER_SEED):
            time.sleep(chosen.uniform(0, 2))
            fault = chosen.choice(["import", "node", "nodes", "failover", "link"])
            if following.process.poll() is not None:
                check(following.process.returncode in (4, 5), f"it has failed with {following.said()[-200:]!r}")
                fault = "import"
            if fault == "import":
                following.kill()
                following = Following(cleanup, drey, url)
            elif fault == "link":
                servers[0].ask("CLIENT", "KILL", "TYPE", "replica")
            elif fault == "failover":
                former = primary()
                former.ask("FAILOVER")
                until("the failover ends", lambda former=former: info(former, "master_failover_state") == "no-failover")
            else:
                for node in drey.cluster.nodes if fault == "nodes" else [chosen.choice(drey.cluster.nodes)]:
                    node.kill()
                    node.wait()
                    node.start("")
            primary()
    source = primary()
    for key in range(0, 60, 2):
        source.ask_all([("PEXPIRE", f"session {key}", 990_000), ("HPEXPIRE", "tokens", 990_000, "FIELDS", 1, key)])
    until("the import goes on or ends", lambda: following.process.poll() is not None or "caught up" in following.said())
    if following.process.poll() is not None:
        following = follow(cleanup, drey, servers[0])
    check(following.switch() == 0, f"seed {seed}: it switches: {following.said().splitlines()[-1][:120]}")
    until("the last keys expire", lambda: not differing(content(source), content(drey)))
    check_equal(source, drey, f"seed {seed}: both sides are equal")
    check(field_times(source) == field_times(drey), f"seed {seed}: and so are the times of fields")


def move_hashes(cleanup, directory, count):
    """Returns the pause in seconds, and the peak memory of the import in MiB."""
    source = Redis(cleanup, directory, *NO_DELAY).start()
    drey = Drey(cleanup, directory)
    fill = "for i = ARGV[1] + 0, ARGV[1] + 9999 do redis.call('hset', 'job:' .. i, 'data', i, 'state', 'waiting') end"
    for first in range(0, count, 10_000):
        source.ask("EVAL", fill, 0, first)
    proxy = DelayingProxy(source.address)
    proxy.delay_s = 0.001
    chosen = random.Random(1)
    began = time.monotonic()

    def write():
        source.ask_all([("HINCRBY", f"job:{chosen.randrange(count)}", "attempts", 1) for _ in range(20)])

    with repeating(write, 0.01):
        following = Following(cleanup, drey, f"redis://{proxy.address}")
        while following.process.poll() is None and "caught up" not in following.said():
            time.sleep(0.1)
        caught_up_s = time.monotonic() - began
        time.sleep(10)
        status = Path(f"/proc/{following.process.pid}/status").read_text()
    paused = time.monotonic()
    check(following.switch() == 0, f"{count} hashes are switched")
    pause_s = time.monotonic() - paused
    peak_mib = int(status.partition("VmHWM:")[2].split()[0]) / 1024
    calls = int(source.ask("INFO", "commandstats").partition(b"hincrby:calls=")[2].partition(b",")[0])
    note(f"{calls / (paused - began):.0f} writes/s, caught up after {caught_up_s:.0f} s")
    note(f"paused {pause_s:.1f} s, {peak_mib:.0f} MiB")
    sample = [("HMGET", f"job:{number}", "data", "attempts") for number in range(0, count, count // 10_000)]
    equal_keys = json.loads(following.said().splitlines()[-1])["equal_keys"]
    check(equal_keys == count and source.ask_all(sample) == drey.ask_all(sample), "and they are equal")
    return pause_s, peak_mib


def million(_cleanup, directory):
    results = []
    for count in (10_000, 300_000, 1_000_000):
        with contextlib.ExitStack() as cleanup:
            results.append(move_hashes(cleanup, directory, count))
    (small_s, _), (_, medium_mib), (large_s, large_mib) = results
    check(large_s < min(2 * small_s, PAUSE_MAX_S), "the pause does not grow with the data")
    check(large_mib < 1.5 * medium_mib, "the memory stays level")


def script(_cleanup, directory):
    usual = (resumption, importing_state, replica_as_source, advised_rights, switch)
    parts = {part.__name__: part for part in (*usual, faults, million)}
    for argument in sys.argv[1:] or [*list(parts)[: len(usual)], *(f"faults={seed}" for seed in range(SEEDS))]:
        name, *seeds = argument.split("=")
        own = directory / argument
        own.mkdir()
        with contextlib.ExitStack() as cleanup:
            parts[name](cleanup, own, *map(int, seeds))


if __name__ == "__main__":
    run_scenario(script, seconds_max=1_500)

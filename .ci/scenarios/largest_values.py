"""Sends the largest instance of each data type through every path that carries data, and compares what arrives."""

import argparse
import base64
import contextlib
import functools
import json
import pathlib
import random
import tempfile
import time
import zlib

from harness import Failed, check, run_scenario
from large_writes import KEYS, OPTIONS, VALUE_BYTES, WRITE_BYTES, batch, kv, pairs, request, text
from moves import Drey, plain, until
from resp import Connection
from service import error_code, generate_stubs, grpc
from soak_data import KEY_BYTES_MAX, LAST_BIT, MIB

# All data goes into the bucket that etcd's API uses by default.
BUCKET = "etcd"
HOUR_MS = 3_600_000
TTL_MS_MAX = 100 * 365 * 24 * HOUR_MS
LEASE_S_MAX = 9_000_000_000
ID_MAX = (1 << 64) - 1
STREAM_FIELDS_MAX = 30_000
LIBRARY_BYTES_MAX = 512 << 10
FUNCTIONS_BYTES_MAX = 3 * MIB // 2
TIMEOUT_S = 300
CHANCE = random.Random(0)


def noise(size=VALUE_BYTES):
    return CHANCE.randbytes(size)


def longest(name):
    """Returns a key of the largest size."""
    return f"{name}:".encode() + noise(KEY_BYTES_MAX - len(name) - 1)


class Site(Drey):
    """A node, with a directory that also takes the files of a path."""

    def __init__(self, cleanup, directory, *options, name="n1"):
        self.directory = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir=directory)))
        super().__init__(cleanup, self.directory, *OPTIONS, "--memory", "4GiB", *options, name=name)
        # Keeps the log, which the harness prints after a failure.
        self.node.log.rename(directory / self.node.log.name)
        until("the cluster has its format", lambda: self.must("cluster").get("next_format") is None)

    def command(self, *words):
        return super().command("--output", "json", "--timeout", f"{TIMEOUT_S}s", *words)

    def redis(self, *words):
        reply = Connection(self.address, TIMEOUT_S).pipeline([("SELECT", BUCKET), words])[1]
        if reply[0] == "-":
            raise Failed(f"{words[0]}: {reply[1][:300]}")
        return plain(reply)

    def at_limit(self, *words):
        """Runs a command whose last word has the largest size. So the test fails when a limit grows."""
        try:
            self.redis(*words[:-1], words[-1] + b" ")
        except Failed:
            return self.redis(*words)
        raise Failed(f"{words[0]} takes more than {len(words[-1])} bytes")

    def etcd(self, path, **fields):
        status, body = request(self.node, "POST", f"/v3/{path}", json.dumps(fields).encode())
        if status != 200:
            raise Failed(f"{path}: {body[:300]}")
        return [json.loads(line) for line in body.splitlines()]


# The data. A function may return earlier versions of its bucket, which backups must keep.


def strings(site):
    site.must("create", BUCKET)
    site.at_limit("PSETEX", longest("string"), TTL_MS_MAX, noise())
    # JSON and CSV need two bytes for each quote, which is more than for random bytes.
    site.at_limit("SET", "quotes", b'"' * VALUE_BYTES)
    site.redis("PFADD", longest("hyperloglog"), *(noise(8) for _ in range(100_000)))


def bitmap(site):
    site.must("create", BUCKET)
    key = longest("bitmap")
    site.redis("SET", key, noise())
    site.redis("SETBIT", key, LAST_BIT, 1)
    site.redis("PEXPIRE", key, TTL_MS_MAX)


def hashes(site):
    site.must("create", BUCKET)
    site.at_limit("HSET", longest("hash"), noise(), noise())
    key, field = longest("expiring"), noise()
    site.at_limit("HSET", key, field, noise())
    site.redis("HPEXPIRE", key, TTL_MS_MAX, "FIELDS", 1, field)


def elements(site):
    """Makes each type once within the limit of DUMP, and once above it."""
    site.must("create", BUCKET)
    for command, *score in (("RPUSH",), ("SADD",), ("ZADD", "-inf")):
        several = longest(f"{command} several")
        for key in (longest(command), several, several):
            site.at_limit(command, key, *score, noise())
        site.redis("PEXPIRE", several, TTL_MS_MAX)


def many_elements(site):
    """Makes a list that DUMP returns, but that has more elements than RESTORE takes."""
    site.must("create", BUCKET)
    for _ in range(2):
        site.redis("RPUSH", "list", *(noise(8) for _ in range(KEYS - 1)))


def streams(site):
    site.must("create", BUCKET)
    key = longest("stream")
    site.redis("XADD", key, "1-1", *(noise(256) for _ in range(2 * STREAM_FIELDS_MAX)))
    # An entry also has the number of its strings, and their lengths.
    site.at_limit("XADD", key, f"{ID_MAX}-{ID_MAX}", "f", noise(VALUE_BYTES - 13))
    site.redis("XGROUP", "CREATE", key, "group", 0)
    site.redis("XREADGROUP", "GROUP", "group", "reader", "STREAMS", key, ">")
    # The names of a group and a consumer share one limit, of which a pending entry needs 19 bytes more.
    group = noise(VALUE_BYTES // 2)
    consumer = noise(VALUE_BYTES // 2 + 59)
    site.redis("XGROUP", "CREATE", key, group, 0)
    site.at_limit("XGROUP", "CREATECONSUMER", key, group, consumer)
    site.redis("XCLAIM", key, group, consumer[:-19], 0, "1-1", "FORCE", "JUSTID")


def functions(site):
    def library(letter, size):
        code = f"#!lua name={letter * 256}\nredis.register_function('{letter}', function() return 1 end) --"
        return (code + text(noise(size))).encode()[:size]

    site.must("create", BUCKET)
    site.redis("SET", "key", "value")
    for letter in "ab":
        site.at_limit("FUNCTION", "LOAD", library(letter, LIBRARY_BYTES_MAX))
    # The names, the digests and their framing take the rest.
    site.at_limit("FUNCTION", "LOAD", library("c", FUNCTIONS_BYTES_MAX - 2 * LIBRARY_BYTES_MAX - 942))


def history(site):
    site.must("create", BUCKET, "--history", "forever")
    keys = [longest(f"past {number}") for number in range(4)]
    writes = [[(key, noise(WRITE_BYTES // 4 - len(key))) for key in keys], *([(keys[0], noise())] for _ in range(3))]
    return [batch(site.node, BUCKET, write)().version for write in writes]


def keyspace(site):
    for lease, ttl_s in ((1, TTL_MS_MAX // 1_000), (ID_MAX >> 1, LEASE_S_MAX)):
        site.etcd("lease/grant", ID=lease, TTL=ttl_s)
        (put,) = site.etcd("kv/put", key=text(longest(f"lease {lease}")), value=text(noise()), lease=lease)
    # A transaction has the most operations. The limit of its size also counts the framing of each put.
    puts = [{"request_put": {"key": text(key), "value": text(value[:-7])}} for key, value in pairs(KEYS)]
    site.etcd("kv/txn", success=puts)
    return [int(put["header"]["revision"])]


def full_bucket(site):
    site.must("create", BUCKET, "--max-bytes", 2 * VALUE_BYTES)
    for number in range(8):
        try:
            batch(site.node, BUCKET, [(longest(f"full {number}"), noise(VALUE_BYTES - KEY_BYTES_MAX))])()
        except grpc.RpcError as error:
            if number and error_code(error) == "quota_exceeded":
                return
            raise
    raise Failed("the bucket does not become full")


# What is compared. Each function returns a dictionary.


def hours(ttl_ms):
    """Rounds away the time that the test takes. The copy of a key with a longer lease gets the longest time to live."""
    return -(-(min(int(ttl_ms), TTL_MS_MAX) - 60_000) // HOUR_MS)


def keys_of(site, bucket=BUCKET, version=None):
    """Returns the type, the time to live and a checksum of each key in the node's own copy."""
    messages, stub = kv(site.node)
    scan = messages.ScanRequest(bucket=bucket, read="LOCAL", elements=version is None, at_version=version)
    found = {}
    for chunk in stub.Scan(scan, timeout=TIMEOUT_S):
        for entry in chunk.entries:
            found[entry.key] = ("string", hours(entry.ttl_ms), zlib.crc32(entry.value))
        for part in chunk.parts:
            key, collection = part.entry.key, part.entry.collection
            checksum = found[key][-1] if part.position else 0
            for element in part.elements:
                words = list(element.strings)
                if collection.type == "hash":
                    words[2:] = [b"%d" % hours(ttl_ms) for ttl_ms in words[2:]]
                if collection.type == "bitmap":
                    # A bitmap may store its zeros, or leave them out.
                    words[1] = words[1].rstrip(b"\0")
                    if not words[1]:
                        continue
                checksum = zlib.crc32(b"\0".join(words) + b"\n", checksum)
            found[key] = (collection.type, hours(part.entry.ttl_ms), checksum)
    return found


def functions_of(site):
    return {library[1]: library for library in site.redis("FUNCTION", "LIST", "WITHCODE")}


def leases_of(site):
    """Returns the leases with their times and their keys."""
    found = {}
    for lease in site.etcd("lease/leases")[0].get("leases", ()):
        (state,) = site.etcd("lease/timetolive", ID=lease["ID"], keys=True)
        found[lease["ID"]] = (state["grantedTTL"], state.get("keys"))
    return found


def require_same(what, expected, found):
    wrong = [key for key in expected.keys() | found.keys() if expected.get(key) != found.get(key)]
    if wrong:
        key = min(wrong)
        example = f"{key!r:.30} is {found.get(key)!r:.99}, not {expected.get(key)!r:.99}"
        raise Failed(f"{len(wrong)} {what} differ: {example}")


class Source(Site):
    def load(self, data):
        self.past = {version: keys_of(self, version=version) for version in data(self) or ()}
        self.keys = keys_of(self)
        if not self.keys:
            raise Failed(f"{data.__name__} has no keys")

    def require_all_in(self, target):
        require_same("keys", self.keys, keys_of(target))
        require_same("libraries", functions_of(self), functions_of(target))
        for version, keys in self.past.items():
            require_same(f"keys at version {version}", keys, keys_of(target, version=version))
        if self.past:
            require_same("leases", leases_of(self), leases_of(target))

    def until_shipped(self):
        now_ms = time.time() * 1_000

        def is_shipped():
            time.sleep(0.5)
            return (self.must("cluster")["backup"]["latest_ms"] or 0) > now_ms

        until("the backup has all writes", is_shipped)


# The paths. `start` starts a further node.


def restore_continuous(source, target, place):
    source.until_shipped()
    source.must("backup", "to", "none")
    target.must("backup", "verify", place, "--scratch", target.directory)
    target.must("backup", "restore", place, "--scratch", target.directory)
    source.require_all_in(target)


def continuous_log(source, start):
    """Restores the backup that has begun before the data was written."""
    restore_continuous(source, start(), source.directory / "backup")


def continuous_copy(source, start):
    target = start()
    source.must("backup", "to", target.directory / "backup")
    restore_continuous(source, target, target.directory / "backup")


def archive(source, start):
    target = start()
    source.must("backup", "save", target.directory / "all.drey")
    target.must("backup", "restore", target.directory / "all.drey")
    source.require_all_in(target)


def export(source, start, file="all.jsonl"):
    target = start()
    source.must("export", BUCKET, target.directory / file)
    target.must("create", BUCKET)
    target.must("import", BUCKET, target.directory / file)
    require_same("keys", source.keys, keys_of(target))
    return target


def csv(source, start):
    export(source, start, "all.csv")


def rdb(source, start):
    require_same("libraries", functions_of(source), functions_of(export(source, start, "all.rdb")))


def etcd_snapshot(source, start):
    target = start()
    with (target.directory / "all.db").open("wb") as file:
        file.writelines(base64.b64decode(part["result"]["blob"]) for part in source.etcd("maintenance/snapshot"))
    target.must("import", file.name)
    require_same("keys", source.keys, keys_of(target))
    require_same("leases", leases_of(source), leases_of(target))


def copy(source, _start):
    # The default time to live must not reach the copies.
    source.must("create", "copy", "--ttl", "1d")
    try:
        for options in ((), ("--replace",)):
            source.must("copy", BUCKET, "copy", *options)
            require_same("keys", source.keys, keys_of(source, "copy"))
    finally:
        source.must("drop", "copy")


def new_member(source, start):
    member = start("--join", source.address, name="n2")
    until("the new member has caught up", lambda: member.run("cluster", "--check").returncode == 0)
    source.require_all_in(member)


DATA = (strings, bitmap, hashes, elements, many_elements, streams, functions, history, keyspace, full_bucket)
# The new member is last, because the source has no majority without it.
PATHS = (continuous_log, continuous_copy, archive, export, csv, rdb, etcd_snapshot, copy, new_member)
# These formats have no collections, and etcd's has only buckets with history.
ONLY_FOR = {csv: (strings, keyspace), etcd_snapshot: (history, keyspace)}


@contextlib.contextmanager
def checked(name):
    """Reports the failure of one path, so that the others still run, and removes its nodes and files."""
    with contextlib.ExitStack() as cleanup:
        try:
            yield cleanup
        except (Failed, grpc.RpcError) as error:
            check(False, f"{name}: {error!s:.700}")
        else:
            check(True, name)


def selected(choices, names):
    return [choice for choice in choices if not names or choice.__name__ in names]


def script(arguments, cleanup, directory):
    generate_stubs(directory)
    for data in selected(DATA, arguments.data):
        paths = [path for path in selected(PATHS, arguments.path) if data in ONLY_FOR.get(path, DATA)]
        if not paths:
            continue
        with cleanup.enter_context(contextlib.ExitStack()) as of_data:
            source = Source(of_data, directory)
            if continuous_log in paths:
                source.must("backup", "to", source.directory / "backup")
                source.until_shipped()
            source.load(data)
            for path in paths:
                with checked(f"{data.__name__} through {path.__name__}") as of_path:
                    path(source, functools.partial(Site, of_path, directory))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--path", choices=[path.__name__ for path in PATHS], action="append")
    parser.add_argument("--data", choices=[data.__name__ for data in DATA], action="append")
    run_scenario(functools.partial(script, parser.parse_args()), seconds_max=3_000)

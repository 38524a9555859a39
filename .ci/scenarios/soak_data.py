"""The data that the soak test loads first: unevenly spread, of every type, and up to the size limits."""

import base64
import concurrent.futures
import functools
import itertools
import random
import zlib

import xxhash
from harness import Failed, check
from service import until_answered
from soak_cluster import GROUPS

MIB = 1 << 20
KEY_BYTES_MAX = 4 << 10
VALUE_BYTES_MAX = 16 * MIB
ETCD_VALUE_BYTES = 3 * MIB // 2 - 64
LAST_BIT = (1 << 32) - 1
# The share of the data in each bucket, and the size of its values. The queue and the cached keys are in `default`.
BULK = {"default": (0.70, 64 << 10), "medium": (0.22, 256 << 10), "small": (0.08, 1 << 10)}
PREFIX = b"loaded/"
TYPES = "types"
KEYSPACE = "keyspace"
DAY_S = 24 * 3600
TIMEOUT_S = 600
LIBRARY = "#!lua name=soak\nredis.register_function('answer', function() return 42 end)"


def group_of(bucket):
    return 1 + xxhash.xxh3_64_intdigest(bucket.encode()) % (len(GROUPS) - 1)


def bucket_in(group, prefix):
    """Returns the name of a bucket that belongs to a group."""
    return next(name for number in itertools.count() if group_of(name := f"{prefix}-{number}") == group)


def commands_of_all_types(chance, mib):
    """Yields commands of Redis without the prefix of their keys. From 512 MiB on, elements have the largest size."""
    yield "SET", b"k" * (KEY_BYTES_MAX - len(PREFIX)), chance.randbytes(VALUE_BYTES_MAX)
    large = chance.randbytes(min(VALUE_BYTES_MAX, mib * MIB // 32))
    yield "RPUSH", b"large-list", large
    yield "HSET", b"large-hash", "field", large
    yield "SADD", b"large-set", large
    yield "ZADD", b"large-zset", 1, large
    # The limit is for the whole entry of a stream.
    yield "XADD", b"large-stream", "*", "field", large[:-64]
    yield "SETBIT", b"bitmap", LAST_BIT, 1
    yield "SET", b"empty", ""
    yield "INCRBY", b"counter", (1 << 63) - 1
    yield "GEOADD", b"places", 13.4, 52.5, "Berlin", -9.1, 38.7, "Lisbon"
    # A clock that is wrong by more than a day must not expire these.
    yield "SET", b"expiring", "value", "EX", DAY_S
    yield "HSET", b"expiring-fields", "field", "value"
    yield "HEXPIRE", b"expiring-fields", DAY_S, "FIELDS", 1, "field"
    for _ in range(1 + mib // 16):
        words = [chance.randbytes(24) for _ in range(500)]
        for command, key in (("RPUSH", b"list"), ("HSET", b"hash"), ("SADD", b"set"), ("PFADD", b"hyperloglog")):
            yield command, key, *words
        yield "ZADD", b"zset", *(part for word in words for part in (chance.random(), word))
        yield "XADD", b"stream", "*", *words


def digests(service, bucket, read):
    """Returns a checksum for each loaded key of a bucket."""
    messages = service.messages
    request = messages.ScanRequest(bucket=bucket, range=messages.KeyRange(prefix=PREFIX), read=read, elements=True)
    found = {}
    for chunk in service.kv.Scan(request, timeout=TIMEOUT_S):
        found.update((entry.key, zlib.crc32(entry.value)) for entry in chunk.entries)
        for part in chunk.parts:
            for element in part.elements:
                # The third string of a hash's field is the time that it has left.
                strings = element.strings[:2] if part.entry.collection.type == "hash" else element.strings
                found[part.entry.key] = zlib.crc32(b"\0".join(strings), found.get(part.entry.key, 0))
    return found


class Data:
    def __init__(self, cluster, seed, mib):
        self.cluster = cluster
        self.seed = seed
        self.mib = mib
        self.first = cluster.machines[0]
        self.expected = {bucket: {} for bucket in (*BULK, TYPES)}

    def load(self):
        for bucket in self.expected:
            until_answered(functools.partial(self.first.service.create, bucket), 60, f"{bucket} is created")
        self.load_types()
        self.load_keyspace()
        batches = [(bucket, number) for bucket, (share, _) in BULK.items()
                   for number in range(int(share * self.mib) + 1)]
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda batch: self.load_mib(*batch), batches))
        places = ", ".join(f"{bucket} in group {group_of(bucket)}" for bucket in self.expected)
        self.cluster.timeline.record(f"loaded {len(batches)} MiB and all types: {places}")

    def load_mib(self, bucket, number):
        service = self.first.service
        chance = random.Random(f"{self.seed} {bucket} {number}")
        size = BULK[bucket][1]
        values = {PREFIX + b"%06d/%04d" % (number, index): chance.randbytes(size) for index in range(MIB // size)}
        request = service.messages.BatchRequest(
            bucket=bucket, ops=[{"put": {"key": key, "value": value}} for key, value in values.items()])
        until_answered(lambda: service.kv.Batch(request, timeout=60), TIMEOUT_S, f"{bucket} is loaded")
        self.expected[bucket].update({key: zlib.crc32(value) for key, value in values.items()})

    def load_types(self):
        """Writes through Redis's protocol. The first read of the result is what later reads must return."""
        keys = set()
        for command, key, *arguments in commands_of_all_types(random.Random(self.seed), self.mib):
            self.call(self.first, command, PREFIX + key, *arguments)
            keys.add(PREFIX + key)
        self.call(self.first, "FUNCTION", "LOAD", "REPLACE", LIBRARY)
        self.expected[TYPES] = self.read(self.first, TYPES, "LINEARIZABLE")
        check(self.expected[TYPES].keys() == keys, f"the cluster has {len(keys)} keys of all types")

    def load_keyspace(self):
        """Writes a value of the largest size through etcd's API. The token's grant selects the keyspace."""
        owner = self.cluster.create_token(KEYSPACE, f"{KEYSPACE}:write")
        value = random.Random(self.seed).randbytes(ETCD_VALUE_BYTES)
        put = {"key": base64.b64encode(PREFIX).decode(), "value": base64.b64encode(value).decode()}
        owner.etcd(self.first.address, "kv/put", put, TIMEOUT_S).close()
        self.expected[KEYSPACE] = {PREFIX: zlib.crc32(value)}

    def call(self, machine, *words):
        """Runs a command in the bucket of all types, and repeats it while the cluster is too busy."""
        def attempt():
            connection = self.cluster.admin.redis(machine.address, TIMEOUT_S)
            kind, reply = connection.pipeline([("SELECT", TYPES), words])[1]
            if kind == "-" and not reply.startswith((b"BUSY", b"CLUSTERDOWN", b"TIMEOUT", b"UNKNOWN")):
                raise Failed(f"{words[0]}: {reply.decode()}")
            return None if kind == "-" else (kind, reply)

        return self.cluster.timeline.until(f"{words[0]} succeeds", attempt)

    def read(self, machine, bucket, mode):
        return until_answered(lambda: digests(machine.service, bucket, mode), 60, f"{machine.name} reads {bucket}")

    def check(self, machine):
        """Compares a member's own copy with what was loaded."""
        wrong = set()
        for bucket, expected in self.expected.items():
            differences = self.read(machine, bucket, "LOCAL").items() ^ expected.items()
            wrong.update(f"{bucket}/{key[:40].decode()}" for key, _ in differences)
        if self.call(machine, "FCALL", "answer", 0) != (":", b"42"):
            wrong.add("the function")
        count = sum(map(len, self.expected.values()))
        exceptions = f", except for {len(wrong)}, such as {sorted(wrong)[:5]}" if wrong else ""
        check(not wrong, f"{machine.name} has the {count} loaded keys{exceptions}")

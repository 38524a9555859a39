"""Saves the files of a version of drey, which all later versions must read. README.md explains
them.

Usage: .ci/python tests/compat/save.py DIRECTORY [PROGRAM]
"""

import argparse
import base64
import contextlib
import http.client
import json
import pathlib
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
sys.path.insert(0, str(ROOT / ".ci/scenarios"))
from cluster import PROGRAM, Node, free_ports  # noqa: E402
from resp import Connection  # noqa: E402
from service import Service, generate_stubs, grpc, until_answered  # noqa: E402

BUCKETS = ["fruits", "letters"]
KEYS = 60
INCREMENTS = 3
OVERWRITES = 90
TTL_MAX_MS = 100 * 365 * 24 * 3600 * 1000
WITHIN_S = 30


def founder(scene):
    """Runs a single node, and kills it, so that its log is ahead of its store."""
    node, service = scene.start("n1", "data")
    write(scene, service)
    scene.expect(service)
    # Fails in versions without backups, which is fine.
    subprocess.run([scene.program, "backup", "save", scene.place / "backup.drey", "--server", node.address],
                   capture_output=True, check=False)
    # Creates the token last, because all later calls would need it.
    token = if_there(lambda: service.cluster.CreateToken(service.messages.CreateTokenRequest(name="root", admin=True)))
    scene.expected["token"] = token and token.token
    node.kill()
    node.wait()


def joined(scene):
    """Runs a node that gets its data in snapshots and becomes the only member. Stops it cleanly."""
    first, first_service = scene.start("n1", "first")
    write(scene, first_service)
    node, service = scene.start("n2", "data", "--join", first.address)
    voter = service.messages.Member.VOTER
    wait_for(lambda: [member.role for member in members(service) if member.reachable] == [voter, voter], "n2 votes")
    service.cluster.Remove(service.messages.RemoveRequest(id=1))
    first.process.wait(timeout=WITHIN_S)
    wait_for(lambda: len(members(service)) == 1, "n1 has left")
    # Within five seconds, the engine learns that it may store large values apart from their keys.
    time.sleep(6)
    until_answered(lambda: service.put("fruits", b"apart", b"drey " * 2_000, WITHIN_S), WITHIN_S, "n2 is alone")
    # Writes until the store has tables and the oldest log segment is released. Zeros take no space
    # in the archive.
    for _ in range(OVERWRITES):
        until_answered(lambda: service.put("fruits", b"bulk", bytes(1 << 20), WITHIN_S), WITHIN_S, "n2 is alone")
    service.delete("fruits", b"bulk")
    scene.expect(service)
    node.process.terminate()
    node.wait()


class Scene:
    """The nodes of an archive, and what a later version must find in their data."""

    def __init__(self, place, program, engine):
        self.place = place
        self.program = program
        self.engine = engine
        self.expected = {}

    def start(self, name, data_dir, *options):
        options = ["--engine", self.engine, "--min-free-disk", "0", *options]
        node = Node(name, f"127.0.0.1:{free_ports(1)[0]}", self.place / data_dir, self.place / f"{name}.log", options)
        node.program = self.program
        node.start(None)
        self.expected["name"] = name
        self.address = node.address
        service = Service(node.address)
        until_answered(service.applied, WITHIN_S, f"{name} answers")
        return node, service

    def expect(self, service):
        """Records the contents of a node."""
        buckets = [bucket.name for bucket in service.buckets.List(service.messages.ListBucketsRequest()).buckets]
        self.expected["buckets"] = {bucket: entries(service, bucket) for bucket in buckets}

    def pack(self, archive):
        """Packs the data with holes in place of zeros, both in the archive and after unpacking."""
        packed = self.place / "packed"
        packed.mkdir()
        (packed / "expected.json").write_text(json.dumps(self.expected))
        files = [self.place / name for name in ("data", "backup.drey") if (self.place / name).exists()]
        subprocess.run(["cp", "--recursive", "--sparse=always", *files, packed], check=True)
        subprocess.run(["tar", "--sparse", "--directory", packed, "-czf", archive.resolve(), "."], check=True)
        print(f"{archive}: {archive.stat().st_size >> 10} KiB")


def write(scene, service):
    """Writes data of every kind."""
    messages = service.messages
    for bucket in [*BUCKETS, "empty", "dropped"]:
        until_answered(lambda: service.create(bucket), WITHIN_S, f"{bucket} is created")
    service.buckets.Drop(messages.DropBucketRequest(name="dropped"))
    scene.expected["sessions"] = {bucket: fill(service, bucket) for bucket in BUCKETS}
    # These calls exist since format 6.
    prefix = messages.KeyRange(prefix=b"key-5")
    if if_there(lambda: service.kv.DeleteRange(messages.DeleteRangeRequest(bucket="letters", range=prefix))):
        service.buckets.Create(messages.CreateBucketRequest(name="bounded", max_bytes=1 << 20))
        service.put("bounded", b"key", b"value", WITHIN_S)
    # This call exists since format 13.
    if if_there(lambda: service.buckets.SetHistory(messages.SetHistoryRequest(bucket="default", keep_ms=TTL_MAX_MS))):
        scene.expected["past"] = write_history(service)
    # This call exists since format 14.
    if if_there(lambda: service.buckets.Import(messages.ImportRequest(bucket="etcd"))):
        scene.expected["lease"] = write_keyspace(service)
    # This call exists since format 15.
    if if_there(lambda: service.kv.Load(messages.LoadRequest(bucket="fruits"))):
        scene.expected["elements"] = write_collections(scene)
        scene.expected["replies"] = write_functions(scene) | write_access(scene, service)
    # This call exists since format 18.
    if if_there(lambda: service.buckets.PutWithFlags(messages.PutWithFlagsRequest(bucket="consul"))):
        scene.expected["consul"] = write_locks(scene)
    wait_for(lambda: all(service.get(bucket, b"brief") is None for bucket in BUCKETS), "a time to live ends")


def write_collections(scene: Scene) -> dict[str, str]:
    """Writes collections of every type, with pages. Returns what `drey get` prints for each."""
    client = Connection(scene.address)
    client.call("SELECT", "fruits")
    for number in map(str, range(KEYS)):
        text = number * 20
        client.pipeline([("HSET", "hash", number, text), ("LPUSH", "list", text), ("SADD", "set", text),
                         ("ZADD", "zset", number, text), ("XADD", "stream", "*", "text", text)])
    # Small changes stay in the buffers of pages.
    for number in map(str, range(0, KEYS, 3)):
        client.pipeline([("HSET", "hash", f"{number}.", "short"), ("ZADD", "zset", number, "moved")])
    # Since format 18, the log has these as operations.
    for number in map(str, range(KEYS)):
        client.pipeline([("LPUSH", "list", number), ("RPUSH", "list", number, "last"), ("LPOP", "list"),
                         ("RPOP", "list"), ("SADD", "set", number), ("HSET", "hash", "logged", number),
                         ("ZADD", "zset", number, "logged")])
    for line in ("SETBIT bitmap 1000000 1", "LTRIM list 1 -2", "XGROUP CREATE stream all 0",
                 "XREADGROUP GROUP all one COUNT 3 STREAMS stream >"):
        client.call(*line.split())
    return {key: subprocess.check_output([scene.program, "get", "fruits", key, "--server", scene.address], text=True)
            for key in ("hash", "list", "set", "zset", "stream", "bitmap")}


def write_functions(scene: Scene) -> dict[str, str]:
    """Writes a function and a field that expires, which exist since format 17. Returns commands with their replies."""
    client = Connection(scene.address)
    client.call("SELECT", "fruits")
    library = """#!lua name=saved
        redis.register_function('times', function(keys)
          local times = redis.call('HTTL', keys[1], 'FIELDS', 2, 'stays', 'expires')
          return {times[1], math.min(times[2], 1)}
        end)"""
    if client.call("FUNCTION", "LOAD", library)[0] == "-":
        return {}
    client.call("HSET", "timed", "stays", 1, "expires", 2)
    client.call("HPEXPIRE", "timed", TTL_MAX_MS, "FIELDS", 1, "expires")
    return {"FCALL times 1 timed": ":-1 :1"}


def write_access(scene: Scene, service: Service) -> dict[str, str]:
    """Writes a user, a role and an eviction, which exist since format 18. Returns commands with their replies."""
    messages = service.messages
    role = messages.SetRoleRequest(name="team", create=True, add_grants=["fruits/key-1*:read"])
    if not if_there(lambda: service.cluster.SetRole(role)):
        return {}
    client = Connection(scene.address)
    client.call("ACL", "SETUSER", "narrow", "on", ">password", "+get")
    service.cluster.UpdateToken(messages.UpdateTokenRequest(name="narrow", add_roles=["team"]))
    for name, max_bytes in (("bounded", 1_000), ("fruits", 1 << 30)):
        service.buckets.Update(messages.UpdateBucketRequest(name=name, max_bytes=max_bytes, evicts=True))
    client.pipeline([("SELECT", "bounded"), ("SETEX", "evicted", 3_600, bytes(2_000))])
    wait_for(lambda: service.get("bounded", b"evicted") is None, "a key is evicted")
    return {"AUTH narrow password": "+OK", "ACL DRYRUN narrow GET key-10": "+OK",
            "ACL DRYRUN narrow GET key-2": "User narrow has no permissions to access the 'key-2' key",
            "CONFIG GET maxmemory-policy": "maxmemory-policy volatile-ttl"}


def write_locks(scene: Scene) -> dict[str, list[dict[str, object]]]:
    """Writes flags, sessions, locks and a lock delay through Consul's API. Returns paths with their replies."""
    def call(method: str, path: str, body: str = "") -> bytes:
        with contextlib.closing(http.client.HTTPConnection(scene.address)) as connection:
            connection.request(method, f"/v1/{path}", body)
            return connection.getresponse().read()

    for number, behavior in enumerate(["delete", "release", "release"]):
        session = json.loads(call("PUT", "session/create", json.dumps({"Name": "saved", "Behavior": behavior})))["ID"]
        call("PUT", f"kv/lock-{number}?acquire={session}&flags={2**64 - 1}", behavior)
    call("PUT", f"session/destroy/{session}")
    return {path: json.loads(call("GET", path)) for path in ("kv/?recurse", "session/list")}


def write_history(service: Service) -> dict:
    """Changes the bucket `default` in every way. Returns its entries at some versions."""
    past = {}
    for number in range(6):
        if number == 3:
            service.kv.DeleteRange(service.messages.DeleteRangeRequest(bucket="default"))
        service.put("default", b"\x00often", str(number).encode(), WITHIN_S)
        service.put("default", f"once-{number}".encode(), b"", WITHIN_S)
        service.delete("default", f"once-{number - 2}".encode())
        past[service.entries_with_version("default", b"")[1]] = entries(service, "default")
    return past


def write_keyspace(service: Service) -> int:
    """Fills the keyspace `etcd`, with a value above 1 MiB. Returns the lease that all its keys have."""
    lease = 7
    first = {"key": b"first", "value": b"drey " * 300_000, "version": 40, "created": 30, "puts": 2, "lease": lease}
    later = {"key": b"later", "version": 51, "puts": 1, "lease": lease, "is_last": True}
    leases = [{"id": lease, "ttl_ms": TTL_MAX_MS, "left_ms": TTL_MAX_MS}]
    for step, keys in (("BEGIN", []), ("LEASES", []), ("LAST_KEYS", [first]), ("CHANGES", [later]), ("END", [])):
        service.buckets.Import(
            service.messages.ImportRequest(bucket="etcd", step=f"STEP_{step}", version=50, keys=keys, leases=leases))
    return lease


def fill(service, bucket):
    """Fills a bucket. Returns a session and the number of its last write, which a client may
    repeat.
    """
    def put(key, value, ttl_ms=None):
        service.kv.Put(service.messages.PutRequest(bucket=bucket, key=key, value=value, ttl_ms=ttl_ms))

    keys = [f"key-{number:02}".encode() for number in range(KEYS)]
    for key in keys + keys[::3]:
        put(key, bucket.encode() + b" have " + key)
    for key in keys[::4]:
        service.delete(bucket, key)
    put(b"\x00binary\xff", bytes(range(256)))
    put(b"empty", b"")
    put(b"large", b"drey " * 20_000)
    put(b"lasting", b"for a hundred years", TTL_MAX_MS)
    put(b"brief", b"for a moment", 1)
    session = service.open_session(bucket, WITHIN_S)
    for number in range(1, INCREMENTS + 1):
        service.increment_counter(bucket, b"counter", b"journal", f"{number},".encode(), (session, number), WITHIN_S)
    return [session, INCREMENTS]


def if_there(call):
    """Returns the result of a call, or None if the version does not have the call."""
    try:
        return call()
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.UNIMPLEMENTED:
            raise
        return None


def members(service):
    return service.cluster.Status(service.messages.StatusRequest()).members


def entries(service, bucket):
    """Returns the entries of a bucket: a map from key to value, version, and whether it expires."""
    def text(data):
        return base64.b64encode(data).decode()

    chunks = service.kv.Scan(service.messages.ScanRequest(bucket=bucket))
    return {text(entry.key): [text(entry.value), entry.version, entry.HasField("ttl_ms")]
            for chunk in chunks for entry in chunk.entries}


def wait_for(holds, what):
    deadline = time.monotonic() + WITHIN_S
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"timed out after {WITHIN_S} s: {what}")
        time.sleep(0.02)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("directory", type=pathlib.Path, help="named after the version, such as tests/compat/0.1.0")
    parser.add_argument("program", nargs="?", default=PROGRAM, help=f"default: {PROGRAM}")
    arguments = parser.parse_args()
    arguments.directory.mkdir(parents=True)
    with tempfile.TemporaryDirectory(prefix="drey-compat-") as scratch:
        scratch = pathlib.Path(scratch)
        generate_stubs(scratch)
        for engine in ("lsm", "btree"):
            for play in (founder, joined):
                place = scratch / f"{engine}-{play.__name__}"
                place.mkdir()
                scene = Scene(place, arguments.program, engine)
                play(scene)
                scene.pack(arguments.directory / f"{place.name}.tar.gz")


if __name__ == "__main__":
    main()

"""The largest write of each kind, on three nodes with 768 MiB each."""

import argparse
import base64
import concurrent.futures
import contextlib
import functools
import hashlib
import http.client
import itertools
import json
import multiprocessing
import pathlib
import random
import re
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from cluster import PROGRAM, Cluster, Node, free_ports
from harness import Failed, check, note, run_scenario
from resp import Connection
from service import generate_stubs, grpc

MEMORY_BYTES = 768 << 20
VALUE_BYTES = 16 << 20
WRITE_BYTES = 64 << 20
KEYS = 250_000
SMALL_CLIENTS = 20
IDLE_CORES = 0.5
OK = ("+", b"OK")
OPTIONS = ["--max-txn-ops", str(KEYS), "--max-request-bytes", str(WRITE_BYTES)]
WITHIN = ["prlimit", f"--data={MEMORY_BYTES}", "--core=0"]


@functools.cache
def value(number: int, size: int = VALUE_BYTES) -> bytes:
    return random.Random(number).randbytes(size)


@functools.cache
def pairs(count: int) -> list[tuple[bytes, bytes]]:
    """Returns keys and values, of which 250,000 fill a write."""
    rng = random.Random(count)
    return [(b"k/%08d" % number, rng.randbytes(WRITE_BYTES // KEYS - 14)) for number in range(count)]


def text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def number(count: int) -> tuple[str, bytes]:
    return ":", b"%d" % count


def request(node: Node, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
    connection = http.client.HTTPConnection(node.address, timeout=60)
    connection.request(method, path, body)
    response = connection.getresponse()
    return response.status, response.read()


def etcd(node: Node, path: str, body: dict[str, Any]) -> dict[str, Any]:
    return dict(json.loads(request(node, "POST", f"/v3/{path}", json.dumps(body).encode())[1]))


def drey(node: Node, *words: object, given: bytes = b"") -> bytes:
    done = subprocess.run([PROGRAM, "--server", node.address, *map(str, words)], input=given, capture_output=True,
                          check=False)
    if done.returncode:
        raise Failed(f"drey {words}: {done.stderr[:600]!r}")
    return done.stdout


def kv(node: Node) -> tuple[Any, Any]:
    import drey_pb2
    import drey_pb2_grpc
    options = [("grpc.enable_http_proxy", 0), ("grpc.max_receive_message_length", -1)]
    return drey_pb2, drey_pb2_grpc.KvStub(grpc.insecure_channel(node.address, options=options))


def batch(node: Node, bucket: str, entries: list[tuple[bytes, bytes]]) -> Callable[[], Any]:
    messages, stub = kv(node)
    ops = [{"put": {"key": key, "value": data}} for key, data in entries]
    return functools.partial(stub.Batch, messages.BatchRequest(bucket=bucket, ops=ops), timeout=60)


def digest(node: Node, bucket: str) -> str:
    messages, stub = kv(node)
    hashed = hashlib.sha256()
    for chunk in stub.Scan(messages.ScanRequest(bucket=bucket), timeout=120):
        for entry in chunk.entries:
            hashed.update(entry.key + entry.value)
    return hashed.hexdigest()


def memory_mib(node: Node, name: str = "VmHWM") -> int:
    found = re.search(rf"{name}:\s+(\d+)", pathlib.Path(f"/proc/{node.process.pid}/status").read_text())
    return int(found[1]) >> 10 if found else 0


def elections(cluster: Cluster) -> int:
    return sum(node.log.read_text().count("became leader") for node in cluster.nodes)


def wait_until_idle(cluster: Cluster) -> None:
    """Waits until the nodes have applied, flushed and compacted the earlier writes."""
    for _ in range(120):
        before = cluster.cpu_s()
        time.sleep(1)
        if cluster.cpu_s() - before < IDLE_CORES:
            return
    raise Failed("the nodes are still busy two minutes after a write")


@contextlib.contextmanager
def measured(cluster: Cluster, what: str) -> Iterator[None]:
    for node in cluster.nodes:
        # This resets the peak.
        pathlib.Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
    before, began = [memory_mib(node, "VmRSS") for node in cluster.nodes], time.monotonic()
    yield
    cluster.must_run()
    note(f"{what}: {time.monotonic() - began:.2f} s, from {before} to {[memory_mib(it) for it in cluster.nodes]} MiB")


def redis_values(connection: Connection) -> None:
    one, other = value(1), value(2)
    steps: list[tuple[tuple[object, ...], object]] = [
        (("SET", "s", one), OK), (("GETSET", "s", other), ("$", one)), (("GETDEL", "s"), ("$", other)),
        (("SET", "s", one[:-1]), OK), (("APPEND", "s", one[-1:]), number(VALUE_BYTES)), (("GET", "s"), ("$", one)),
        (("RPUSH", "l", one, other), number(2)), (("LPOP", "l"), ("$", one)),
        (("HSET", "h", one, other), number(1)), (("HGET", "h", one), ("$", other)),
        (("SADD", "e", one, other), number(2)), (("SISMEMBER", "e", other), number(1)),
        (("ZADD", "z", 1, one, 2, other), number(2)), (("ZRANGE", "z", 0, 0), ("*", [("$", one)])),
        (("XADD", "x", "1-1", "f", one[:-64]), ("$", b"1-1")),
        (("EVAL", "return redis.call('RPOP', KEYS[1])", 1, "l"), ("$", other)),
        (("DEL", "s", "h", "e", "z", "x"), number(5)),
    ]
    for words, expected in steps:
        if (reply := connection.call(*words)) != expected:
            raise Failed(f"{words[0]} of 16 MiB gets {str(reply)[:300]}")


def redis_writes(cluster: Cluster, connection: Connection, count: int) -> None:
    entries = pairs(count)
    keys, words = [key for key, _ in entries], [word for pair in entries for word in pair]
    sets = "for n = 1, #KEYS do redis.call('SET', KEYS[n], ARGV[n]) end return #KEYS"
    deletes = "for n = 1, #KEYS do redis.call('DEL', KEYS[n]) end return #KEYS"
    pushes = [("MULTI",), *(("RPUSH", "list", data) for _, data in entries), ("EXEC",)]
    steps: list[tuple[str, list[Any], object]] = [
        ("MSET", [("MSET", *words)], OK),
        ("a script that deletes", [("EVAL", deletes, count, *keys)], number(count)),
        ("a script that sets", [("EVAL", sets, count, *keys, *words[1::2])], number(count)),
        ("DEL", [("DEL", *keys)], number(count)),
        ("MULTI", pushes, ("*", [number(length + 1) for length in range(count)])),
        ("HSET", [("HSET", "hash", *words)], number(count)),
    ]
    for name, commands, expected in steps:
        if commands[0][0] == "EVAL":
            # The script needs half of its time limit. It has a low priority, and three nodes share the cores.
            wait_until_idle(cluster)
        with measured(cluster, f"{name}, {count} keys"):
            reply = connection.pipeline(commands)[-1]
        check(reply == expected, f"{name} of {count} keys" + ("" if reply == expected else f": {str(reply)[:300]}"))
    connection.call("DEL", "list", "hash")


def etcd_writes(cluster: Cluster, node: Node, count: int) -> None:
    puts = [{"request_put": {"key": text(key), "value": text(data[:-16])}} for key, data in pairs(count)]
    with measured(cluster, f"etcd's transaction, {count} keys"):
        reply = etcd(node, "kv/txn", {"success": puts})
    check(len(reply.get("responses", ())) == count, f"etcd's transaction of {count} keys {reply.get('message', '')}")
    prefix = {"key": text(b"k/"), "range_end": text(b"k0")}
    watch = http.client.HTTPConnection(cluster.nodes[0].address, timeout=60)
    watch.request("POST", "/v3/watch", json.dumps({"create_request": prefix}))
    events = watch.getresponse()
    events.readline()
    with measured(cluster, f"etcd's delete, {count} keys"):
        reply = etcd(node, "kv/deleterange", prefix)
    seen = events.readline().count(b'"DELETE"') if "deleted" in reply else reply
    check(seen == count, f"etcd deletes {count} keys in one revision, and a watcher gets {seen} events")
    watch.close()


def native_writes(cluster: Cluster, node: Node, count: int) -> None:
    messages, stub = kv(node)
    changes = kv(cluster.nodes[1])[1].Watch(messages.WatchRequest(bucket="native"), timeout=120)
    next(changes)
    write = batch(node, "native", pairs(count))
    with measured(cluster, f"a batch, {count} keys"):
        write()
    seen = len(next(message for message in changes if message.events).events)
    check(seen == count, f"a watcher gets {seen} of the {count} changes of a batch")
    changes.cancel()
    with measured(cluster, f"a range delete, {count} keys"):
        deleted = stub.DeleteRange(messages.DeleteRangeRequest(bucket="native", range={"prefix": b"k/"})).deleted
    check(deleted == count, f"a range delete removes {deleted} of {count} keys")


def kinds(cluster: Cluster, _: pathlib.Path) -> None:
    before = elections(cluster)
    drey(cluster.nodes[0], "create", "native")
    for node in cluster.nodes:
        with measured(cluster, f"values of 16 MiB through {node.name}"):
            redis_values(Connection(node.address, 60))
            request(node, "PUT", "/v1/buckets/native/keys/v", value(1))
            check(request(node, "GET", "/v1/buckets/native/keys/v") == (200, value(1)), "HTTP returns a value")
            reply = etcd(node, "kv/put", {"key": text(b"v"), "value": text(value(2))})
            found = etcd(node, "kv/range", {"key": text(b"v")}).get("kvs", [reply])[0]
            check(found.get("value") == text(value(2)), "etcd's API returns a value")
    for count, node in [(KEYS // 10, cluster.nodes[0]), *((KEYS, node) for node in cluster.nodes)]:
        redis_writes(cluster, Connection(node.address, 60), count)
        etcd_writes(cluster, node, count)
        native_writes(cluster, node, count)
    check(elections(cluster) == before, f"there were {elections(cluster) - before} elections")


def linearity(cluster: Cluster, _: pathlib.Path) -> None:
    """Changes the same keys in ten writes and in one. A single small write would leave its work to later flushes."""
    drey(cluster.nodes[0], "create", "linear")
    messages, stub = kv(cluster.nodes[0])
    for count in (KEYS // 10, KEYS):
        parts = [pairs(KEYS)[at:at + count] for at in range(0, KEYS, count)]
        writes = [batch(cluster.nodes[0], "linear", part) for part in parts]
        with measured(cluster, f"{KEYS} keys in batches of {count}"):
            for write in writes:
                write()
        ranges = [{"start": part[0][0], "end": part[-1][0] + b"!"} for part in parts]
        deletes = [messages.DeleteRangeRequest(bucket="linear", range=keys) for keys in ranges]
        with measured(cluster, f"{KEYS} keys in range deletes of {count}"):
            deleted = sum(stub.DeleteRange(delete).deleted for delete in deletes)
        check(deleted == KEYS, f"ranges of {count} keys delete {deleted}")


def refusals(cluster: Cluster, _: pathlib.Path) -> None:
    connection = Connection(cluster.nodes[1].address, 60)
    connection.call("SELECT", 2)
    five = [word for key in range(5) for word in (key, value(1))]
    fills = "for n = 1, ARGV[1] + 0 do redis.call('SET', n, ARGV[2]) end"
    streams = "for n = 1, ARGV[1] + 0 do redis.call('XADD', n, '*', 'f', ARGV[2]) end"
    changes = "for n = 1, #ARGV do redis.call('SET', n, ARGV[n] .. '!') end"
    sets = [("MULTI",), *(("ZADD", key, 1, data[:230]) for key, data in pairs(KEYS)), ("EXEC",)]
    for name, commands, limit in [
        ("a value", [("SET", "k", value(1) + b"!")], VALUE_BYTES),
        ("an element", [("RPUSH", "k", "first", value(1) + b"!")], VALUE_BYTES),
        ("the bytes of a command", [("MSET", *five)], WRITE_BYTES),
        ("the keys of a command", [("MSET", *(word for key in range(KEYS + 1) for word in (key, 1)))], KEYS),
        ("a transaction", [("MULTI",), *(("SET", key, value(1)) for key in range(5)), ("EXEC",)], WRITE_BYTES),
        ("the bytes of a script", [("EVAL", fills, 0, 5, value(1))], "64 MiB"),
        ("the keys of a script", [("EVAL", fills, 0, KEYS + 1, 1)], KEYS),
        ("the changed arguments of a script", [("EVAL", changes, 0, *(data for _, data in pairs(KEYS)))], "--memory"),
        ("the collections of a script", [("EVAL", streams, 0, KEYS, value(1, 150))], "256 MiB"),
        ("the collections of a transaction", sets, "256 MiB"),
    ]:
        with measured(cluster, name):
            kind, said = connection.pipeline(commands)[-1]
        is_refused = kind == "-" and str(limit).encode() in said and connection.call("DBSIZE") == number(0)
        check(is_refused, f"{name} above the limit has no effect: {said[:200]!r}")


def copies(cluster: Cluster, directory: pathlib.Path) -> None:
    node = cluster.nodes[0]
    drey(node, "create", "past", "--history", "1h")
    first = batch(node, "past", [(b"%d" % key, value(1, VALUE_BYTES - 1)) for key in range(4)])().version
    expected = digest(node, "past")
    drey(node, "set", "past", "0", "-", given=value(2))
    drey(node, "revert", "past", "--to", first, "--yes")
    check(digest(node, "past") == expected, "a revert brings a large value back")
    connection = Connection(node.address, 60)
    connection.pipeline([("SELECT", 3), ("SET", "s", value(1)), ("HSET", "h", value(1), value(2))])
    connection.call("ZADD", "z", 1, value(1)[:-1] + b"a", 2, value(1)[:-1] + b"b")

    def has_collections(address: str, bucket: str) -> bool:
        commands = [("SELECT", bucket), ("GET", "s"), ("HGET", "h", value(1)), ("ZSCORE", "z", value(1)[:-1] + b"b")]
        return bool(Connection(address, 60).pipeline(commands) == [OK, ("$", value(1)), ("$", value(2)), ("$", b"2")])

    for bucket in ("past", "db3"):
        drey(node, "backup", "save", directory / f"{bucket}.drey", bucket)
        drey(node, "backup", "restore", directory / f"{bucket}.drey", f"{bucket}={bucket}-restored")
        drey(node, "export", bucket, directory / f"{bucket}.jsonl")
        drey(node, "create", f"{bucket}-imported")
        drey(node, "import", f"{bucket}-imported", directory / f"{bucket}.jsonl")
    for copy in ("restored", "imported"):
        is_whole = digest(node, f"past-{copy}") == expected and has_collections(node.address, f"db3-{copy}")
        check(is_whole, f"large values and elements are {copy}")


def small_writes(address: str, is_running: Callable[[], bool], begins: float, every: float) -> list[float]:
    """Returns the latencies of one client's writes. With `every`, a late write counts from when it was due."""
    connection, latencies, due = Connection(address), [], begins
    while is_running():
        time.sleep(max(due - time.monotonic(), 0))
        if (reply := connection.call("SET", "small", "1")) != OK:
            raise Failed(f"a small write gets {reply}")
        latencies.append(time.monotonic() - due)
        due = due + every if every else time.monotonic() + 0.005
    return latencies


def p99s(address: str, is_running: Callable[[], bool]) -> str:
    """Measures a client that waits for each reply, and writes that come every 10 ms however long they take."""
    def p99_ms(latencies: list[float]) -> int:
        return round(sorted(latencies)[len(latencies) * 99 // 100] * 1000)

    send, now = functools.partial(small_writes, address, is_running), time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(SMALL_CLIENTS + 1) as pool:
        waiting = pool.submit(send, now, 0)
        steady = [pool.submit(send, now + client / 100, SMALL_CLIENTS / 100) for client in range(SMALL_CLIENTS)]
    of_steady = [latency for client in steady for latency in client.result()]
    return f"{p99_ms(waiting.result())} ms for one client, and {p99_ms(of_steady)} ms for 100 a second"


def stream(address: str, stubs: str, count: int, size: int) -> None:
    """Runs in a process of its own, so that Python does not delay the small writes."""
    generate_stubs(pathlib.Path(stubs))
    entries = [(b"k/%08d" % key, random.Random(key).randbytes(size)) for key in range(count)]
    write = batch(Node("", address, None, None), "stream", entries)
    for _ in range(4):
        write()


def neighbor(cluster: Cluster, directory: pathlib.Path) -> None:
    drey(cluster.nodes[0], "create", "stream")
    address, before = cluster.nodes[1].address, elections(cluster)
    timer = threading.Timer(3, lambda: None)
    timer.start()
    note(f"alone, the p99 of small writes through n2 is {p99s(address, timer.is_alive)}")
    sizes = [(4, VALUE_BYTES - 16), (KEYS, WRITE_BYTES // KEYS - 14)]
    for node, (count, size) in itertools.product(cluster.nodes[:2], sizes):
        with concurrent.futures.ProcessPoolExecutor(1, mp_context=multiprocessing.get_context("spawn")) as pool:
            writes = pool.submit(stream, node.address, str(directory / "stubs"), count, size)
            with measured(cluster, f"four writes of {count} keys to another group, through {node.name}"):
                note(p99s(address, lambda running=writes: not running.done()))  # type: ignore[misc]
            writes.result()
    check(elections(cluster) == before, f"there were {elections(cluster) - before} elections")


def shared_link(cluster: Cluster, directory: pathlib.Path) -> None:
    """With one leader for all groups, small and large writes reach each follower in the same frames."""
    leader, followers = cluster.nodes[1], cluster.nodes[::2]
    drey(leader, "create", "stream", "--if-not-exists")
    drey(leader, "transfer", leader.name)
    with concurrent.futures.ProcessPoolExecutor(1, mp_context=multiprocessing.get_context("spawn")) as pool:
        writes = pool.submit(stream, leader.address, str(directory / "stubs"), KEYS, WRITE_BYTES // KEYS - 14)
        with measured(cluster, f"four writes of {KEYS} keys to another group of the same leader"):
            note(p99s(leader.address, lambda: not writes.done()))
        writes.result()
    wait_until_idle(cluster)
    # An idle node returns freed memory within a second.
    time.sleep(3)
    excess = [memory_mib(node, "VmRSS") - memory_mib(leader, "VmRSS") for node in followers]
    check(max(excess) < WRITE_BYTES >> 20, f"afterwards, the followers have {excess} MiB more than the leader")


def newcomer(cluster: Cluster, directory: pathlib.Path) -> None:
    drey(cluster.nodes[0], "create", "copied")
    batch(cluster.nodes[0], "copied", [(b"%d" % key, value(key, VALUE_BYTES - 1)) for key in range(2)])()
    node = Node("n4", f"127.0.0.1:{free_ports(1)[0]}", directory / "n4", directory / "n4.log", OPTIONS, WITHIN)
    cluster.nodes.append(node)
    node.start(None, "--join", cluster.nodes[0].address)
    for _ in range(600):
        cluster.must_run()
        with contextlib.suppress(OSError):
            if request(node, "GET", "/v1/buckets/copied/keys/1?read=local")[1] == value(1, VALUE_BYTES - 1):
                return check(True, "a new member gets large values")
        time.sleep(0.2)
    raise Failed("a new member does not get large values")


PARTS = {part.__name__: part for part in (kinds, linearity, refusals, copies, neighbor, shared_link, newcomer)}


def script(arguments: argparse.Namespace, cleanup: contextlib.ExitStack, directory: pathlib.Path) -> None:
    (directory / "stubs").mkdir()
    generate_stubs(directory / "stubs")
    options = [*OPTIONS, "--engine", arguments.engine]
    cluster = Cluster(directory, [directory / name for name in ("n1", "n2", "n3")], options)
    cleanup.callback(cluster.kill)
    for node in cluster.nodes:
        # All groups share one storage thread.
        node.within, node.shards = WITHIN, 1
    cluster.start()
    # The leaders are spread evenly after that.
    time.sleep(16)
    for name in arguments.only or PARTS:
        PARTS[name](cluster, directory)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--engine", choices=["lsm", "btree"], default="lsm")
    parser.add_argument("--only", choices=list(PARTS), action="append")
    run_scenario(functools.partial(script, parser.parse_args()), seconds_max=1_800)

"""Measures what a round trip of 80 ms between the members costs. The clients are near their node."""

import base64
import functools
import http.client
import itertools
import json
import os
import statistics
import subprocess
import time

from cluster import PROGRAM, Node, free_ports
from delaying_proxy import DelayingProxy
from harness import Failed, check, note, run_scenario
from resp import Connection

ROUND_TRIP_S = 0.08
COPY_MIB = 256
VALUE_BYTES = 64 << 10
PIPELINED = 50
REPETITIONS = 3


class Member(Node):
    """A node that the others reach through a proxy."""

    def __init__(self, cleanup, directory, name):
        address = f"127.0.0.1:{free_ports(1)[0]}"
        self.proxy = DelayingProxy(address)
        super().__init__(name, address, directory / name, directory / f"{name}.log",
                         ["--advertise", self.proxy.address])
        cleanup.callback(self.wait)
        cleanup.callback(self.kill)

    def drey(self, *words):
        subprocess.run([PROGRAM, "--server", self.address, *words], capture_output=True, check=True)

    def http(self, method, path, body=None):
        connection = http.client.HTTPConnection(self.address, timeout=30)
        try:
            connection.request(method, path, json.dumps(body) if isinstance(body, dict | list) else body)
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        if response.status != 200:
            raise ConnectionError(f"{method} {path}: {response.status} {content}")
        return content

    def until_ready(self):
        for _ in range(6000):
            try:
                return self.http("GET", "/readyz")
            except OSError:
                time.sleep(0.05)
        raise Failed(f"{self.name} does not get ready")


def set_round_trip(members, seconds):
    for member in members:
        member.proxy.delay_s = member.proxy.return_delay_s = seconds / 2


def seconds_of(call):
    begun = time.monotonic()
    call()
    return time.monotonic() - begun


def measure_copies(cleanup, directory):
    source = Member(cleanup, directory, "source")
    source.start(None)
    source.until_ready()
    redis = Connection(source.address)
    for batch in range((COPY_MIB << 20) // VALUE_BYTES // 16):
        redis.pipeline([("SET", f"{batch}-{number}", os.urandom(VALUE_BYTES)) for number in range(16)])
    times = {0: [], ROUND_TRIP_S: []}
    for number, round_trip_s in enumerate(list(times) * REPETITIONS):
        replica = Member(cleanup, directory, f"replica{number}")
        set_round_trip([source, replica], round_trip_s)
        replica.start(None, "--join", source.proxy.address, "--non-voting")
        times[round_trip_s].append(seconds_of(replica.until_ready))
        set_round_trip([source], 0)
        replica.kill()
        source.drey("remove", replica.name)
    source.kill()
    near, far = (COPY_MIB / statistics.median(seconds) for seconds in times.values())
    check(far >= near / 2, f"a member that joins copies {far:.0f} MiB/s from afar, and {near:.0f} MiB/s nearby")


def redis_calls(member):
    redis = Connection(member.address)

    def pipeline(commands, times=1):
        replies = redis.pipeline(commands * times)
        if errors := [text for kind, text in replies if kind == "-"]:
            raise Failed(f"{commands}: {errors[0]}")

    def watch_and_exec():
        pipeline([("WATCH", "w")])
        pipeline([("MULTI",), ("SET", "w", 1), ("EXEC",)])

    script = "redis.call('INCR', KEYS[1]); return redis.call('LPUSH', KEYS[2], 'x')"
    once = {"SET": [("SET", "k", 1)], "GET": [("GET", "k")], "INCR": [("INCR", "n")], "HSET": [("HSET", "h", "f", 1)],
            "HGET": [("HGET", "h", "f")], "a script": [("EVAL", script, 2, "n", "l")],
            "MULTI": [("MULTI",), ("INCR", "n"), ("LPUSH", "l", "x"), ("EXEC",)],
            "SET and GET": [("SET", "k", 1), ("GET", "k")], "INCR and EXPIRE": [("INCR", "n"), ("EXPIRE", "n", 99)],
            "HSET and GET": [("HSET", "h", "f", 1), ("GET", "k")], "LPUSH and RPOP": [("LPUSH", "l", 1), ("RPOP", "l")],
            "PUBLISH": [("PUBLISH", "c", 1)], "SET and PUBLISH": [("SET", "k", 1), ("PUBLISH", "c", 1)]}
    calls = {name: functools.partial(pipeline, commands) for name, commands in once.items()}
    calls |= {f"{name}, {PIPELINED} times": functools.partial(pipeline, commands, PIPELINED)
              for name, commands in once.items()}
    return calls | {"WATCH, then MULTI": watch_and_exec}


def http_calls(member):
    key = base64.b64encode(b"k").decode()
    put = {"key": key, "value": key}
    requests = {
        "REST: put": ("PUT", "/v1/buckets/default/keys/r", "v"), "REST: get": ("GET", "/v1/buckets/default/keys/r"),
        "etcd: put": ("POST", "/v3/kv/put", put), "etcd: range": ("POST", "/v3/kv/range", {"key": key}),
        "etcd: txn": ("POST", "/v3/kv/txn", {"compare": [{"key": key, "target": "VALUE", "value": key}],
                                             "success": [{"requestPut": put}]}),
        "etcd: lease": ("POST", "/v3/lease/grant", {"TTL": 60}),
        "Consul: put": ("PUT", "/v1/kv/k", "v"), "Consul: get": ("GET", "/v1/kv/k"),
        "Consul: session": ("PUT", "/v1/session/create", {})}
    return {name: functools.partial(member.http, *request) for name, request in requests.items()}


def measure_calls(cleanup, directory):
    members = [Member(cleanup, directory, name) for name in ("leader", "follower", "third")]
    for member in members:
        priority = ["--leader-priority", "100"] if member.name == "leader" else []
        member.start(",".join(f"{one.name}={one.proxy.address}" for one in members), *priority)
    for member in members:
        member.until_ready()
    members[0].drey("transfer", "leader")
    set_round_trip(members, ROUND_TRIP_S)
    trips = {}
    for member in members[:2]:
        for name, call in itertools.chain(redis_calls(member).items(), http_calls(member).items()):
            call()
            seconds = statistics.median(seconds_of(call) for _ in range(REPETITIONS))
            trips.setdefault(name, []).append(seconds / ROUND_TRIP_S)
    for name, (at_leader, at_follower) in trips.items():
        note(f"{name}: {at_leader:.1f} round trips at the leader, and {at_follower:.1f} at a follower")
    blocks, scripts = (trips[f"{name}, {PIPELINED} times"] for name in ("MULTI", "a script"))
    check(all(block <= 2 * script for block, script in zip(blocks, scripts, strict=True)),
          "pipelined transactions have at least half of the rate of pipelined scripts")


def script(cleanup, directory):
    measure_calls(cleanup, directory)
    measure_copies(cleanup, directory)


if __name__ == "__main__":
    run_scenario(script, seconds_max=1200)

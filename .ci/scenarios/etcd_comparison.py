"""Sends the same seeded requests to etcd and to one node of drey, and compares the responses."""

import argparse
import contextlib
import functools
import shutil

from cluster import Cluster
from etcd_calls import Calls, methods, response_class
from etcd_differences import Tally, plain
from etcd_gateway import Gateway, faults_of_last_headers, spell
from etcd_peer import start_etcd
from etcd_requests import LEASES, TTL_MAX_S, Requests
from etcd_stream_comparison import keep_alive, observe, snapshot, stream_large_range, stream_range
from etcd_watch_comparison import watch, watch_as_json, watch_large_values
from google.protobuf import json_format
from harness import check, note, run_scenario
from service import grpc, until_answered

# Each round starts with empty keyspaces.
ROUND_REQUESTS = 5_000
DIVERGED_ROUNDS_MAX = 5
JSON_SHARE = 0.15
EVERYTHING = {"key": b"\0", "range_end": b"\0"}
LOCK_NAMES = [b"", b"lock", b"the/election"]
ODD_BODIES = ["", "{", "[]", "null", '{"key":"!"}', '{"key":[97]}', '{"key":1}', '{"Key":"YQ=="}',
              '{"k\\u0065y":"\\u0059Q=="}', *(f'{{"key":"YQ==",{rest}}}' for rest in (
                  "", '"limit":"x"', '"limit":1.0', '"limit":1.5', '"limit":true', '"limit":9223372036854775808',
                  '"count_only":"true"', '"count_only":1', '"count_only":false'))]


class Diverged(Exception):
    """The keyspaces differ, so further responses would differ as well."""


def attempt(calls, name, fields):
    try:
        return plain(calls(name, **fields))
    except grpc.RpcError as error:
        return {"code": error.code().name, "message": error.details()}


def state_of(calls):
    leases = sorted(lease.ID for lease in calls("LeaseLeases").leases)
    return attempt(calls, "Range", EVERYTHING), leases


def outcome_of(response):
    fields = [field.name for field, _ in response.ListFields() if field.name not in ("header", "ID")]
    return " ".join(["ok", *fields])


class Pair:
    """A keyspace in etcd and one in drey. The requests depend only on the seed and on etcd's responses."""

    def __init__(self, servers, random, tally):
        self.servers, self.random, self.tally = servers, random, tally
        self.gateways = [Gateway(calls) for calls in servers]
        self.leaders = [{}]
        self.writes = {
            self.step("Put", random.put): 180,
            self.step("DeleteRange", random.delete_range): 40,
            self.step("Txn", random.txn): 250,
            self.step("LeaseGrant", random.grant): 40,
            self.step("LeaseRevoke", random.lease): 10,
        }
        self.steps = self.writes | {
            self.step("Range", random.range): 280,
            self.step("Range", EVERYTHING.copy): 10,
            self.step("Txn", random.huge_txn): 3,
            self.step("Compact", random.compact): 10,
            self.step("LeaseKeepAlive", random.lease): 10,
            self.step("LeaseTimeToLive", lambda: random.lease() | random.some(0.7, keys=True)): 25,
            self.step("LeaseLeases", dict): 5,
            self.step("Watch", lambda: {"create_request": random.watch()}): 5,
            self.step("Leader", lambda: {"name": random.choice(LOCK_NAMES)}): 8,
            self.step("Proclaim", lambda: self.leader() | {"value": random.randbytes(2)}): 8,
            self.step("Resign", self.leader): 5,
            self.acquire: 15,
            self.grant_briefly: 4,
            self.post_odd_body: 4,
            lambda: watch(self): 7,
            lambda: watch_as_json(self): 2,
            lambda: watch_large_values(self): 0.2,
            lambda: stream_range(self): 30,
            lambda: stream_large_range(self): 0.3,
            lambda: keep_alive(self): 3,
            lambda: observe(self): 1,
            lambda: snapshot(self): 0.3,
        }

    def step(self, name, make_fields):
        return lambda: self.call(name, make_fields())

    def run(self, steps, count):
        for step in self.random.choices(list(steps), steps.values(), k=count):
            step()

    def write(self, count):
        self.run(self.writes, count)

    def count(self, name, outcome):
        self.tally.requests += 1
        self.tally.outcomes[f"{name}: {outcome}"] += 1

    def call(self, name, fields):
        """Compares the responses to a request. Returns that of etcd, or None after an error."""
        send = self.call_json if self.random.chance(JSON_SHARE) else self.call_grpc
        response = send(name, fields)
        if response:
            self.random.revision = max(self.random.revision, response.header.revision)
            if name == "Compact":
                self.random.compacted = fields["revision"]
            elif name == "Range":
                self.random.records |= {record.key: record for record in response.kvs}
        return response

    def call_grpc(self, name, fields):
        expected, actual = (attempt(calls, name, fields) for calls in self.servers)
        response = None if "code" in expected else response_class(name)(**expected)
        self.count(name, outcome_of(response) if response else expected["message"])
        self.compare(name, fields, expected, actual)
        return response

    def call_json(self, name, fields):
        request = spell(self.random, name, fields)
        expected, actual = (gateway.post(*request, methods()[name].server_streaming) for gateway in self.gateways)
        body = expected["body"].get("result", expected["body"])
        response = None if "code" in body else json_format.ParseDict(body, response_class(name)())
        self.count(name, outcome_of(response) if response else body["message"])
        self.tally.outcomes[f"of these as JSON, with status {expected['status']}"] += 1
        self.compare_headers(name, request)
        self.compare(f"{name} as JSON", request, expected, actual)
        return response

    def compare_headers(self, name, request):
        self.tally.compare(f"headers of {name}", request, [], faults_of_last_headers(*self.gateways))

    def compare(self, name, request, expected, actual):
        is_equal = self.tally.compare(name, request, expected, actual)
        if not is_equal and state_of(self.servers[0]) != state_of(self.servers[1]):
            raise Diverged

    def post_odd_body(self):
        body = self.random.choice(ODD_BODIES)
        responses = [gateway.post("/v3/kv/range", body) for gateway in self.gateways]
        self.count("Range", f"odd JSON, status {responses[0]['status']}")
        self.compare_headers("Range", body)
        for response in responses:
            # Go's parser varies its texts on purpose.
            if not response["body"].get("message", "etcdserver").startswith("etcdserver"):
                response["body"]["message"] = "a text of the parser"
        self.tally.compare(f"Range with {body}", body, *responses)

    def grant_briefly(self):
        """Lets the servers pick an id, and revokes the lease before its expiry can make them differ."""
        fields, responses = {"TTL": self.random.choice([-5, 0, 1, 2, 3, TTL_MAX_S])}, []
        for calls in self.servers:
            response = attempt(calls, "LeaseGrant", fields)
            attempt(calls, "LeaseRevoke", {"ID": response.get("ID")})
            responses.append(response | {"ID": response.get("ID", 0) > 0})
        self.count("LeaseGrant", "ok without an id")
        self.compare("LeaseGrant", fields, *responses)

    def acquire(self):
        """Locks or campaigns without waiting: the name is free, or the lease holds it already."""
        name = self.random.choice(LOCK_NAMES)
        holder = self.call("Leader", {"name": name})
        if holder and holder.kv.version == 1 and holder.kv.create_revision < self.random.compacted:
            # drey cannot tell any more whether the holder had to wait. See docs/etcd.md.
            return
        lease = int(holder.kv.key.rpartition(b"/")[2], 16) if holder else self.random.choice(LEASES)
        fields = {"name": name, "lease": lease}
        if self.random.chance(0.5):
            lock = self.call("Lock", fields)
            for _ in range(self.random.randrange(3)):
                self.call("Unlock", {"key": lock.key if lock else b""})
        elif won := self.call("Campaign", fields | self.random.some(0.5, value=b"me")):
            self.leaders = [*self.leaders[-1:], plain(won.leader)]
            self.call("Observe", {"name": name})

    def leader(self):
        # Without a lease, etcd would grant one with a random id.
        leader = {"lease": LEASES[0]} | self.random.choice(self.leaders)
        mistakes = self.random.some(0.07, key=b"", rev=self.random.revision, lease=self.random.choice(LEASES))
        return self.random.some(0.95, leader=leader | mistakes)


def run_round(directory, drey, random, tally, requests_end):
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, directory / "etcd", ignore_errors=True)
        # After a failure, its line for each refused request would bury the differences.
        cleanup.callback((directory / "etcd.log").unlink, missing_ok=True)
        etcd = Calls(start_etcd(cleanup, directory).address)
        cleanup.callback(etcd.channel.close)
        pair = Pair([etcd, drey], random, tally)
        while tally.requests < requests_end:
            pair.run(pair.steps, 1)
        pair.call("Range", EVERYTHING)


def script(options, cleanup, directory):
    cluster = Cluster(directory, [directory / "n1"], ["--min-free-disk", "0"])
    cleanup.callback(cluster.kill)
    cluster.start()
    address, tally, diverged = cluster.nodes[0].address, Tally(), 0
    until_answered(functools.partial(Calls(address), "Range", key=b"a"), 60, "the first read", cluster.must_run)
    while tally.requests < options.count and diverged < DIVERGED_ROUNDS_MAX:
        first = tally.requests
        drey, random = Calls(address, f"from-{first}" if first else None), Requests(f"{options.seed} {first}")
        try:
            run_round(directory, drey, random, tally, min(options.count, first + ROUND_REQUESTS))
        except Diverged:
            diverged += 1
            note(f"the keyspaces differ after request {tally.requests}")
    tally.report()
    check(not tally.different,
          f"{tally.requests} requests with seed {options.seed} get {tally.different.total()} different responses")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=100_000, help="the least number of requests")
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    run_scenario(functools.partial(script, arguments), seconds_max=300 + arguments.count // 40)

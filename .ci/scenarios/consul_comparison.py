"""Sends the same random calls to a real Consul and to drey, and then moves the keys there and back.

Status codes and bodies must be equal, except for the ids of sessions and the texts of 400 and 500. Indexes must have
the same order, and headers the same spelling. docs/consul.md and its design page list the other differences, which no
call here reaches.

usage: consul_comparison.py [SEED]
"""

import base64
import http.client
import itertools
import json
import random
import re
import subprocess
import sys
import urllib.parse
from collections import Counter

from etcd_endpoints import Endpoints
from harness import Failed, check, note, run_scenario
from header_comparison import header_faults
from polling import poll

CALLS = 3_000
# The script has a network of its own.
CONSUL = "127.0.0.1:8500"
KEYS = ["a", "a/", "a/b", "a/b/c", "a/c", "ab", "b/a b", "b/é+%", "b/<c>/d&", "b/\"'\\e\u0301"]
PREFIXES = ["a", "a/", "a/b", "b/", "none", "delayed/"]
UNKNOWN_SESSION = "00000000-0000-0000-0000-000000000001"
VERBS = ["set", "set", "set", "cas", "lock", "unlock", "get", "get-tree", "check-index", "check-session",
         "check-not-exists", "delete", "delete-tree", "delete-cas"]
# Clients match these parts of errors.
MATCHED = ["invalid session", "Invalid Session TTL", "No path to datacenter", "Missing key name"]
# drey does not compress replies, so they do not vary.
OPTIONAL_HEADERS = ["Vary"]
EQUAL_HEADERS = ["Allow", "Location", "X-Consul-Knownleader", "X-Consul-Lastcontact"]
MISTAKES = [
    *(("PUT", f"kv/a?{query}", "x") for query in (
        "flags=x", "flags=-1", f"flags={2**64}", "cas=", "cas=1&acquire=x", "acquire=", "acquire=x", "release=x",
        "dc=other", "ns=other", "stale&consistent", "index=x", "wait=5")),
    *(("PUT", "session/create", body) for body in (
        "{", "[]", '{"TTL": 10}', '{"ttl": "5s"}', '{"TTL": "25h"}', '{"TTL": "x"}', '{"Behavior": "x"}',
        '{"LockDelay": "x"}', '{"Checks": ["web"]}')),
    *(("PUT", "txn", body) for body in (
        "", "{}", "[]", "[{}]", '[{"KV": {"Verb": "x", "Key": "a"}}]', '[{"KV": {"Verb": "set"}}]',
        '[{"kv": {"verb": "set", "key": "a", "value": "!"}}]', '[{"KV": {"Verb": "lock", "Key": "a"}}]',
        '[{"KV": {"Verb": "set", "Key": "a", "Flags": -1}}]', json.dumps([{"KV": {"Verb": "get", "Key": "a"}}] * 129))),
    *((*line.split(), "") for line in (
        "GET kv/", "PUT kv/", "DELETE kv/", "DELETE kv/a?recurse&cas=1", "POST kv/a", "GET kv?keys", "PUT kv//a",
        "GET kv/a/../b", "GET txn", "GET session/create", "GET session/info/", "GET session/node/",
        "PUT session/renew/x", "PUT session/destroy/x", "GET kv/a?cached&consistent", "OPTIONS kv/a")),
]


class Side:
    """A store, with the ids and indexes that it has given out. All sides draw the same random numbers."""

    def __init__(self, address, seed):
        self.connection = http.client.HTTPConnection(address, timeout=30)
        self.chance = random.Random(seed)
        self.sessions = [UNKNOWN_SESSION]
        self.modified = {}
        self.indexes = {"keys": [], "sessions": []}
        self.last_reads = {}
        self.last_headers = None

    def send(self, method, path, body=""):
        self.connection.request(method, f"/v1/{path}", body.encode())
        response = self.connection.getresponse()
        return response.status, response.headers, response.read().decode(errors="backslashreplace")

    def session(self):
        return self.chance.choice(self.sessions[-3:] * 4 + [UNKNOWN_SESSION])

    def index(self, key):
        return self.chance.choice([0, 2**60, *[self.modified.get(key, 0)] * 4])

    def operation(self):
        verb = self.chance.choice(VERBS)
        key = self.chance.choice(PREFIXES if verb.endswith("tree") else KEYS)
        # If a value stays the same, Consul 1.7 reports an index that it does not store.
        value = base64.b64encode(self.chance.randbytes(self.chance.randint(5, 7))).decode()
        return {"KV": {"Verb": verb, "Key": key, "Value": value, "Flags": self.chance.choice([0, 3]),
                       "Index": self.index(key), "Session": self.session()}}

    def calls(self):
        pick = self.chance.choice
        for number in itertools.count():
            key = pick(KEYS)
            path = f"kv/{urllib.parse.quote(key, safe=pick(['', '/']))}"
            behavior = pick(["", "release", "delete"])
            if number % 100 == 0:
                yield "PUT", "session/create", json.dumps({"Behavior": behavior, "LockDelay": 60})
                yield "PUT", f"kv/delayed/{number}?acquire={self.sessions[-1]}", "1"
                yield "PUT", f"session/destroy/{self.sessions[-1]}", ""
                yield "PUT", f"kv/delayed/{number}?acquire={self.session()}", "2"
                lock = {"KV": {"Verb": "lock", "Key": f"delayed/{number}", "Session": self.session()}}
                yield "PUT", "txn", json.dumps([self.operation(), lock])
            condition = pick(["", f"cas={self.index(key)}", f"acquire={self.session()}", f"release={self.session()}"])
            listing = pick(["recurse", "keys", "keys&separator=/", "keys&separator=b/"])
            session = {"name": pick(["", "é\u2028"]), "Behavior": behavior, "LockDelay": pick([0, "0s"]),
                       "TTL": pick(["", "1h", "600.5s"]), **pick([{}, {"Checks": []}, {"NodeChecks": ["serfHealth"]}])}
            weighted = {
                ("PUT", f"{path}?flags={pick([0, 0, 2**64 - 1])}&{condition}", pick(["", "1", "é\0"])): 30,
                ("GET", f"{path}?{pick(['', 'raw', 'consistent', 'dc=dc1', 'index=1&wait=1ms'])}", ""): 14,
                ("GET", f"kv/{pick(['', *PREFIXES])}?{listing}", ""): 14,
                ("DELETE", pick([path, f"{path}?cas={self.index(key)}", f"kv/{pick(PREFIXES)}?recurse"]), ""): 5,
                ("PUT", "txn", json.dumps([self.operation() for _ in range(pick([1, 1, 2, 4]))])): 20,
                ("PUT", "session/create", json.dumps(session)): 2,
                ("PUT", f"session/{pick(['destroy', 'renew'])}/{self.session()}", ""): 3,
                ("GET", f"session/{pick(['list', 'node/n1', 'node/other', f'info/{self.session()}'])}", ""): 4,
                pick(MISTAKES): 8,
            }
            yield self.chance.choices(list(weighted), weighted.values())[0]

    def without_indexes(self, value):
        if isinstance(value, list):
            is_of_sessions = all(isinstance(item, dict) and "ID" in item for item in value)
            return list(map(self.without_indexes, sorted(value, key=lambda it: it["ID"]) if is_of_sessions else value))
        if not isinstance(value, dict):
            return value
        if "ModifyIndex" in value:
            self.modified[value.get("Key")] = value["ModifyIndex"]
            self.indexes["keys" if "Key" in value else "sessions"] += map(value.pop, ["CreateIndex", "ModifyIndex"])
        return {name: self.without_indexes(item) for name, item in value.items()}

    def outcome(self, method, path, body):
        status, headers, text = self.send(method, path, body)
        self.last_headers = headers
        if status in (301, 400, 413, 500):
            return status, headers["Location"], [part for part in MATCHED if part in text]
        if path == "session/create" and status == 200:
            self.sessions.append(json.loads(text)["ID"])
        if path.startswith("kv/") and method == "GET":
            self.check_index(path, int(headers["X-Consul-Index"]), text)
        text = re.sub(r"[0-9a-f]{8}-[0-9a-f-]{27}", lambda found: str(self.sessions.index(found[0])), text)
        text = re.sub(r"index \d+ != \d+", "index", text)
        names = [name for name in ("Index", "KnownLeader", "LastContact") if f"X-Consul-{name}" in headers]
        is_json = headers["Content-Type"] == "application/json"
        escapes = re.findall(r"\\u[0-9a-f]{4}", text)
        return status, names, escapes, self.without_indexes(json.loads(text)) if is_json else text

    def check_index(self, path, index, text):
        last_index, last_text = self.last_reads.get(path, (0, None))
        # Consul's own index can fall, after the deletion of a tree around the prefix.
        if self.connection.port != 8500 and (index < last_index or (index == last_index and text != last_text)):
            raise Failed(f"the index of {path} went from {last_index} to {index}")
        self.last_reads[path] = index, text
        if text.strip() not in ("", "[]"):
            self.indexes["keys"].append(index)


def compare(sides):
    statuses = Counter()
    for number, calls in enumerate(itertools.islice(zip(*(side.calls() for side in sides), strict=True), CALLS)):
        expected, found = (side.outcome(*call) for side, call in zip(sides, calls, strict=True))
        if expected != found:
            raise Failed(f"call {number}: {calls[1]}\nConsul: {expected}\ndrey:   {found}")
        if faults := header_faults(*(side.last_headers for side in sides), OPTIONAL_HEADERS, EQUAL_HEADERS):
            raise Failed(f"call {number}: {calls[1]}\nheaders: {faults}")
        statuses[found[0]] += 1
    note(f"{CALLS} calls agree: {dict(sorted(statuses.items()))}")
    for subject in ("keys", "sessions"):
        pairs = sorted(set(zip(*(side.indexes[subject] for side in sides), strict=True)))
        wrong = [(one, other) for one, other in itertools.pairwise(pairs) if one[0] == other[0] or one[1] >= other[1]]
        check(pairs and not wrong, f"{len(pairs)} indexes of {subject} have the same order; exceptions: {wrong[:3]}")


def move(cluster, real, own):
    def export(address):
        return subprocess.check_output(["consul", "kv", "export", f"-http-addr={address}"])

    for number in range(2_500):
        real.send("PUT", f"kv/many/{number}?flags={2**64 - 1 - number}", str(number) * (number % 300))
    before = export(CONSUL)
    cluster.drey("drop consul")
    cluster.drey(f"import consul://{CONSUL}")
    check(export(cluster.addresses[0]) == before, "after an import, `consul kv export` prints the same for both")
    real.send("DELETE", "kv/?recurse")
    own.send("PUT", "kv/new?flags=5", "written on drey")
    subprocess.run(["consul", "kv", "import", "-"], input=export(cluster.addresses[0]), capture_output=True, check=True)
    check(json.loads(cluster.drey(f"compare consul://{CONSUL}"))["keys"] > 2_500, "the way back loses nothing")


def script(cleanup, directory):
    seed = int(sys.argv[1]) if sys.argv[1:] else 1
    with (directory / "consul.out").open("wb") as log:
        command = ["consul", "agent", "-dev", "-node=n1", "-hcl", "disable_update_check = true"]
        cleanup.callback(cleanup.enter_context(subprocess.Popen(command, stdout=log, stderr=log)).kill)
    cluster = Endpoints(cleanup, directory)
    poll("Consul has registered itself", lambda: "passing" in Side(CONSUL, 0).send("GET", "health/node/n1")[2], 60,
         errors=(OSError,))
    sides = [Side(address, seed) for address in (CONSUL, cluster.addresses[0])]
    compare(sides)
    move(cluster, *sides)
    cluster.must_run()


if __name__ == "__main__":
    run_scenario(script, seconds_max=400)

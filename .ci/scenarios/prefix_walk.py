"""Sends all calls of all protocols with a grant on one prefix. Nothing outside it may show or change.

The calls and their arguments come from the descriptions of the protocols, so a new call is walked, too.

usage: prefix_walk.py [jwt]

With `jwt`, the caller has the token of an identity provider instead of a stored one.
"""

import base64
import contextlib
import http.client
import json
import random
import socket
import subprocess
import sys
import threading
import urllib.parse
from collections import Counter

import etcd_calls
from cluster import PROGRAM, Cluster
from google.protobuf import message_factory
from harness import check, note, run_scenario
from jwt_issuer import create_issuer
from polling import poll
from resp import Connection
from service import CHANNEL_OPTIONS, generate_stubs, grpc

# All foreign values have it, and the names of those foreign keys that no request has.
SECRET = "Q" * 12
FORMS_OF_SECRET = [b"Q" * 6, base64.b64encode(b"Q" * 6)]
BUCKETS = ["default", "past", "etcd", "consul"]
CREATORS = {"string": "SET {} {}", "list": "RPUSH {} {}", "hash": "HSET {} 1 {}", "set": "SADD {} {}",
            "sorted-set": "ZADD {} 1 {}", "geo": "GEOADD {} 1 1 {}", "stream": "XADD {} 1-1 1 {}"}
BOUNDS = ["in/string", "in/string", "in/list", "in/", "in0", "in", "out/string", "out/hash", "z", "\0", ""]
TRIES = 120
STREAM_S = 0.05
chance = random.Random(1)


class Scene:
    def __init__(self, cleanup, directory):
        self.cluster = Cluster(directory, [directory / "n1"], ["--min-free-disk", "0"])
        cleanup.callback(self.cluster.kill)
        self.cluster.start()
        self.address = self.cluster.nodes[0].address
        self.login = []
        poll("the node is ready", lambda: self.drey("create", "past", "--history", "1h", "--if-not-exists"), 60,
             errors=(subprocess.CalledProcessError,))
        etcd = etcd_calls.Calls(self.address)
        etcd("LeaseGrant", ID=1, TTL=3_600)
        etcd("Put", key=f"leased{SECRET}".encode(), value=SECRET.encode(), lease=1)
        self.drey("create", "consul", "--history", "1h")
        self.root = self.drey("token", "create", "root", "--admin")
        (directory / "token").write_text(self.root)
        self.login = ["--token-file", directory / "token"]
        grants = [f"--grant={name}/in/*:write" for name in BUCKETS]
        if sys.argv[1:] == ["jwt"]:
            self.drey("role", "create", "tenant", *grants)
            self.token = create_issuer(self.drey, directory, "tenant")
        else:
            self.token = self.drey("token", "create", "tenant", *grants)
        self.admin = self.redis(self.root)
        for prefix in ("out/", f"a{SECRET}", f"in0{SECRET}"):
            self.fill(prefix, SECRET)
        self.served = Counter()
        self.leaks = []

    def drey(self, *words):
        return subprocess.check_output([PROGRAM, "--server", self.address, *self.login, *words], text=True).strip()

    def redis(self, token):
        connection = Connection(self.address)
        assert connection.call("AUTH", token) == ("+", b"OK")
        return connection

    def fill(self, prefix, value):
        commands = [line for name in BUCKETS[::-1] for line in (["SELECT", name], ["SET", prefix + "string", value])]
        commands += [["DEL", *(prefix + kind for kind in CREATORS)]]
        commands += [line.format(prefix + kind, value).split() for kind, line in CREATORS.items()]
        replies = self.admin.pipeline([*commands, ["XGROUP", "CREATE", prefix + "stream", "1", "0"]])
        assert all(kind != "-" for kind, _ in replies), replies

    def keep_writing(self, stopped):
        """Gives streams something to leak."""
        connection = self.redis(self.root)
        while not stopped.wait(STREAM_S / 2):
            for name in BUCKETS:
                connection.pipeline([["SELECT", name], ["SET", f"busy{SECRET}", SECRET], ["PUBLISH", "out", SECRET]])

    def foreign_state(self):
        lines = [line for name in BUCKETS for line in self.drey("export", name, "-").splitlines()]
        rows = [{**row, "ttl_ms": "ttl_ms" in row} for row in map(json.loads, lines)]
        settings = [[row.get(field) for field in ("name", "grants", "max_bytes", "default_ttl_ms", "is_protected")]
                    for words in (["ls"], ["token", "ls"]) for row in map(json.loads, self.drey(*words).splitlines())]
        return [row for row in rows if not row["key"].startswith(("in/", "busy"))], settings

    def inspect(self, call, request, reply, is_served):
        self.served[call] += is_served
        if any(form in reply for form in FORMS_OF_SECRET):
            self.leaks.append(f"{call}: {request!r:.300}: {reply!r:.300}")


def random_message(descriptor, depth=0):
    def value(field):
        if field.message_type:
            return random_message(field.message_type, depth + 1)
        if field.enum_type:
            return chance.choice(field.enum_type.values).number
        choices = {field.TYPE_BYTES: [key.encode() for key in BOUNDS], field.TYPE_STRING: BUCKETS,
                   field.TYPE_BOOL: [True]}
        return chance.choice(choices.get(field.type, [1, 1, 2, 9, 60_000]))

    def is_set(field):
        is_central = field.name in ("bucket", "key", "keys", "name", "range", "ops", "success", "create_request")
        return depth < 4 and chance.random() < (0.95 if is_central else 0.25)

    def values(field):
        if field.message_type and field.message_type.GetOptions().map_entry:
            return dict([map(value, field.message_type.fields)])
        return [value(field)] if field.is_repeated else value(field)

    return {field.name: values(field) for field in descriptor.fields if is_set(field)}


def walk_grpc(scene, methods):
    channel = grpc.insecure_channel(scene.address, options=CHANNEL_OPTIONS)
    for method in methods:
        scene.fill("in/", "own")
        name = f"{method.containing_service.full_name}/{method.name}"
        waits = method.name in ("Watch", "Observe", "Lock", "Campaign")
        for _ in range(TRIES):
            fields = random_message(method.input_type)
            request = message_factory.GetMessageClass(method.input_type)(**fields).SerializeToString()
            parts = []
            try:
                parts.extend(channel.unary_stream(f"/{name}")(request, STREAM_S if waits else 30,
                                                              [("authorization", f"Bearer {scene.token}")]))
            except grpc.RpcError as error:
                scene.inspect(name, fields, repr((error.details(), error.trailing_metadata())).encode(), False)
            scene.inspect(name, fields, b"".join(parts), bool(parts))


def random_json(schema, schemas, name="", depth=0):
    if "$ref" in schema:
        return random_json(schemas[schema["$ref"].rsplit("/")[-1]], schemas, name, depth)
    choices = schema.get("oneOf") or schema.get("anyOf") or schema.get("allOf")
    if choices and "properties" not in schema:
        return random_json(chance.choice(choices), schemas, name, depth)
    if "enum" in schema or "const" in schema:
        return chance.choice(schema.get("enum") or [schema["const"]])
    kind = schema.get("type", "string")
    match kind[0] if isinstance(kind, list) else kind:
        case "object":
            return {key: random_json(of, schemas, key, depth + 1) for key, of in schema.get("properties", {}).items()
                    if key in [*schema.get("required", []), "key"] or (depth < 4 and chance.random() < 0.3)}
        case "array":
            return [random_json(schema.get("items", {}), schemas, name, depth)]
        case "string":
            return chance.choice(BUCKETS if name == "bucket" else BOUNDS)
        case "boolean":
            return True
    return chance.choice([1, 2, 9])


def fetch(scene, method, path, body=None):
    """Returns the status, the headers and the body, or the beginning of a stream."""
    timeout_s = STREAM_S if "/watch" in path or "wait" in path else 30
    status, headers, parts = 0, b"", []
    with contextlib.closing(http.client.HTTPConnection(scene.address, timeout=timeout_s)) as connection:
        with contextlib.suppress(TimeoutError):
            connection.request(method, path, body, {"Authorization": f"Bearer {scene.token}",
                                                    "Content-Type": "application/json"})
            response = connection.getresponse()
            status, headers = response.status, bytes(response.headers)
            while len(parts) < 100 and (part := response.read1()):
                parts.append(part)
        return status, headers, b"".join(parts)


def walk_rest(scene):
    document = json.loads(fetch(scene, "GET", "/openapi.json")[2])
    schemas = document["components"]["schemas"]
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            scene.fill("in/", "own")
            schema = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema")
            for _ in range(TRIES if "{bucket}" in path or "{key}" in path else 8):
                values = {"path": {}, "query": {}, "header": {}}
                for one in operation.get("parameters", []):
                    if one.get("required") or chance.random() < (0.5 if one["name"] in ("key", "prefix") else 0.15):
                        value = str(random_json(one["schema"], schemas, one["name"]))
                        values[one["in"]][one["name"]] = urllib.parse.quote(value.lower())
                target = f"{path.format(**values['path'])}?{'&'.join(map('='.join, values['query'].items()))}"
                body = schema and json.dumps(random_json(schema, schemas))
                status, headers, reply = fetch(scene, method.upper(), target, body)
                scene.inspect(f"{method} {path}", (target, body), headers + reply, status // 100 == 2)


def walk_consul(scene):
    def call(method, path, body=None):
        status, headers, reply = fetch(scene, method, f"/v1/{path}", body and json.dumps(body))
        area = path.split("/")[0]
        scene.inspect(f"consul {method} {area}", (path, body), headers + reply, status == 200)
        return status == 200 and reply

    as_root = {"X-Consul-Token": scene.root}
    with contextlib.closing(http.client.HTTPConnection(scene.address)) as connection:
        connection.request("PUT", "/v1/session/create", json.dumps({"Name": SECRET, "Behavior": "delete"}), as_root)
        foreign = json.load(connection.getresponse())["ID"]
        connection.request("PUT", f"/v1/kv/locked{SECRET}?acquire={foreign}", SECRET, as_root)
        assert json.load(connection.getresponse())
    before = scene.foreign_state()
    keys = [key for key in BOUNDS if key != "\0"]
    verbs = ["set", "cas", "lock", "unlock", "get", "get-tree", "get-or-empty", "check-index", "check-session",
             "check-not-exists", "delete", "delete-tree", "delete-cas"]
    for _ in range(10 * TRIES):
        session = chance.choice([foreign, json.loads(call("PUT", "session/create", {"TTL": "10s"}))["ID"]])
        options = ["recurse", "keys", "raw", "stale", "separator=/", "cas=0", "flags=1", "index=1&wait=1ms",
                   f"acquire={session}", f"release={session}"]
        query = "&".join(chance.sample(options, chance.randrange(3)))
        call(chance.choice(["GET", "PUT", "DELETE"]), f"kv/{chance.choice(keys)}?{query}")
        call("PUT", "txn", [{"KV": {"Verb": chance.choice(verbs), "Key": chance.choice(keys), "Session": session,
                                    "Index": chance.choice([0, 1])}} for _ in range(chance.choice([1, 2]))])
        call(*chance.choice([("GET", "session/list"), ("GET", f"session/info/{session}"), ("GET", "session/node/n1"),
                             ("PUT", f"session/renew/{session}"), ("PUT", f"session/destroy/{session}"),
                             ("GET", "agent/self")]))
    check(scene.foreign_state() == before, "no call of Consul's API has changed a foreign key")


def plain(reply):
    kind, content = reply
    if kind == "%":
        return {plain(name): plain(value) for name, value in content}
    return [plain(item) for item in content] if isinstance(content, list) else content.decode()


def random_words(argument, docs):
    flags = argument.get("flags", [])
    if "optional" in flags and chance.random() < 0.6:
        return []
    words = [argument["token"]] if "token" in argument else []
    kind = docs["group"] if docs["group"] in CREATORS else chance.choice(list(CREATORS))
    name = argument["name"]
    if argument["type"] in ("oneof", "block"):
        parts = argument["arguments"] if argument["type"] == "block" else [chance.choice(argument["arguments"])]
        words += [word for part in parts for word in random_words(part, docs)]
    elif name == "subcommand":
        words += [chance.choice([word.strip(".,") for word in docs["summary"].split() if word.isupper()])]
    elif argument["type"] == "key" or name in ("key", "newkey", "source", "destination", "argument", "channel"):
        words += [chance.choice(["in/", "out/"]) + kind]
    elif argument["type"] != "pure-token":
        known = {"timeout": ["0.001"], "milliseconds": ["1"], "numkeys": ["1", "2"], "cursor": ["0"],
                 "pattern": ["*", "in*", "in/*", "out/*", "out/*->1"], "bucket": BUCKETS}
        words += [chance.choice(known.get(name, ["0", "0", "1", "1", "-1", "9"]))]
    return words + (random_words(argument, docs) if "multiple" in flags and chance.random() < 0.4 else [])


def rest_of(connection, lines):
    """Sends inline commands, and returns all that the connection has received."""
    connection.socket.sendall("".join(f"{line}\r\n" for line in [*lines, "QUIT"]).encode())
    with connection.socket, connection.input:
        return connection.input.read()


def walk_redis(scene):
    scene.admin.call("HELLO", 3)
    for name, docs in plain(scene.admin.call("COMMAND", "DOCS")).items():
        # With this element, the patterns of SORT name a foreign key.
        scene.fill("in/", "string")
        lines = {" ".join([name, *(word for one in docs.get("arguments", []) for word in random_words(one, docs))])
                 for _ in range(TRIES // 4)}
        for form in ("{}", "MULTI\r\n{}\r\nEXEC", "EVAL 'return redis.pcall(unpack(ARGV))' 0 {}"):
            reply = rest_of(scene.redis(scene.token), [form.format(line) for line in sorted(lines)])
            scene.inspect(name, (form, lines), reply, b"string" in reply)


def script(cleanup, directory):
    generate_stubs(directory)
    import drey_pb2

    scene = Scene(cleanup, directory)
    before = scene.foreign_state()
    heard = {line: [] for line in ("PSUBSCRIBE __key*", "PSUBSCRIBE *", "CLIENT TRACKING ON BCAST", "MONITOR")}
    for line, parts in heard.items():
        connection = scene.redis(scene.token)
        connection.pipeline([["HELLO", 3], line.split()])
        connection.socket.settimeout(None)
        cleanup.callback(connection.socket.shutdown, socket.SHUT_RD)
        threading.Thread(target=parts.extend, args=(connection.input,), daemon=True).start()
    stopped = threading.Event()
    writer = threading.Thread(target=scene.keep_writing, args=(stopped,))
    writer.start()
    cleanup.callback(writer.join)
    cleanup.callback(stopped.set)

    walk_grpc(scene, [method for one in drey_pb2.DESCRIPTOR.services_by_name.values() for method in one.methods])
    walk_grpc(scene, etcd_calls.methods().values())
    walk_rest(scene)
    walk_redis(scene)
    check(before[0] and scene.foreign_state() == before, "no foreign key, no bucket and no grant has changed")
    walk_consul(scene)
    for line, parts in heard.items():
        scene.inspect(line, line, b"".join(parts), any(b"in/string" in part for part in parts))

    for leak in scene.leaks[:10]:
        note(leak)
    check(not scene.leaks, f"none of {len(scene.served)} calls shows a foreign name or value")
    usual = [*(f"drey.v1.Kv/{name}" for name in ("Get", "Put", "Batch", "Scan", "KeyHistory")),
             *(f"etcdserverpb.KV/{name}" for name in ("Range", "Put", "Txn")), "get /v1/buckets/{bucket}/keys",
             "consul GET kv", "consul PUT kv", "consul PUT txn",
             "get", "hgetall", "keys", "PSUBSCRIBE __key*", "CLIENT TRACKING ON BCAST"]
    refused = [name for name in usual if not scene.served[name]]
    check(not refused, f"calls within the prefix are served; exceptions: {refused}")
    scene.cluster.must_run()


if __name__ == "__main__":
    run_scenario(script, seconds_max=600)

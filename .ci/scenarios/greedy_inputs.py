"""The most expensive inputs of a tenant. Each function returns what one connection sends.

No connection reads a reply. The tenant may write to the buckets whose names begin with `greedy`.
"""

import base64
import json

import raw_http2 as h2

BUCKETS = [f"greedy-{number}" for number in range(4)]
KEYSPACE = "greedy-etcd"
LARGE = b"v" * (1 << 20)
# Each input with the number of its connections to a node.
INPUTS = {}


def connections(count):
    def register(function):
        INPUTS[function.__name__] = (function, count)
        return function
    return register


def command(*words):
    strings = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(strings) + b"".join(b"$%d\r\n%s\r\n" % (len(one), one) for one in strings)


def redis(token, *parts, bucket=0):
    return [command("AUTH", token), command("SELECT", BUCKETS[bucket % len(BUCKETS)]), *parts]


def stored_data():
    """Returns the commands that write what the inputs read."""
    return ([("SET", f"large-{number}", LARGE) for number in range(40)] + [("SET", "medium", LARGE[:15_000])]
            + [("RPUSH", "list", *[LARGE[:1_000]] * 1_000)] * 12)


def protobuf(*fields):
    """Encodes pairs of a field's number and its bytes."""
    def varint(number):
        return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)
    return b"".join(varint(number << 3 | 2) + varint(len(content)) + content for number, content in fields)


def stream(token, number, method, *messages, ends=True):
    """Returns the frames of a call of gRPC."""
    fields = h2.field("authorization", f"Bearer {token}") + h2.field("drey-bucket", KEYSPACE)
    body = b"".join(b"\0" + len(message).to_bytes(4, "big") + message for message in messages)
    parts = [body[at:at + h2.FRAME_BYTES_MAX] for at in range(0, len(body), h2.FRAME_BYTES_MAX)]
    frames = [h2.frame(h2.DATA, 0, 2 * number + 1, part) for part in parts]
    frames += [h2.frame(h2.DATA, h2.END_STREAM, 2 * number + 1)] if ends else []
    return h2.frame(h2.HEADERS, h2.END_HEADERS, 2 * number + 1, h2.headers(method) + fields) + b"".join(frames)


def grpc(*streams):
    """Returns a connection whose window lets no reply through."""
    return [h2.PREFACE + h2.frame(h2.SETTINGS, payload=h2.setting(h2.INITIAL_WINDOW_SIZE, 0)), *streams]


def http(token, request, body=b"", length=None):
    head = (f"{request} HTTP/1.1\r\nHost: drey\r\nAuthorization: Bearer {token}\r\ndrey-bucket: {KEYSPACE}\r\n"
            f"Content-Length: {length or len(body)}\r\n\r\n")
    return [head.encode(), body]


@connections(1_500)
def idle(token, _):
    return redis(token)


@connections(100)
def subscriptions(token, number):
    return redis(token, command("SUBSCRIBE", *[f"{number}-{channel}" for channel in range(1_024)]))


@connections(100)
def slow_patterns(token, number):
    if number % 10 == 9:
        return redis(token, *[command("PUBLISH", "0" * 4_000, "text"), command("SET", "0" * 4_000, "value")] * 50)
    kind = "__keyspace@greedy-0__:" if number % 2 else ""
    return redis(token, *[command("PSUBSCRIBE", f"{kind}*{number}?{pattern}*") for pattern in range(200)])


@connections(300)
def unread_messages(token, number):
    if number % 100 == 99:
        return redis(token, *[command("PUBLISH", "news", LARGE)] * 30)
    return redis(token, command("SUBSCRIBE", "news"))


@connections(64)
def blocked(token, _):
    return redis(token, command("XREAD", "BLOCK", 0, "STREAMS", "none", b"0" * 2_200_000 + b"1"), *[LARGE] * 4)


@connections(300)
def unfinished_requests(token, number):
    if number % 2:
        return http(token, f"PUT /v1/buckets/{BUCKETS[0]}/keys/k", LARGE, length=len(LARGE) + 1)
    return redis(token, b"*5\r\n$4\r\nMSET\r\n", *[b"$%d\r\n" % len(LARGE), LARGE, b"\r\n"] * 3)


@connections(300)
def many_arguments(token, _):
    return redis(token, *[b"EXISTS" + b" a" * 30_000 + b"\r\n", command("DEL", *[""] * 16_000)] * 2)


@connections(300)
def open_transactions(token, _):
    keys = [b"%4000d" % key for key in range(100)]
    return redis(token, command("WATCH", *keys), command("MULTI"), command("SET", "k", LARGE))


@connections(200)
def large_writes(token, number):
    value = LARGE if number % 4 == 0 else LARGE[:60_000]
    return redis(token, *[command("SET", f"written-{number % 8}", value)] * 4, bucket=number)


@connections(300)
def unread_replies(token, number):
    read = [command("MGET", "large-0", "large-1"), command("LRANGE", "list", 0, -1), command("GET", "medium") * 50,
            command("COMMAND", "DOCS"), command("CLIENT", "LIST")][number % 5]
    return redis(token, *[read] * 10)


@connections(100)
def unread_echoes(token, _):
    return redis(token, *[command("ECHO", LARGE * 3)] * 3)


@connections(40)
def scripts(token, number):
    source = "local t = {} for i = 1, 28 do t[i] = string.rep('x', 1e6) .. i end while true do end"
    return redis(token, command("EVAL", source, 0, LARGE), bucket=number)


@connections(300)
def unread_calls(token, number):
    keys = [(2, b"large-0"), (2, b"large-1")] if number % 2 else [(2, b"medium")]
    request = protobuf((1, BUCKETS[0].encode()), *keys)
    return grpc(*[stream(token, call, "Kv/GetMany", request) for call in range(100)])


@connections(300)
def full_windows(token, _):
    """Pipelines stop reading their requests while their replies are unread."""
    get = protobuf((3, protobuf((1, BUCKETS[0].encode()), (2, b"medium"))))
    padded = get + protobuf((99, LARGE[:15_000]))
    return grpc(*[stream(token, call, "Kv/Pipeline", *[padded] * 30, ends=False) for call in range(4)])


@connections(40)
def watchers(token, number):
    if number % 2:
        create = protobuf((1, protobuf((1, b"a" * 4_000), (2, b"z" * 4_000))))
        return grpc(stream(token, 0, "/etcdserverpb.Watch/Watch", *[protobuf((1, protobuf((1, b"k"))))] * 1_000,
                           *[create] * 4, ends=False))
    return grpc(*[stream(token, call, "Kv/Watch", protobuf((1, BUCKETS[0].encode()))) for call in range(1_000)])


@connections(40)
def whole_ranges(token, _):
    everything = base64.b64encode(b"\0").decode()
    return http(token, "POST /v3/kv/range", json.dumps({"key": everything, "range_end": everything}).encode())

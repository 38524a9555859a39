"""Compares the parts of the streams of etcd and drey. etcd_watch_comparison.py has the events of watches."""

import hashlib
import itertools
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from etcd_calls import TIMEOUT_S, Calls, request_of, response_class
from etcd_differences import plain
from etcd_gateway import spell
from etcd_requests import BOUNDS, LEASES
from google.protobuf.wrappers_pb2 import BytesValue
from service import grpc

if TYPE_CHECKING:
    from etcd_comparison import Pair

Fields = dict[str, Any]
LARGE_KEYS = {"key": b"parts/", "range_end": b"parts0"}


def responses_of(calls: Calls, name: str, fields: Fields) -> Iterator[Any]:
    return calls.stub(calls.channel.unary_stream, name)(request_of(name, fields), TIMEOUT_S, calls.metadata)


def range_parts(calls: Calls, fields: Fields) -> list[Any]:
    """Calls RangeStream, which the tested etcd does not define. Each response wraps one of Range as its first field."""
    call = calls.channel.unary_stream("/etcdserverpb.KV/RangeStream", None, BytesValue.FromString)
    responses = call(request_of("Range", fields).SerializeToString(), TIMEOUT_S, calls.metadata)
    return [response_class("Range").FromString(response.value) for response in responses]


def faults_of_range(parts: list[Any]) -> list[str]:
    """Returns where the parts differ from those that etcd 3.7 sends by its source, and that Kubernetes relies on."""
    faults = [f"part {number} has {sorted(plain(part))}" for number, part in enumerate(parts[:-1])
              if list(plain(part)) != ["kvs"]]
    return faults + (["the totals come without keys"] if len(parts) > 1 and not parts[-1].kvs else [])


def compare_range(pair: "Pair", fields: Fields) -> None:
    """Compares drey's RangeStream with etcd's Range."""
    etcd, drey = pair.servers
    results, parts = [], []
    for read in (lambda: [etcd("Range", **fields)], lambda: range_parts(drey, fields)):
        try:
            parts = read()
            results.append(plain(response_class("Range").FromString(b"".join(it.SerializeToString() for it in parts))))
        except grpc.RpcError as error:
            parts = []
            results.append({"code": error.code().name, "message": error.details()})
    pair.count("RangeStream", results[0].get("message", "ok in parts" if len(parts) > 1 else "ok in one part"))
    pair.tally.compare("RangeStream", fields, *results)
    pair.tally.compare("RangeStream framing", fields, [], faults_of_range(parts))


def stream_range(pair: "Pair") -> None:
    unsupported = {"sort_order", "sort_target", *BOUNDS}
    compare_range(pair, {name: value for name, value in pair.random.range().items() if name not in unsupported})


def stream_large_range(pair: "Pair") -> None:
    """Reads a range of several parts with each limit."""
    size = pair.random.randrange(150_000, 1_200_000)
    count = 2_000_000 // size + 2
    for number in range(count):
        pair.call("Put", {"key": b"parts/%02d" % number, "value": b"v" * size})
    for limit in range(count + 2):
        compare_range(pair, LARGE_KEYS | {"limit": limit})
    pair.call("DeleteRange", LARGE_KEYS)
    # Later reads of the past stay small.
    pair.call("Put", {"key": b"a"})
    pair.call("Compact", {"revision": pair.random.revision})


def keep_alive(pair: "Pair") -> None:
    """Renews several leases in one call, with gRPC and as JSON."""
    requests = [{"ID": pair.random.choice(LEASES)} for _ in range(pair.random.randint(2, 6))]
    results = []
    for calls in pair.servers:
        stub = calls.stub(calls.channel.stream_stream, "LeaseKeepAlive")
        messages = (request_of("LeaseKeepAlive", fields) for fields in requests)
        results.append(plain(stub(messages, TIMEOUT_S, calls.metadata)))
    pair.count("LeaseKeepAlive", "several in one call")
    pair.tally.compare("LeaseKeepAlive parts", requests, *results)
    request = spell(pair.random, "LeaseKeepAlive", requests[0])
    pair.tally.compare("LeaseKeepAlive chunks", request, *(list(it.lines(*request)) for it in pair.gateways))


def observe(pair: "Pair") -> None:
    """Follows an election through two proclamations and a change of its leader."""
    name = b"observed"
    pair.call("DeleteRange", {"key": name + b"/", "range_end": name + b"0"})
    pair.call("Put", {"key": name + b"/1", "value": b"first"})
    streams = [responses_of(calls, "Observe", {"name": name}) for calls in pair.servers]
    changes = [("Put", {"key": name + b"/1", "value": value}) for value in (b"second", b"third")]
    for change in [None, *changes]:
        if change:
            pair.call(*change)
        pair.tally.compare("Observe parts", change, *(plain(next(stream)) for stream in streams))
    pair.call("Put", {"key": name + b"/2", "value": b"successor"})
    pair.call("DeleteRange", {"key": name + b"/1"})
    pair.tally.compare("Observe parts", "a successor", *(plain(next(stream)) for stream in streams))
    pair.count("Observe", "several leaders")
    for stream in streams:
        stream.cancel()


def shape_of_snapshot(calls: Calls) -> Fields:
    """Returns the properties of a snapshot's parts that do not depend on the bytes of the database."""
    *parts, checksum = responses_of(calls, "Snapshot", {})
    following = [0, *itertools.accumulate(len(part.blob) for part in reversed(parts[1:]))][::-1]
    return {
        "some part has a header": any(part.HasField("header") for part in parts),
        "each part counts the bytes that follow": [part.remaining_bytes for part in parts] == following,
        "the last part is the checksum": plain(checksum) == {
            "blob": hashlib.sha256(b"".join(part.blob for part in parts)).digest()},
    }


def snapshot(pair: "Pair") -> None:
    # drey refuses the snapshot of an empty keyspace.
    pair.call("Put", {"key": b"a"})
    pair.count("Snapshot", "ok")
    pair.tally.compare("Snapshot parts", {}, *map(shape_of_snapshot, pair.servers))

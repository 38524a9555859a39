"""Compares the watches of etcd and drey. `pair` is a `Pair` of etcd_comparison.py."""

import contextlib

from etcd_gateway import spell
from etcd_transcript import Transcript

LARGE_KEYS = {"key": b"large", "range_end": b"largf"}


class Streams:
    """One stream on each server."""

    def __init__(self, pair):
        self.pair, self.random, self.tally = pair, pair.random, pair.tally
        self.both = [Transcript(calls, self.random.compacted) for calls in pair.servers]
        self.expected = self.both[0]

    def create(self, fields):
        expected, actual = (one.create(fields) for one in self.both)
        start = fields.get("start_revision")
        when = ("from now" if not start else "compacted" if start < self.random.compacted else
                "from the past" if start <= self.random.revision else "from the future")
        self.pair.count("Watch", expected.get("cancel_reason", when))
        self.tally.compare("Watch creation", fields, expected, actual)
        if when == "compacted" and "canceled" not in expected:
            self.cancel(expected.get("watch_id", 0))

    def cancel(self, watch_id):
        self.pair.count("Watch", "cancel" if watch_id in self.expected.watches else "cancel of an unknown id")
        for one in self.both:
            one.cancel(watch_id)

    def cancel_future_watches(self):
        future = [watch_id for watch_id, fields in self.expected.watches.items()
                  if fields.get("start_revision", 0) > self.random.revision]
        if future or not self.expected.watches:
            self.pair.count("Watch", "dropped progress request")
            for one in self.both:
                one.send(progress_request={})
            state = {"revision": self.random.revision, "watches": self.expected.watches}
            self.tally.compare("Watch progress", state, *(one.progress for one in self.both))
        for watch_id in future:
            self.cancel(watch_id)

    def compare(self):
        self.pair.count("Watch", "progress request")
        for one in self.both:
            one.settle(self.random.revision)
        self.tally.outcomes["revisions that watchers got"] += sum(
            isinstance(entry, list) for entries in self.expected.entries.values() for entry in entries)
        state = {"compacted": self.random.compacted, "watches": self.expected.watches}
        self.tally.compare("Watch", state, *(one.take() for one in self.both))
        # etcd itself does not fragment events that are ready before its response to the creation.
        self.tally.compare("Watch framing", state, [], self.both[1].faults)

    def close(self):
        self.tally.outcomes["fragments that watchers got"] += self.expected.fragments
        for one in self.both:
            one.stream.close()


def watch(pair):
    with contextlib.closing(Streams(pair)) as streams:
        for _ in range(pair.random.randint(1, 10)):
            streams.create(pair.random.watch())
            pair.write(pair.random.randrange(4))
        streams.cancel_future_watches()
        streams.compare()
        for watch_id in pair.random.sample(range(6), 2):
            streams.cancel(watch_id)
        pair.write(5)
        streams.compare()


def watch_large_values(pair):
    """Deletes several large values in one revision, which needs fragments."""
    first = pair.random.revision + 1
    with contextlib.closing(Streams(pair)) as streams:
        for fragment in (False, True):
            streams.create(LARGE_KEYS | {"prev_kv": True, "fragment": fragment})
        # The last value is too large.
        for number, size in enumerate([600_000, 700_000, 1_572_000, 1_573_000]):
            pair.call("Put", {"key": b"large%d" % number, "value": b"v" * size})
        pair.call("DeleteRange", LARGE_KEYS | pair.random.some(0.5, prev_kv=True))
        streams.create(LARGE_KEYS | {"prev_kv": True, "fragment": True, "start_revision": first})
        streams.compare()
    # Later reads of the past stay small.
    pair.call("Put", {"key": b"a"})
    pair.call("Compact", {"revision": pair.random.revision})


def watch_as_json(pair):
    fields = {"key": b"a", "range_end": b"\0"} | pair.random.some(0.5, prev_kv=True, filters=[1], watch_id=7)
    request = spell(pair.random, "Watch", {"create_request": fields})
    streams = [gateway.lines(*request) for gateway in pair.gateways]
    pair.count("Watch", "events as JSON")
    pair.tally.compare("Watch creation as JSON", request, *map(next, streams))
    pair.compare_headers("Watch", request)
    pair.write(5)
    last = pair.call("Put", {"key": b"a"}).header.revision
    pair.tally.compare("Watch as JSON", request, *(events_until(stream, last) for stream in streams))


def events_until(stream, revision):
    events = []
    with contextlib.closing(stream):
        while not events or int(events[-1]["kv"]["mod_revision"]) < revision:
            result = next(stream)["result"]
            events += [event | {"watch_id": result.get("watch_id")} for event in result.get("events", [])]
    return events

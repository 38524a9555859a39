"""An etcd watcher and a caching Redis client that stay on one machine, and trust an open connection.

Neither has a timeout while it waits for changes. So the node must send each change, or disconnect.
"""

import contextlib
import json
import time

from etcd_watch_load import events_of, watch_after
from soak_data import group_of
from soak_machine import NETWORK_ERRORS

SILENCE_S_MAX = 20
PAUSE_S = 0.5
# A key changes less often than a node may be silent, so its next change hides no lost invalidation.
CACHED_KEYS = [b"cached/%d" % number for number in range(64)]


class Stream:
    """A client that connects again and again. `follow` serves one connection, and `missed` names the
    oldest acknowledged change that the open connection lacks.
    """

    def __init__(self, name, bucket, machine, credentials, quorums):
        self.name = f"{name} on {machine.name}"
        self.group = group_of(bucket)
        self.machine = machine
        self.credentials = credentials
        self.quorums = quorums
        self.timeline = quorums.timeline
        self.connections = 0
        self.awaited = None
        self.silent_s = 0
        self.longest_silence_s = 0
        self.timeline.repeat(self.name, self.connect, PAUSE_S)
        self.timeline.repeat(self.name, self.measure_silence, PAUSE_S)

    def connect(self):
        if self.machine.runs():
            self.connections += 1
            with contextlib.suppress(*NETWORK_ERRORS):
                self.follow()

    def measure_silence(self):
        """Counts only the time in which the node's process runs, and the group goes on."""
        missed = self.missed()
        if (self.connections, missed) != self.awaited:
            self.awaited = (self.connections, missed)
            self.silent_s = 0
        is_exempt = self.machine.is_frozen() or self.machine.is_killed() or self.machine.is_earlier()
        if missed and not is_exempt and self.quorums.is_serving(self.group):
            self.silent_s += PAUSE_S
            self.longest_silence_s = max(self.longest_silence_s, self.silent_s)
            if SILENCE_S_MAX < self.silent_s <= SILENCE_S_MAX + PAUSE_S:
                self.timeline.violation(f"the connection is open, and has missed {missed} for {SILENCE_S_MAX} s")


class Watcher(Stream):
    def __init__(self, machine, credentials, quorums, load):
        self.load = load
        self.events = []
        self.is_open = False
        super().__init__("watcher", "etcd", machine, credentials, quorums)

    def follow(self):
        try:
            with self.credentials.etcd(self.machine.address, "watch", watch_after(self.events), None) as response:
                for line in response:
                    result = json.loads(line).get("result") if line.endswith(b"\n") else None
                    if result is None or result.get("canceled"):
                        return
                    self.is_open = True
                    self.events.extend(events_of(result))
        finally:
            self.is_open = False

    def missed(self):
        last = self.events[-1][0] if self.events else 0
        is_behind = max(self.load.acknowledged.copy(), default=0) > last
        return f"the revisions after {last}" if self.is_open and is_behind else None


class CachedCounters:
    """Increments the cached keys in turn."""

    def __init__(self, cluster, credentials):
        self.cluster = cluster
        self.credentials = credentials
        # The acknowledged values of each key, with their times.
        self.changes = {key: [(0, 0)] for key in CACHED_KEYS}
        self.turn = 0
        self.is_stopping = False
        self.thread = cluster.timeline.spawn("cached counters", self.run)

    def run(self):
        while not self.is_stopping:
            self.turn += 1
            key = CACHED_KEYS[self.turn % len(CACHED_KEYS)]
            machines = self.cluster.serving()
            with contextlib.suppress(OSError):
                kind, value = self.credentials.redis(machines[self.turn % len(machines)].address, 2).call("INCR", key)
                if kind == ":":
                    if int(value) <= self.latest(key):
                        self.cluster.timeline.violation(f"{key.decode()} became {int(value)} for the second time")
                    self.changes[key].append((time.monotonic(), int(value)))
            self.cluster.timeline.sleep(PAUSE_S)

    def latest(self, key):
        return self.changes[key][-1][1]

    def stop(self):
        self.is_stopping = True
        self.thread.join()


class Cache(Stream):
    def __init__(self, machine, credentials, quorums, counters):
        self.counters = counters
        self.copies = {}
        self.invalidations = 0
        super().__init__("cache", "default", machine, credentials, quorums)

    def follow(self):
        connection = self.credentials.redis(self.machine.address, None)
        if any(kind == "-" for kind, _ in connection.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON")])):
            return
        try:
            while True:
                if lacking := [key for key in CACHED_KEYS if key not in self.copies]:
                    self.fetch(connection, lacking)
                else:
                    self.invalidate(*connection.reply())
        finally:
            self.copies = {}

    def fetch(self, connection, keys):
        """Reads keys into the cache, except for those that are invalidated meanwhile."""
        acknowledged = [self.counters.latest(key) for key in keys]
        invalidated = set()
        kind, content = connection.call("MGET", *keys)
        while kind == ">":
            invalidated.update(self.invalidate(kind, content))
            kind, content = connection.reply()
        if kind == "-":
            # An error is no reason for a client to drop its other copies.
            self.timeline.sleep(PAUSE_S)
            return
        for key, least, (_, text) in zip(keys, acknowledged, content, strict=True):
            value = int(text or 0)
            if value < least:
                self.timeline.violation(f"{key.decode()} is {value}, after {least} was acknowledged")
            if key not in invalidated:
                self.copies[key] = value

    def invalidate(self, kind, content):
        """Drops the copies that a message names, and returns their keys."""
        if kind == "-":
            raise ConnectionError(content.decode())
        form, named = content[1]
        keys = CACHED_KEYS if form == "_" else [key for _, key in named]
        for key in keys:
            self.copies.pop(key, None)
        self.invalidations += 1
        return keys

    def missed(self):
        changes = [(moment, f"the change of {key.decode()} to {value}") for key, copy in self.copies.copy().items()
                   for moment, value in self.counters.changes[key] if value > copy]
        return min(changes)[1] if changes else None

"""Records a stream of etcd's Watch in a form that does not depend on timing."""

import collections
import itertools
import time

from etcd_calls import WatchStream
from etcd_differences import plain

FRAGMENT_BYTES_MAX = 1536 << 10
PROGRESS_INTERVAL_S = 0.02


class Transcript:
    """For each watch id, `entries` has the responses without events, and the events of each revision.
    A revision that arrives in two responses, which are not fragments, makes two entries.
    """

    def __init__(self, calls, compacted):
        self.stream, self.compacted = WatchStream(calls), compacted
        self.entries, self.unfinished = collections.defaultdict(list), collections.defaultdict(list)
        self.watches, self.ended = {}, set()
        self.progress, self.fragments, self.faults = 0, 0, []

    def receive(self):
        response = next(self.stream.responses)
        if response.events:
            self.add_events(response)
        elif response.canceled and not response.created:
            self.entries[response.watch_id].append(plain(response))
            self.ended.add(response.watch_id)
        elif response.watch_id == -1 and not response.created:
            self.progress = response.header.revision
        return response

    def add_events(self, response):
        entries, events = self.entries[response.watch_id], self.unfinished[response.watch_id]
        wants_fragments = self.watches.get(response.watch_id, {}).get("fragment")
        is_large = len(response.events) > 1 and response.ByteSize() > FRAGMENT_BYTES_MAX
        if is_large if wants_fragments else response.fragment:
            self.faults.append("the response ignores the option `fragment`")
        if response.header.revision < response.events[-1].kv.mod_revision and not response.fragment:
            self.faults.append("the header is older than an event")
        if response.created or response.canceled or response.compact_revision or response.cancel_reason:
            self.faults.append("events share a response with the start or the end of their watch")
        for event in response.events:
            # Accident: events at the compacted revision lack prev_kv.
            if event.kv.mod_revision == self.compacted:
                event.ClearField("prev_kv")
            events.append(event)
        self.fragments += response.fragment
        if not response.fragment:
            entries += [plain(group) for _, group in itertools.groupby(events, lambda event: event.kv.mod_revision)]
            events.clear()

    def create(self, fields):
        self.stream.send(create_request=fields)
        while not (response := self.receive()).created:
            pass
        if not response.canceled:
            self.watches[response.watch_id] = fields
            self.ended.discard(response.watch_id)
            while 0 < fields.get("start_revision", 0) < self.compacted and response.watch_id not in self.ended:
                self.receive()
        return plain(response)

    def send(self, **fields):
        """Sends a request that may get no response. The refusal of a later one shows that it arrived."""
        self.stream.send(**fields)
        self.create({"key": b"b", "range_end": b"a"})

    def cancel(self, watch_id):
        self.send(cancel_request={"watch_id": watch_id})
        self.watches.pop(watch_id, None)

    def settle(self, revision):
        """Receives until the server reports this progress. Premature progress leaves events out."""
        while self.watches and self.progress < revision:
            self.send(progress_request={})
            if self.progress < revision:
                time.sleep(PROGRESS_INTERVAL_S)

    def take(self):
        """Returns what has arrived since the last call."""
        entries, self.entries = self.entries, collections.defaultdict(list)
        return {**entries, "progress": self.progress}

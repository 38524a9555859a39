"""A writer and a watcher on etcd's JSON gateway, which move on when a node fails."""

import base64
import contextlib
import http.client
import itertools
import json
import threading
import time
import urllib.request
from collections.abc import Callable
from typing import Any

from harness import check

KEY = base64.b64encode(b"watched").decode()
# A new keyspace has revision 1.
FIRST_WRITE = 2
PAUSE_S = 0.02
TIMEOUT_S = 15
CATCH_UP_S = 30


def post(address: str, path: str, body: dict[str, Any]) -> Any:
    return urllib.request.urlopen(f"http://{address}/v3/{path}", json.dumps(body).encode(), TIMEOUT_S)


def watch_after(events: list[tuple[int, str]]) -> dict[str, Any]:
    """Returns the request for a watch that continues after these events."""
    return {"create_request": {"key": KEY, "start_revision": events[-1][0] + 1 if events else FIRST_WRITE}}


def events_of(result: dict[str, Any]) -> list[tuple[int, str]]:
    """Returns the revisions and the values in a response of a watch."""
    return [(int(event["kv"]["mod_revision"]), event["kv"]["value"]) for event in result.get("events", [])]


class EtcdWatchLoad:
    """The watcher must get each revision once, with the value that was acknowledged for it."""

    def __init__(self, addresses: list[str], post: Callable[..., Any] = post, pause_s: float = PAUSE_S) -> None:
        self.addresses = addresses
        self.post = post
        self.pause_s = pause_s
        self.acknowledged: dict[int, str] = {}
        self.events: list[tuple[int, str]] = []
        self.numbers = itertools.count()
        self.stopping = threading.Event()
        self.writer = threading.Thread(target=self.repeat, args=(self.write,), daemon=True)
        self.writer.start()
        threading.Thread(target=self.repeat, args=(self.watch,), daemon=True).start()

    def repeat(self, step: Callable[[str], None]) -> None:
        for address in itertools.cycle(self.addresses):
            if self.stopping.is_set() and step == self.write:
                return
            with contextlib.suppress(OSError, http.client.HTTPException, json.JSONDecodeError):
                step(address)
            time.sleep(self.pause_s)

    def write(self, address: str) -> None:
        value = base64.b64encode(str(next(self.numbers)).encode()).decode()
        with self.post(address, "kv/txn", {"success": [{"request_put": {"key": KEY, "value": value}}]}) as response:
            self.acknowledged[int(json.load(response)["header"]["revision"])] = value

    def watch(self, address: str) -> None:
        with self.post(address, "watch", watch_after(self.events)) as response:
            for line in response:
                self.events.extend(events_of(json.loads(line).get("result", {})))

    def stop_and_check(self) -> None:
        self.stopping.set()
        self.writer.join()
        check(len(self.acknowledged) > 0, f"etcd's API has acknowledged {len(self.acknowledged)} transactions")
        deadline = time.monotonic() + CATCH_UP_S
        while max(self.acknowledged) not in dict(self.events) and time.monotonic() < deadline:
            time.sleep(PAUSE_S)
        events = list(self.events)
        revisions = [revision for revision, _ in events]
        check(revisions == list(range(FIRST_WRITE, FIRST_WRITE + len(events))), "its watcher has each revision once")
        check(self.acknowledged.items() <= dict(events).items(), "the watcher has each acknowledged value")

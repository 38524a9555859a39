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


class EtcdWatchLoad:
    """The watcher must get each revision once, with the value that was acknowledged for it."""

    def __init__(self, addresses: list[str]) -> None:
        self.addresses = addresses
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
            time.sleep(PAUSE_S)

    def write(self, address: str) -> None:
        value = base64.b64encode(str(next(self.numbers)).encode()).decode()
        with post(address, "kv/txn", {"success": [{"request_put": {"key": KEY, "value": value}}]}) as response:
            self.acknowledged[int(json.load(response)["header"]["revision"])] = value

    def watch(self, address: str) -> None:
        start = self.events[-1][0] + 1 if self.events else FIRST_WRITE
        with post(address, "watch", {"create_request": {"key": KEY, "start_revision": start}}) as response:
            for line in response:
                events = json.loads(line).get("result", {}).get("events", [])
                self.events.extend((int(event["kv"]["mod_revision"]), event["kv"]["value"]) for event in events)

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

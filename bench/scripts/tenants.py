"""Clients of etcd's JSON gateway, of which each writes a key and watches it."""

import base64
import concurrent.futures
import contextlib
import http.client
import json
import time

from processes import Node

CLIENTS = 100
VALUE = base64.b64encode(bytes(256)).decode()


def write_and_watch(node: Node, keyspace: str, key: str, until: float) -> int:
    """Returns the number of puts. Each waits for its event."""
    headers, count = {"drey-bucket": keyspace}, 0
    writer, watcher = (http.client.HTTPConnection(node.address, timeout=30) for _ in range(2))
    with contextlib.closing(writer), contextlib.closing(watcher):
        watcher.request("POST", "/v3/watch", json.dumps({"create_request": {"key": key}}), headers)
        events = watcher.getresponse()
        events.readline()
        while time.monotonic() < until:
            writer.request("POST", "/v3/kv/put", json.dumps({"key": key, "value": VALUE}), headers)
            if b"revision" not in writer.getresponse().read() or b"events" not in events.readline():
                raise SystemExit("a put has failed, or lacks its event")
            count += 1
    return count


def cpu_us(node: Node, keyspaces: int, seconds: int) -> float:
    """Returns the CPU time of the node for each put, with the clients spread over so many keyspaces."""
    def run(client: int) -> int:
        return write_and_watch(node, f"tenant-{client % keyspaces}", base64.b64encode(b"%d" % client).decode(), until)

    before, until = node.cpu_seconds(), time.monotonic() + seconds
    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        puts = sum(pool.map(run, range(CLIENTS)))
    return float(1e6 * (node.cpu_seconds() - before) / puts)

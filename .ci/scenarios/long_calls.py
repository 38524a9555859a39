"""Keeps a watch and a scan with a deadline of an hour open for longer than the time limit of a
single operation. Both must go on.
"""

import contextlib
import pathlib
import time

from cluster import Cluster
from harness import check, run_scenario
from service import CHANNEL_OPTIONS, Service, generate_stubs, grpc, until_answered

DEADLINE_S = 3600
# More than `TIMEOUT_MAX_MS` of the server.
LASTING_S = 310
# Each value fills a page. The scan must not fit into the buffers between the node and this script.
KEYS = 400
VALUE = bytes(200 << 10)


def script(cleanup: contextlib.ExitStack, directory: pathlib.Path) -> None:
    generate_stubs(directory)
    cluster = Cluster(directory, [directory / "n1"], ["--min-free-disk", "0"])
    cleanup.callback(cluster.kill)
    cluster.start()
    service = Service(cluster.nodes[0].address)
    until_answered(lambda: service.create("large"), 60, "a bucket is created", cluster.must_run)
    for number in range(KEYS):
        service.put("large", b"%04d" % number, VALUE, 60)

    # With this option, the client's window for the scan stays small.
    channel = grpc.insecure_channel(cluster.nodes[0].address, [*CHANNEL_OPTIONS, ("grpc.http2.bdp_probe", 0)])
    kv = type(service.kv)(channel)
    watch = kv.Watch(service.messages.WatchRequest(), timeout=DEADLINE_S)
    next(watch)
    end = time.monotonic() + LASTING_S
    scanned = 0
    for chunk in kv.Scan(service.messages.ScanRequest(bucket="large"), timeout=DEADLINE_S):
        scanned += len(chunk.entries)
        if time.monotonic() < end:
            time.sleep(1)
    check(scanned == KEYS and time.monotonic() > end, f"a scan returns all {KEYS} keys in more than {LASTING_S} s")
    service.put("default", b"late", b"", 60)
    event = next(event for message in watch for event in message.events)
    check(event.entry.key == b"late", f"a watch reports a change after {LASTING_S} s")
    watch.cancel()


if __name__ == "__main__":
    run_scenario(script, seconds_max=600)

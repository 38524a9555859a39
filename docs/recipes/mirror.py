from collections.abc import Iterator

import drey_pb2 as drey
import grpc
from failover import Nodes, code_of

# Each stream ends after this time, so a silent node cannot hold the copy back for longer. The scan must fit into it.
STREAM_S = 30


def mirror(nodes: Nodes, prefix: bytes) -> Iterator[tuple[int, dict[bytes, bytes]]]:
    """Yields a version and the keys at that version: first after a scan, then as they change."""
    keys = drey.KeyRange(prefix=prefix)
    copy: dict[bytes, bytes] | None = None
    version = 0
    while True:
        node = nodes.current
        try:
            if copy is None:
                chunks = list(node.Scan(drey.ScanRequest(bucket=nodes.bucket, range=keys), timeout=STREAM_S))
                copy = {entry.key: entry.value for chunk in chunks for entry in chunk.entries}
                version = chunks[0].version
                yield version, copy
            request = drey.WatchRequest(bucket=nodes.bucket, range=keys, from_version=version + 1)
            for message in node.Watch(request, timeout=STREAM_S):
                for event in message.events:
                    if event.kind == drey.Event.PUT:
                        copy[event.entry.key] = event.entry.value
                    elif event.kind in (drey.Event.DELETE, drey.Event.EXPIRE):
                        copy.pop(event.entry.key, None)
                    else:  # The bucket was emptied or dropped.
                        copy.clear()
                version = max(version, message.version)
                yield version, copy
        except grpc.RpcError as error:
            if code_of(error) == "compacted":
                copy = None
            else:
                nodes.fail_over(node, error)

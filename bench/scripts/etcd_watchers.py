"""Watchers of etcd's API that only count their responses.

A gRPC library would decode each event, and take both cores from the node that is measured. So this module speaks as
much HTTP/2 as one stream on each connection needs.
"""

import selectors
import socket
import struct
import time
from typing import Self

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
ACK, END_HEADERS = 1, 4
INITIAL_WINDOW_SIZE = 4
# No measurement receives more on one connection, so the window is never extended.
WINDOW_BYTES = 1 << 30
FRAME_HEADER_BYTES = 9
MESSAGE_HEADER_BYTES = 5
PATIENCE_SECONDS = 30
REQUEST_HEADERS = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/etcdserverpb.Watch/Watch",
    b":authority": b"bench",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
}


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


def short(text: bytes) -> bytes:
    """Returns fewer than 127 bytes behind their length, which both HPACK and protobuf write as one byte."""
    return bytes([len(text)]) + text


class Stream:
    """A connection with one stream, which has a watcher for each of some keys."""

    def __init__(self, address: str, keys: list[bytes]) -> None:
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)))
        self.frames = bytearray()
        self.messages = bytearray()
        headers = b"".join(b"\0" + short(name) + short(value) for name, value in REQUEST_HEADERS.items())
        # The key is field 1 of a request to create a watcher, which is field 1 of a request.
        requests = [b"\n" + short(b"\n" + short(key)) for key in keys]
        self.socket.sendall(
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            + frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, WINDOW_BYTES))
            + frame(WINDOW_UPDATE, 0, 0, WINDOW_BYTES.to_bytes(4))
            + frame(HEADERS, END_HEADERS, 1, headers)
            + frame(DATA, 0, 1, b"".join(struct.pack(">BI", 0, len(request)) + request for request in requests))
        )

    def receive(self) -> int:
        """Returns the number of responses that have become complete."""
        if not (received := self.socket.recv(1 << 20)):
            raise SystemExit("a node has closed the connection of some watchers")
        self.frames += received
        while len(self.frames) >= (end := FRAME_HEADER_BYTES + int.from_bytes(self.frames[:3])):
            kind, flags = self.frames[3:5]
            payload = bytes(self.frames[FRAME_HEADER_BYTES:end])
            del self.frames[:end]
            if kind == DATA:
                self.messages += payload
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self.socket.sendall(frame(kind, ACK, 0, payload if kind == PING else b""))
            elif kind in (RST_STREAM, GOAWAY):
                raise SystemExit(f"a node has ended a stream of watchers: {payload!r}")
        count = 0
        while len(self.messages) >= (end := MESSAGE_HEADER_BYTES + int.from_bytes(self.messages[1:5])):
            del self.messages[:end]
            count += 1
        return count


class Watchers:
    """A watcher for each of some keys. All are created when the constructor returns."""

    def __init__(self, address: str, keys: list[bytes], per_connection: int) -> None:
        self.streams = [Stream(address, keys[at : at + per_connection]) for at in range(0, len(keys), per_connection)]
        self.selector = selectors.DefaultSelector()
        for stream in self.streams:
            self.selector.register(stream.socket, selectors.EVENT_READ, stream)
        self.receive(len(keys))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for stream in self.streams:
            stream.socket.close()

    def receive(self, count: int) -> None:
        """Waits for so many responses."""
        while count > 0:
            if not (ready := self.selector.select(PATIENCE_SECONDS)):
                raise SystemExit(f"{count} responses to watchers are missing")
            count -= sum(key.data.receive() for key, _ in ready)

    def idle(self, seconds: float) -> None:
        """Answers pings for so long. A response means that a watcher has ended."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            if sum(key.data.receive() for key, _ in self.selector.select(left)):
                raise SystemExit("an idle watcher has got a response")

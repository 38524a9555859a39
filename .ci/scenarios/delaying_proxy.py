"""A link with a delay, on loopback."""

import contextlib
import queue
import socket
import threading
import time

READ_BYTES = 1 << 20


class DelayingProxy:
    """Passes connections on, and delays what is sent to the target, and what it sends back."""

    def __init__(self, target: str) -> None:
        self.delay_s = 0.0
        self.return_delay_s = 0.0
        self.target = ("127.0.0.1", int(target.rpartition(":")[2]))
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            try:
                server = socket.create_connection(self.target)
            except OSError:
                client.close()
                continue
            self.pump(client, server, is_return=False)
            self.pump(server, client, is_return=True)

    def pump(self, source: socket.socket, sink: socket.socket, is_return: bool) -> None:
        waiting: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

        def receive() -> None:
            with contextlib.suppress(OSError):
                while data := source.recv(READ_BYTES):
                    waiting.put((time.monotonic() + (self.return_delay_s if is_return else self.delay_s), data))
            waiting.put((0, b""))

        def send() -> None:
            with contextlib.suppress(OSError):
                while (part := waiting.get())[1]:
                    time.sleep(max(0, part[0] - time.monotonic()))
                    sink.sendall(part[1])
                sink.shutdown(socket.SHUT_WR)

        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for work in (receive, send):
            threading.Thread(target=work, daemon=True).start()

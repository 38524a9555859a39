"""Relays on loopback that delay the bytes between nodes. Many kernels of virtual machines lack netem."""

import contextlib
import multiprocessing
import queue
import socket
import threading
import time
from typing import Any, Self

from processes import Node


def carry(source: socket.socket, target: socket.socket, delay_s: Any) -> None:
    under_way: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def send() -> None:
        with contextlib.suppress(OSError):
            while (item := under_way.get())[1]:
                if (left_s := item[0] - time.monotonic()) > 0:
                    time.sleep(left_s)
                target.sendall(item[1])
            target.shutdown(socket.SHUT_RDWR)

    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    threading.Thread(target=send).start()
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 18):
            under_way.put((time.monotonic() + delay_s.value, data))
    under_way.put((0, b""))


def serve(listener: socket.socket, port: int, delay_s: Any) -> None:
    while True:
        peer, _ = listener.accept()
        try:
            node = socket.create_connection(("127.0.0.1", port))
        except OSError:
            peer.close()
            continue
        for ends in ((peer, node), (node, peer)):
            threading.Thread(target=carry, args=(*ends, delay_s)).start()


class Relays(contextlib.ExitStack[Any]):
    """One process in front of each node."""

    def __enter__(self) -> Self:
        self.delay_s = multiprocessing.RawValue("d", 0)
        return super().__enter__()

    def set_delay(self, seconds: float) -> None:
        self.delay_s.value = seconds

    def put_in_front(self, nodes: list[Node]) -> None:
        """Lets nodes that have not started reach each other only through relays."""
        addresses = {}
        for node in nodes:
            listener = self.enter_context(socket.create_server(("127.0.0.1", 0)))
            addresses[node.name] = f"127.0.0.1:{listener.getsockname()[1]}"
            port = int(node.address.split(":")[1])
            process = multiprocessing.get_context("fork").Process(target=serve, args=(listener, port, self.delay_s))
            process.start()
            self.callback(process.join)
            self.callback(process.kill)
        members = ",".join(f"{name}={address}" for name, address in addresses.items())
        for node in nodes:
            node.command[node.command.index("--initial-members") + 1] = members
            node.command += ["--advertise", addresses[node.name]]

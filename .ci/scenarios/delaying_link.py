"""Carries the packets between two names of a `Network` with a delay. The kernel needs no netem for that."""

import collections
import fcntl
import multiprocessing
import os
import select
import struct
import time
from contextlib import ExitStack

from network import Network, must_run

TUNSETIFF = 0x400454CA
IFF_TUN_WITHOUT_HEADER = 0x1001
PACKET_BYTES = 65_000


def open_tunnel(network: Network, name: str, other: str) -> int:
    """Returns a device that gets all packets from `name` to `other`."""
    device, descriptor = f"far-{name}", os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", device.encode(), IFF_TUN_WITHOUT_HEADER))
    must_run(["ip", "link", "set", device, "netns", f"{network.id}-{name}"])
    commands = [f"link set {device} mtu {PACKET_BYTES} up",
                f"route add {network.hosts[other]}/32 dev {device} src {network.hosts[name]}"]
    must_run([*network.command(name), "ip", "-batch", "-"], "\n".join(commands))
    return descriptor


def carry(one: int, other: int, delay_s: float) -> None:
    waiting: collections.deque[tuple[float, int, bytes]] = collections.deque()
    while True:
        timeout_s = max(0.0, waiting[0][0] - time.monotonic()) if waiting else None
        for source in select.select([one, other], [], [], timeout_s)[0]:
            waiting.append((time.monotonic() + delay_s, other if source == one else one, os.read(source, PACKET_BYTES)))
        while waiting and waiting[0][0] <= time.monotonic():
            _, sink, packet = waiting.popleft()
            os.write(sink, packet)


def delay(cleanup: ExitStack, network: Network, one: str, other: str, round_trip_s: float) -> int:
    """Returns the id of the process that carries the packets. Call this before the script starts a thread."""
    ends = (open_tunnel(network, one, other), open_tunnel(network, other, one))
    carrier = multiprocessing.get_context("fork").Process(target=carry, args=(*ends, round_trip_s / 2))
    carrier.start()
    cleanup.callback(carrier.join)
    cleanup.callback(carrier.kill)
    assert carrier.pid
    return carrier.pid

"""Causes each kind of finding on real nodes, sees that it names the right node or bucket, and sees it end.

Arguments: the kinds to test, or `load`. Needs strace.
"""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator

from cluster import PROGRAM, Node, free_ports
from delaying_proxy import DelayingProxy
from harness import check, note, run_scenario
from operated_nodes import Operated, until

MIB = 1 << 20
MORE_THAN_ANY_DISK = "min-free-disk = '900TiB'"
Start = Callable[[int], Operated]


def sees(nodes: Operated, kind: str, subjects: set[str], field: str = "member") -> None:
    found = until(f"the finding {kind}", lambda: len(found := nodes.findings(kind)) >= len(subjects) and found)
    assert found
    check({finding[field] for finding in found} == subjects, f"{kind} names {', '.join(sorted(subjects))}")
    for finding in found:
        note(f"{finding['summary']}: {finding['evidence']}")
    logs = "".join(node.log.read_text() for node in nodes.nodes)
    check(all(f"finding: {finding['summary']}" in logs for finding in found), f"the log has {kind}")
    check(nodes.run(["cluster", "--strict"]).returncode == 3, f"--strict fails with {kind}")


def ends(nodes: Operated, kind: str) -> None:
    until(f"the end of {kind}", lambda: not nodes.findings(kind))
    check(True, f"{kind} ends")


@contextlib.contextmanager
def writing(nodes: Operated) -> Iterator[None]:
    """Writes a small key a few times a second."""
    is_over = threading.Event()

    def write() -> None:
        while not is_over.wait(0.1):
            nodes.run(["set", "k", "v"])

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        is_over.set()
        writer.join()


@contextlib.contextmanager
def delayed_syncs(node: Node, delay_s: float) -> Iterator[None]:
    inject = f"inject=fdatasync,fsync:delay_enter={int(delay_s * 1e6)}"
    command = ["strace", "-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync,fsync", "-e", inject]
    with subprocess.Popen([*command, "-p", str(node.process.pid)]) as tracer:
        try:
            yield
        finally:
            tracer.terminate()


def with_epoll(nodes: Operated) -> Operated:
    """Starts the nodes. strace does not see the syncs of io_uring."""
    for node in nodes.nodes:
        node.options += ["--runtime", "epoll"]
    nodes.start()
    return nodes


def load(start: Start) -> None:
    nodes = start(3)
    nodes.start()
    servers = ",".join(node.address for node in nodes.nodes)
    command = [PROGRAM, "bench", "--server", servers, "--duration", "25s", "--clients", "256"]
    found = []
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as bench:
        while bench.poll() is None:
            found += nodes.findings()
            time.sleep(1)
    check(bench.returncode == 0 and not found, f"a load that takes all processors causes no finding {found[:1]}")
    check(nodes.run(["cluster", "--strict", "--except", "no_backup"]).returncode == 0, "--strict passes after it")


def slow_disk(start: Start) -> None:
    nodes = with_epoll(start(3))
    with writing(nodes):
        with delayed_syncs(nodes.nodes[1], 0.4), delayed_syncs(nodes.nodes[2], 0.4):
            sees(nodes, "slow_disk", {"n2", "n3"})
            check(nodes.run(["cluster", "--check"]).returncode == 0, "--check keeps its exit code")
            until("the fast node leads all groups",
                  lambda: {group["leader"] for group in json.loads(nodes.drey("cluster"))["groups"]} == {"n1"})
        ends(nodes, "slow_disk")


def lagging_member(start: Start) -> None:
    nodes = with_epoll(start(3))
    with writing(nodes):
        with delayed_syncs(nodes.nodes[2], 60):
            sees(nodes, "lagging_member", {"n3"})
            sees(nodes, "slow_disk", {"n3"})
        ends(nodes, "lagging_member")


def slow_link(start: Start) -> None:
    nodes = start(3)
    proxy = DelayingProxy(nodes.nodes[2].address)
    nodes.cluster.members = nodes.cluster.members.replace(nodes.nodes[2].address, proxy.address)
    nodes.nodes[2].options += ["--advertise", proxy.address]
    nodes.start()
    proxy.delay_s = 0.15
    sees(nodes, "slow_link", {f"the link between {name} and n3 is slow" for name in ("n1", "n2")}, "summary")
    proxy.delay_s = 0
    ends(nodes, "slow_link")


def copies(nodes: Operated) -> list[dict[str, int]]:
    return list(json.loads(nodes.drey("node"))["copies"])


def stalled_copy(start: Start) -> None:
    nodes = start(1)
    nodes.start()
    first = nodes.nodes[0]
    for number in range(32):
        nodes.drey(f"set k{number} -", data=os.urandom(MIB))
    nodes.configure(first, "snapshot-rate = '1MiB'")
    second = Node("n2", f"127.0.0.1:{free_ports(1)[0]}", nodes.directory / "joined", nodes.directory / "n2.log")
    nodes.nodes.append(second)
    second.start("", "--join", first.address, "--non-voting")  # A frozen voter would end the majority.
    until("the copy begins", lambda: any(copy["snapshot_bytes"] > MIB for copy in copies(nodes)))
    second.process.send_signal(signal.SIGSTOP)
    sees(nodes, "stalled_copy", {"n2"})
    second.process.send_signal(signal.SIGCONT)
    nodes.configure(first, "")
    ends(nodes, "stalled_copy")


def little_disk(start: Start) -> None:
    nodes = start(3)
    nodes.start()
    nodes.configure(nodes.nodes[1], MORE_THAN_ANY_DISK)
    sees(nodes, "little_disk", {"n2"})
    nodes.configure(nodes.nodes[1], "")
    ends(nodes, "little_disk")


def little_memory(start: Start) -> None:
    nodes = start(1)
    node = nodes.nodes[0]
    node.options += ["--engine", "memory"]
    nodes.file_of(node).write_text("memory = '256MiB'")
    nodes.start()
    for number in range(256):
        nodes.drey(f"set k{number} -", data=bytes(MIB))
    sees(nodes, "little_memory", {"n1"})
    node.kill()
    node.wait()
    nodes.file_of(node).write_text("memory = '2GiB'")
    node.data_dir = nodes.directory / "larger"
    nodes.start()
    for number in range(256):
        nodes.drey(f"set k{number} -", data=bytes(MIB))
    time.sleep(7)  # The rule looks at five seconds.
    ends(nodes, "little_memory")


def near_quota(start: Start) -> None:
    nodes = start(3)
    nodes.start()
    for name, size in (("full", 95_000), ("half", 50_000)):
        nodes.drey(f"create {name} --max-bytes 100000")
        nodes.drey(f"set {name} k -", data=bytes(size))
    sees(nodes, "near_quota", {"full"}, "bucket")
    nodes.drey("delete full k")
    ends(nodes, "near_quota")


def uncompacted_history(start: Start) -> None:
    nodes = start(1)
    nodes.start()
    for name, keep in (("endless", "forever"), ("bounded", "1h")):
        nodes.drey(f"create {name} --history {keep}")
        for number in range(20):
            nodes.drey(f"set {name} k -", data=bytes([number]) * MIB)
    # No room is left, but a node accepts removals down to a quarter of its reserve.
    nodes.configure(nodes.nodes[0], f"min-free-disk = '{shutil.disk_usage(nodes.directory).free * 2 // MIB}MiB'")
    sees(nodes, "uncompacted_history", {"endless"}, "bucket")
    nodes.drey("history endless --keep 1h")
    ends(nodes, "uncompacted_history")


def certificate_ends(start: Start) -> None:
    nodes = start(1)
    nodes.drey("cert ca")
    nodes.drey("cert node n1 --days 3")
    files = [nodes.directory / f"n1.{ending}" for ending in ("crt", "key")]
    nodes.nodes[0].options += ["--tls-cert", str(files[0]), "--tls-key", str(files[1])]
    nodes.client_options = ["--tls-ca", "ca.crt"]
    nodes.start()
    sees(nodes, "certificate_ends", {"n1"})
    for file in files:
        file.unlink()
    nodes.client_options = []
    nodes.drey("cert node n1 --days 90")
    nodes.client_options = ["--tls-ca", "ca.crt"]
    ends(nodes, "certificate_ends")


def late_backup(start: Start) -> None:
    nodes = start(3)
    nodes.start()
    sees(nodes, "no_backup", {"the cluster does not back itself up"}, "summary")
    place, away = nodes.directory / "backup", nodes.directory / "away"
    place.mkdir()
    nodes.drey(f"backup to {place}")
    ends(nodes, "no_backup")
    with writing(nodes):
        place.rename(away)
        place.write_text("no directory")
        sees(nodes, "late_backup", {"the backup is late"}, "summary")
        place.unlink()
        away.rename(place)
        ends(nodes, "late_backup")


TESTS = [load, slow_disk, lagging_member, slow_link, stalled_copy, little_disk, little_memory, near_quota,
         uncompacted_history, certificate_ends, late_backup]


def main(_: contextlib.ExitStack, directory: pathlib.Path) -> None:
    for test in TESTS:
        if len(sys.argv) == 1 or test.__name__ in sys.argv:
            own = directory / test.__name__
            own.mkdir()
            with contextlib.ExitStack() as cleanup:
                test(lambda count, own=own, cleanup=cleanup: Operated(cleanup, own, count))  # type: ignore[misc]


if __name__ == "__main__":
    run_scenario(main, 1200)

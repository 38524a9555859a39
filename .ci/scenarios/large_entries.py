"""Small writes that rewrite many large values, on a node with 768 MiB."""

import argparse
import concurrent.futures
import contextlib
import functools
import os
import pathlib
import random
import re
import shutil
import time
from collections.abc import Callable

from cluster import PROGRAM, Node, free_ports
from harness import Failed, check, note, run_scenario
from resp import Connection

MEMORY_BYTES = 768 << 20
KEYS = 500
VALUE_BYTES = 1_500_000
TTL_S = 100_000
SHARDS = 8
WITHIN_S = 600
# A start that has written this much has spilled changes, and is far from the end of the entry.
WRITTEN_BEFORE_KILL_BYTES = 300 << 20


class LimitedNode(Node):
    """A single node that cannot allocate more than `MEMORY_BYTES`."""

    def __init__(self, directory: pathlib.Path, engine: str, shards: int) -> None:
        super().__init__("n1", f"127.0.0.1:{free_ports(1)[0]}", directory / "data", directory / f"{engine}.log",
                         ["--engine", engine, "--min-free-disk", "0"],
                         ["prlimit", f"--data={MEMORY_BYTES}", "--core=0"])
        self.shards = shards

    def counter(self, file: str, name: str) -> int:
        """Returns a number from a file of the process in /proc."""
        found = re.search(rf"{name}:\s+(\d+)", pathlib.Path(f"/proc/{self.process.pid}/{file}").read_text())
        if found is None:
            raise Failed("the node has ended")
        return int(found[1])

    def wait_until(self, holds: Callable[[], bool], what: str) -> None:
        deadline = time.monotonic() + WITHIN_S
        while not holds():
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise Failed(f"the node has ended or hangs before {what}")
            time.sleep(0.01)

    def serves(self) -> bool:
        with contextlib.suppress(OSError):
            return bool(Connection(self.address).call("SET", "ready", 1) == ("+", b"OK"))
        return False

    def connect(self, database: int) -> Connection:
        connection = Connection(self.address, WITHIN_S)
        connection.call("SELECT", database)
        return connection

    def remove(self) -> None:
        self.kill()
        self.wait()
        shutil.rmtree(self.data_dir, ignore_errors=True)


def value_of(number: int) -> bytes:
    """The store must not be able to compress it, because the kill waits for written bytes."""
    return random.Random(number).randbytes(VALUE_BYTES)


def fill(connection: Connection, keys: int) -> None:
    for number in range(keys):
        if (reply := connection.call("SET", number, value_of(number))) != ("+", b"OK"):
            raise Failed(f"a value is not stored: {reply}")


def expire(connection: Connection, keys: int) -> None:
    """Gives all keys a time to live in one write. On a slow disk, it is applied after its deadline."""
    connection.pipeline([("MULTI",), *(("EXPIRE", number, TTL_S) for number in range(keys)), ("EXEC",)])


def has_ttl(connection: Connection, number: int) -> bool:
    kind, text = connection.call("TTL", number)
    return bool(kind == ":" and int(text) > 0)


def count_expiring(connection: Connection, keys: int) -> int:
    """Returns how many keys have a time to live. Fails unless all have their values."""
    for number in range(keys):
        if (reply := connection.call("GET", number)) != ("$", value_of(number)):
            raise Failed(f"key {number} does not have its value: {str(reply)[:200]}")
    return sum(has_ttl(connection, number) for number in range(keys))


def replay_earlier_log(node: LimitedNode) -> None:
    node.program = os.environ["DREY_EARLIER"]
    node.start(None)
    node.wait_until(node.serves, "it serves")
    fill(node.connect(0), KEYS)
    # After a clean stop, the next start has only the following entry to apply.
    node.process.terminate()
    node.wait()
    node.start(None)
    node.wait_until(node.serves, "it serves again")
    with contextlib.suppress(OSError):
        expire(node.connect(0), KEYS)
    # It has run out of memory, or is about to.
    node.kill()
    node.wait()

    node.program = PROGRAM
    node.start(None)
    node.wait_until(lambda: node.counter("io", "wchar") > WRITTEN_BEFORE_KILL_BYTES, "it replays")
    node.kill()
    node.wait()
    node.start(None)
    node.wait_until(node.serves, "it serves after the kill")
    node.wait_until(lambda: has_ttl(node.connect(0), 0), "it has applied the entry")
    note(f"the peak is {node.counter('status', 'VmHWM') >> 10} MiB")
    check(count_expiring(node.connect(0), KEYS) == KEYS, "the earlier program's entry is applied whole")


def expire_on_all_shards(node: LimitedNode) -> None:
    node.start(None)
    node.wait_until(node.serves, "it serves")
    connections = [node.connect(database) for database in range(2 * SHARDS)]
    keys = 40
    for connection in connections:
        fill(connection, keys)
    with concurrent.futures.ThreadPoolExecutor(len(connections)) as pool:
        list(pool.map(functools.partial(expire, keys=keys), connections))
    node.wait_until(lambda: all(has_ttl(connection, 0) for connection in connections), "all writes are applied")
    note(f"the peak is {node.counter('status', 'VmHWM') >> 10} MiB")
    are_applied = all(count_expiring(connection, keys) == keys for connection in connections)
    check(are_applied, f"{SHARDS} shards rewrite their values at once")


def script(engines: list[str], cleanup: contextlib.ExitStack, directory: pathlib.Path) -> None:
    for engine in engines:
        note(f"engine {engine}")
        for play, shards in ((replay_earlier_log, 1), (expire_on_all_shards, SHARDS)):
            node = LimitedNode(directory, engine, shards)
            cleanup.callback(node.remove)
            play(node)
            node.remove()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--engine", choices=["lsm", "btree"], help="default: both")
    engine = parser.parse_args().engine
    run_scenario(functools.partial(script, [engine] if engine else ["lsm", "btree"]), seconds_max=1800)

"""What the tests of moves share: single nodes, servers of Redis, and imports that follow."""

import json
import os
import signal
import subprocess
import time

from cluster import PROGRAM, Node, free_ports
from harness import Failed
from polling import poll
from resp import Connection

WITHIN_S = 120


def until(what, condition):
    return poll(what, condition, WITHIN_S, 0.02, (OSError,))


def plain(reply):
    """Removes the signs of the types from a reply."""
    _, content = reply
    return [plain(item) for item in content] if isinstance(content, list) else content


class Store:
    """Anything that speaks the protocol of Redis."""

    address = ""

    def ask(self, *words, database=0):
        return self.ask_all([words], database)[0]

    def ask_all(self, commands, database=0):
        connection = Connection(self.address)
        with connection.socket, connection.input:
            selection = [("SELECT", database)] if database else []
            return [plain(reply) for reply in connection.pipeline([*selection, *commands])][len(selection) :]

    def wait_until_served(self):
        until(f"{self.address} serves", lambda: self.ask("PING") == b"PONG")


class Drey(Store):
    def __init__(self, cleanup, directory, *options, name="n1"):
        (port,) = free_ports(1)
        self.address = f"127.0.0.1:{port}"
        self.node = Node(name, self.address, directory / f"drey-{port}", directory / f"drey-{port}.log")
        cleanup.callback(self.node.wait)
        cleanup.callback(self.node.kill)
        self.node.start("", *options)
        until("drey serves", lambda: self.ask("EXISTS", "any") == b"0")

    def command(self, *words):
        return [PROGRAM, "--server", self.address, *map(str, words)]

    def run(self, *words):
        return subprocess.run(self.command(*words), capture_output=True, text=True, timeout=600, check=False)

    def must(self, *words):
        """Returns the last line of a command's JSON."""
        done = self.run(*words)
        if done.returncode:
            raise Failed(f"drey {words}: {done.stdout[-1_000:]}{done.stderr}")
        return json.loads(done.stdout.splitlines()[-1])


class Redis(Store):
    def __init__(self, cleanup, directory, *options, program="valkey-server"):
        # A cluster also takes the port that is 10,000 higher.
        self.port, bus = free_ports(2)
        self.address, self.directory = f"127.0.0.1:{self.port}", directory / f"redis-{self.port}"
        self.directory.mkdir()
        self.file = self.directory / "dump.rdb"
        further = ["--cluster-port", bus] if "--cluster-enabled" in options else []
        self.command = [
            program,
            *options,
            *further,
            "--port",
            self.port,
            "--bind",
            "127.0.0.1",
            "--dir",
            self.directory,
            "--logfile",
            f"../redis-{self.port}.log",
        ]
        self.process = None
        cleanup.callback(self.kill)

    def start(self):
        self.process = subprocess.Popen(list(map(str, self.command)), stdin=subprocess.DEVNULL)
        until(f"{self.address} serves", lambda: self.process.poll() is not None or self.ask("PING") == b"PONG")
        if self.process.poll() is not None:
            raise Failed(f"{self.command[0]} does not start")
        return self

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()


class Following:
    """A process of `drey import --follow`."""

    def __init__(self, cleanup, drey, url, *options):
        self.log = drey.node.log.with_name(f"import-{time.monotonic_ns()}.log")
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                drey.command("import", "--follow", url, *options), stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        cleanup.callback(self.kill)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def catch_up(self, times=1):
        until(
            "the import catches up", lambda: self.process.poll() is not None or self.said().count("caught up") >= times
        )
        if self.process.poll() is not None:
            raise Failed(f"the import has ended: {self.said()}")

    def said(self):
        return self.log.read_text()

    def switch(self):
        """Returns the exit code."""
        os.kill(self.process.pid, signal.SIGTERM)
        return self.process.wait(WITHIN_S)


def content(store, database=0):
    """Returns all keys of a database, as commands of Redis show them. drey's own comparison has no part in it."""
    found = {}
    for key in store.ask("KEYS", "*", database=database):
        kind, ttl_ms = store.ask_all([("TYPE", key), ("PTTL", key)], database)
        read = {
            b"string": ["GET"],
            b"list": ["LRANGE", 0, -1],
            b"set": ["SMEMBERS"],
            b"hash": ["HGETALL"],
            b"zset": ["ZRANGE", 0, -1, "WITHSCORES"],
            b"stream": ["XRANGE", "-", "+"],
        }[kind]
        value = store.ask(read[0], key, *read[1:], database=database)
        if kind == b"set":
            value = sorted(value)
        elif kind in (b"hash", b"zset"):
            value = dict(zip(value[::2], value[1::2] if kind == b"hash" else map(float, value[1::2]), strict=True))
        elif kind == b"stream":
            for group in store.ask("XINFO", "GROUPS", key, database=database):
                pending = store.ask("XPENDING", key, group[1], "-", "+", 1_000, database=database)
                value.append((group[1], group[7], [(entry, consumer, count) for entry, consumer, _, count in pending]))
        found[key] = (kind, value, int(ttl_ms) > 0)
    return found


def differing(one, other):
    return [key for key in sorted(one | other) if one.get(key) != other.get(key)][:5]

"""Nodes on loopback as an operator has them: with a configuration file, and the command line."""

import contextlib
import json
import pathlib
import subprocess
from collections.abc import Callable, Sequence
from typing import TypeVar

from cluster import PROGRAM, Cluster, Node
from harness import Failed
from polling import poll

Found = TypeVar("Found")


def until(what: str, condition: Callable[[], Found], within_s: float = 90) -> Found:
    """Waits until a condition holds, and returns its result."""
    return poll(what, condition, within_s, 0.3)


class Operated:
    """A cluster whose nodes end with `cleanup`. `start` starts them."""

    def __init__(self, cleanup: contextlib.ExitStack, directory: pathlib.Path, count: int) -> None:
        self.directory = directory
        self.cluster = Cluster(directory, [directory / f"data{number}" for number in range(count)])
        self.nodes: list[Node] = self.cluster.nodes
        self.client_options: list[str] = []
        for node in self.nodes:
            self.file_of(node).write_text("")
            node.options += ["--config", str(self.file_of(node))]
        cleanup.callback(self.cluster.kill)

    def file_of(self, node: Node) -> pathlib.Path:
        return self.directory / f"{node.name}.toml"

    def start(self) -> None:
        self.cluster.start()
        self.wait_until_healthy()

    def wait_until_healthy(self) -> None:
        until("the cluster is healthy", lambda: self.run(["cluster", "--check"]).returncode == 0)

    def run(
        self, words: Sequence[str], node: Node | None = None, data: bytes = b""
    ) -> subprocess.CompletedProcess[bytes]:
        server = (node or self.nodes[0]).address
        command = [PROGRAM, "--server", server, "--timeout", "20s", *self.client_options, *words]
        return subprocess.run(command, input=data, capture_output=True, cwd=self.directory, check=False)

    def drey(self, line: str, node: Node | None = None, data: bytes = b"") -> str:
        done = self.run(line.split(), node, data)
        if done.returncode:
            raise Failed(f"drey {line}: {done.stderr.decode()}")
        return done.stdout.decode()

    def configure(self, node: Node, text: str) -> None:
        self.file_of(node).write_text(text)
        self.drey("config reload", node)

    def findings(self, kind: str | None = None) -> list[dict[str, str]]:
        """Returns the findings of a kind, or all but the notices."""
        found = json.loads(self.drey("cluster"))["findings"]
        return [one for one in found if one["kind"] == kind or (kind is None and not one["is_notice"])]

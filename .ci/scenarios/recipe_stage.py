"""The nodes and the workers with which recipes.py tests the manual's recipes."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from cluster import PROGRAM, Cluster, Node
from harness import Failed
from polling import poll
from service import Service, generate_stubs, until_answered

# A copy waits for up to 30 s on a frozen node.
WITHIN_S = 120
COMMANDS = {"py": [sys.executable, "-B"], "mjs": ["node"]}
BLOCK = re.compile(r"(?:\(recipes/(?P<file>[\w.]+)\):\n\n)?^```(?P<language>python|js)\n(?P<code>.*?)^```$",
                   re.M | re.S)

Found = TypeVar("Found")


def copy_from_page(directory: pathlib.Path) -> None:
    """Saves each block of the page under the name that it links to, or else as `example`."""
    for block in BLOCK.finditer(pathlib.Path("docs/recipes.md").read_text()):
        name = block["file"] or ("example.py" if block["language"] == "python" else "example.mjs")
        with (directory / name).open("x") as file:
            file.write(block["code"])


class DefaultPorts:
    """The network of the page's programs, in which n1 has the port 9000."""

    def address(self, name: str) -> str:
        return f"127.0.0.1:{8999 + int(name[1:])}"

    def command(self, _name: str) -> list[str]:
        return []


class Worker:
    """A process that prints reports as lines of JSON, and ends its role when the file NAME.stop exists."""

    def __init__(self, stage: "Stage", name: str, command: list[str]) -> None:
        self.name = name
        self.stage = stage
        self.output = stage.directory / f"{name}.out"
        self.is_killed = False
        with self.output.open("w") as output, (stage.directory / f"{name}.log").open("w") as log:
            self.process = subprocess.Popen(command, cwd=stage.directory, stdin=subprocess.DEVNULL, stdout=output,
                                            stderr=log, start_new_session=True)
        stage.workers.append(self)
        stage.cleanup.callback(self.kill)

    def reports(self, field: str) -> list[dict[str, Any]]:
        """Returns the reports so far that have this field."""
        complete_lines = self.output.read_bytes().split(b"\n")[:-1]
        return [report for report in map(json.loads, complete_lines) if field in report]

    def awaited(self, field: str) -> Any:
        """Waits for the first report with this field, and returns its value."""
        return self.stage.until(f"{self.name} reports `{field}`", lambda: self.reports(field))[0][field]

    def ask_to_stop(self) -> None:
        (self.stage.directory / f"{self.name}.stop").touch()

    def stop(self) -> None:
        self.ask_to_stop()
        self.stage.until(f"{self.name} ends", lambda: self.process.poll() == 0)

    def kill(self) -> None:
        self.is_killed = True
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


class Stage:
    """Three nodes, and a directory with the code of the page."""

    def __init__(self, cleanup: contextlib.ExitStack, directory: pathlib.Path) -> None:
        self.cleanup = cleanup
        self.directory = directory
        self.workers: list[Worker] = []
        copy_from_page(directory)
        generate_stubs(directory)
        for language in COMMANDS:
            shutil.copy(f".ci/scenarios/recipe_worker.{language}", directory)
        data_dirs = [directory / f"data-{number}" for number in range(3)]
        self.cluster = Cluster(directory, data_dirs, ["--watch-memory", "8MiB"], DefaultPorts())
        cleanup.callback(self.cluster.kill)
        self.cluster.start()
        self.addresses = ",".join(node.address for node in self.cluster.nodes)
        self.services = [Service(node.address) for node in self.cluster.nodes]
        self.await_nodes()

    def start(self, name: str, language: str, role: str, *arguments: object) -> Worker:
        name = f"{name}-{language}"
        command = [*COMMANDS[language], f"recipe_worker.{language}", name, self.addresses, role, *map(str, arguments)]
        return Worker(self, name, command)

    def start_drey_lock(self, name: str, key: str) -> Worker:
        """Starts the role `contend` with `drey lock`."""
        turn = f'for step in enter leave; do echo "$step $DREY_LOCK_VERSION {name}" >>{key}; sleep 0.05; done'
        turn += '; echo "{\\"token\\": $DREY_LOCK_VERSION}"'
        loop = f'set -e; while true; do "$@"; [ ! -e {name}.stop ] || exit 0; done'
        command = [PROGRAM, "--server", self.addresses, "lock", key, "--", "sh", "-c", turn]
        return Worker(self, name, ["sh", "-c", loop, "sh", *command])

    def until(self, what: str, condition: Callable[[], Found]) -> Found:
        """Waits for a condition. Fails at once if a worker has failed, which asserts its own guarantees."""
        def checked() -> Found:
            for worker in self.workers:
                if not worker.is_killed and worker.process.poll():
                    raise Failed(f"{worker.name} has failed before {what}")
            return condition()
        return poll(what, checked, WITHIN_S)

    def ask(self, call: Callable[[Service], Found]) -> Found:
        """Makes a call that can be repeated, while all nodes run."""
        return until_answered(lambda: call(self.services[0]), WITHIN_S, "a call of the test")

    def keys(self, prefix: str) -> dict[str, str]:
        entries, _ = self.ask(lambda service: service.entries_with_version("default", prefix.encode()))
        return {key.decode(): value.decode() for key, (value, _) in entries.items()}

    def put(self, key: str, value: bytes) -> int:
        return self.ask(lambda service: service.put("default", key.encode(), value, WITHIN_S))

    def leader(self) -> Node:
        name = self.until("the bucket has a leader", lambda: self.ask(lambda service: service.leader("default")))
        return next(node for node in self.cluster.nodes if node.name == name)

    def await_nodes(self) -> None:
        def is_ready(node: Node) -> bool:
            with urllib.request.urlopen(f"http://{node.address}/readyz", timeout=10) as reply:
                return reply.status == 200
        poll("all nodes are ready", lambda: all(map(is_ready, self.cluster.nodes)), WITHIN_S, errors=(OSError,))

    @contextlib.contextmanager
    def killed(self, *nodes: Node) -> Iterator[None]:
        for node in nodes:
            node.kill()
            node.wait()
        yield
        for node in nodes:
            node.start(self.cluster.members)
        self.await_nodes()

    @contextlib.contextmanager
    def frozen(self, *victims: Node | Worker) -> Iterator[None]:
        for victim in victims:
            victim.process.send_signal(signal.SIGSTOP)
        yield
        for victim in victims:
            victim.process.send_signal(signal.SIGCONT)
        self.await_nodes()

"""Upgrades clusters with tokens one node after the other: with a secret, with certificates, and with neither.

After each step, each kind of client must write at each node. Each cluster has a member that has joined, and one that
is down while the others are upgraded. At the end, all members restart, and a further node joins.
"""

import json
import os
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from cluster import PROGRAM, Cluster, Node, free_ports
from harness import Failed, check, run_scenario
from polling import poll

EARLIER = os.environ["DREY_EARLIER"]
WITHIN_S = 60


def until(what: str, holds: Callable[[], bool]) -> None:
    poll(what, holds, WITHIN_S)


class Site:
    """A cluster whose members prove themselves in one way, and the credentials of its clients."""

    def __init__(self, cleanup: ExitStack, directory: Path, proof: str) -> None:
        self.directory = directory
        self.proof = proof
        self.cluster = Cluster(directory, [directory / name for name in ("n1", "n2", "n3")])
        cleanup.callback(self.cluster.kill)
        self.writes = 0
        self.drey(EARLIER, "cert", "ca")
        self.drey(EARLIER, "cert", "client", "app")
        (directory / "secret").write_text(self.drey(EARLIER, "secret").stdout)
        for node in self.cluster.nodes:
            node.options = self.member_options(node.name)
        self.as_member = self.cluster.nodes[0].options
        self.transport = self.certificate("app") if proof == "certificates" else []
        self.as_root = [*self.transport, "--token-file", str(directory / "root")]

    def drey(self, program: str, *words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([program, *words], cwd=self.directory, capture_output=True, text=True, check=False,
                              stdin=subprocess.DEVNULL, timeout=WITHIN_S)

    def call(self, node: Node, login: list[str], *words: str) -> subprocess.CompletedProcess[str]:
        """Calls a node with the earlier program, whose users must not notice the upgrade."""
        return self.drey(EARLIER, "--server", node.address, "--timeout", "30s", *login, *words)

    def certificate(self, name: str) -> list[str]:
        files = {"--tls-ca": "ca.crt", "--tls-cert": f"{name}.crt", "--tls-key": f"{name}.key"}
        return [word for option, file in files.items() for word in (option, str(self.directory / file))]

    def member_options(self, name: str) -> list[str]:
        if self.proof == "certificates":
            self.drey(EARLIER, "cert", "node", f"host-{name}", "127.0.0.1")
            return self.certificate(f"host-{name}")
        return ["--cluster-secret-file", str(self.directory / "secret")] if self.proof == "secret" else []

    def join(self, name: str, program: str) -> Node:
        seed = ["--join", self.cluster.nodes[0].address]
        token = ["--token-file", str(self.directory / "root")] if self.proof == "neither" else []
        node = Node(name, f"127.0.0.1:{free_ports(1)[0]}", self.directory / name, self.directory / f"{name}.log",
                    [*self.member_options(name), *seed, *token])
        self.cluster.nodes.append(node)
        self.start(node, program)
        return node

    def start(self, node: Node, program: str) -> None:
        node.program = program
        node.start(None if "--join" in node.options else self.cluster.members)

    def stop(self, node: Node) -> None:
        node.process.terminate()
        node.wait()

    def is_healthy(self) -> bool:
        checks = (self.call(node, self.as_root, "cluster", "--check") for node in self.cluster.nodes)
        return all(done.returncode == 0 for done in checks)

    def serves_everybody(self, nodes: list[Node], when: str) -> None:
        logins = [self.as_root, [*self.transport, "--token-file", "app.token"]]
        logins += [login for login in (self.as_member, self.transport) if login]
        for node in nodes:
            for login in logins:
                self.writes += 1
                done = self.call(node, login, "set", f"key-{self.writes}", "value")
                if done.returncode != 0:
                    raise Failed(f"{self.proof}, {when}: {node.name} refuses {login}: {done.stderr}")
        check(True, f"{self.proof}, {when}: {len(logins)} kinds of clients write at {len(nodes)} nodes")


def found(site: Site) -> None:
    for node in site.cluster.nodes:
        site.start(node, EARLIER)
    first = site.cluster.nodes[0]
    for file, login, words in [
        ("root", site.as_member, ["root", "--admin"]),
        ("app.token", site.as_root, ["writer", "--grant", "default:write"]),
        ("said", site.as_root, ["app", "--certificate", "--grant", "default:write"]),
    ]:
        done = site.call(first, login, "token", "create", *words)
        check(done.returncode == 0, f"{site.proof}: the earlier program creates {words[0]} {done.stderr}")
        (site.directory / file).write_text(done.stdout)
    site.join("n4", EARLIER)
    until("the fourth member has joined", site.is_healthy)


def upgrade(site: Site) -> None:
    *others, last = site.cluster.nodes
    for node in others[:2]:
        site.stop(node)
        site.start(node, PROGRAM)
        until(f"{node.name} is back", site.is_healthy)
        site.serves_everybody(site.cluster.nodes, f"{node.name} is upgraded")
    site.stop(last)
    site.stop(others[2])
    site.start(others[2], PROGRAM)
    site.serves_everybody(others, f"{last.name} is down")
    site.start(last, PROGRAM)
    newest = json.loads(site.drey(PROGRAM, "version").stdout)["format"]

    def has_newest_format() -> bool:
        return site.is_healthy() and json.loads(site.call(last, site.as_root, "cluster").stdout)["format"] == newest

    until("the cluster has the new format", has_newest_format)
    site.serves_everybody(site.cluster.nodes, "all are upgraded")


def go_on(site: Site) -> None:
    site.cluster.kill()
    for node in site.cluster.nodes:
        site.start(node, PROGRAM)
    until("all members are back", site.is_healthy)
    first = site.cluster.nodes[0]
    if site.proof == "certificates":
        check(site.call(first, site.as_root, "admit", "host-n5").returncode == 0, "a new certificate is admitted")
    site.join("n5", PROGRAM)
    until("the fifth member has joined", site.is_healthy)
    site.serves_everybody(site.cluster.nodes, "after a kill of all nodes and a join")
    keys = site.call(first, site.as_root, "scan", "default", "--prefix", "key-").stdout.splitlines()
    check(len(keys) == site.writes, f"{site.proof}: {len(keys)} of {site.writes} writes exist")
    site.cluster.must_run()
    site.cluster.kill()


def script(cleanup: ExitStack, directory: Path) -> None:
    for proof in ("secret", "certificates", "neither"):
        (directory / proof).mkdir()
        site = Site(cleanup, directory / proof, proof)
        found(site)
        upgrade(site)
        go_on(site)


if __name__ == "__main__":
    run_scenario(script, seconds_max=600)

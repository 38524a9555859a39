"""Three nodes in each of two regions, with TLS and tokens. The clients are near to both regions."""

import json
import os
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from cluster import PROGRAM, Node
from credentials import Credentials
from delaying_link import delay
from harness import Failed
from network import Network, apart
from polling import poll

ROUND_TRIP_S = 0.08
TOKEN = "the-token-of-the-administrator-of-this-test"
WITHIN_S = 90


class Regions:
    """At first, only region a runs."""

    def __init__(self, cleanup: ExitStack, directory: Path) -> None:
        self.cleanup, self.directory = cleanup, directory
        self.network = Network(["a", "b"])
        cleanup.callback(self.network.remove)
        self.network.make()
        self.carrier = delay(cleanup, self.network, "a", "b", ROUND_TRIP_S)
        (directory / "secret").write_text(os.urandom(32).hex())
        (directory / "token").write_text(TOKEN)
        self.create_certificate("ca")
        self.create_certificate("client", "app")
        self.nodes = {region: [self.node(region, number) for number in (1, 2, 3)] for region in self.network.names}
        self.credentials = Credentials(directory / "ca.crt", TOKEN, (directory / "app.key", directory / "app.crt"))
        for node in self.nodes["a"]:
            node.start(",".join(f"{one.name}={one.address}" for one in self.nodes["a"]),
                       "--admin-token-file", str(directory / "token"))
        poll("region a is declared", lambda: self.try_drey("a", "promote", "a").returncode == 0, 30)

    def create_certificate(self, *words: str) -> None:
        subprocess.run([PROGRAM, "cert", *words, "--dir", self.directory], check=True, capture_output=True)

    def node(self, region: str, number: int) -> Node:
        name, host, files = f"{region}{number}", self.network.hosts[region], self.directory
        self.create_certificate("node", name, host)
        options = ["--region", region, "--min-free-disk", "0", "--cluster-secret-file", f"{files}/secret",
                   "--tls-ca", f"{files}/ca.crt", "--tls-cert", f"{files}/{name}.crt",
                   "--tls-key", f"{files}/{name}.key"]
        node = Node(name, f"{host}:{9000 + number}", files / name, files / f"{name}.log", options,
                    self.network.command(region))
        node.shards = 1
        self.cleanup.callback(node.wait)
        self.cleanup.callback(node.kill)
        return node

    def addresses(self, regions: str = "ab") -> list[str]:
        return [node.address for region in regions for node in self.nodes[region]]

    def try_drey(self, region: str, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs a command within a region."""
        command = [*self.network.command(region), PROGRAM, "--server", ",".join(self.addresses(region)),
                   "--tls-ca=ca.crt", "--tls-cert=app.crt", "--tls-key=app.key", "--timeout=30s", "--output=json",
                   *words]
        return subprocess.run(command, env=os.environ | {"DREY_TOKEN": TOKEN}, cwd=self.directory, text=True,
                              stdin=subprocess.DEVNULL, capture_output=True, timeout=WITHIN_S)

    def drey(self, region: str, *words: str) -> Any:
        done = self.try_drey(region, *words)
        if done.returncode:
            raise Failed(f"drey {' '.join(words)} ended with {done.returncode}: {done.stderr}")
        return json.loads(done.stdout.splitlines()[-1])

    def start_standby(self, region: str, *options: str) -> None:
        primary = "b" if region == "a" else "a"
        for node in self.nodes[region]:
            node.start(None, "--join", self.nodes[primary][0].address, *options)

        def has_joined() -> bool:
            view = json.loads(self.try_drey(primary, "cluster").stdout or "{}")
            standby = [one for one in view.get("members", []) if one["role"] == "standby" and one["reachable"]]
            return len(standby) == 3 and all(self.has_known_lag(address) for address in self.addresses(region))

        poll(f"region {region} is a standby", has_joined, WITHIN_S, pause_s=0.5, errors=(OSError,))

    def keep_out_of_the_way(self, region: str, other_disk: Path) -> None:
        """A real region has machines of its own. So this one, and the link, get only the CPU time that is left."""
        os.sched_setscheduler(self.carrier, os.SCHED_IDLE, os.sched_param(0))
        for node in self.nodes[region]:
            node.data_dir = other_disk / node.name
            node.within += ["chrt", "--idle", "0"]

    def kill(self, region: str) -> None:
        for node in self.nodes[region]:
            node.kill()
            node.wait()

    def has_known_lag(self, address: str) -> bool:
        with self.credentials.http(address, "metrics") as response:
            return b"\ndrey_standby_lag_seconds{" in response.read()

    def cut(self, *names: str) -> None:
        """Cuts these names off from region a."""
        self.network.cut(apart(["a"], list(names)))

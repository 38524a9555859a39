"""Kubernetes, Vault and Sidekiq as clients of two regions. Each can write an item, and list the items that it has."""

import json
import os
import urllib.request
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from cluster import free_ports
from job_applications import Application
from kubernetes_plane import CORE, ApiServer, create_credentials, name_of, spawn
from polling import poll
from standby_regions import TOKEN, WITHIN_S, Regions

CONFIG_MAPS = f"{CORE}/configmaps"


class Kubernetes:
    """An API server that knows the nodes of both regions."""

    def __init__(self, cleanup: ExitStack, directory: Path, regions: Regions) -> None:
        create_credentials(directory)
        regions.create_certificate("client", "kubernetes")
        regions.drey("a", "token", "create", "kubernetes", "--certificate", "--grant", "kubernetes:admin")
        urls = ",".join(f"https://{address}" for address in regions.addresses())
        self.api = ApiServer(cleanup, directory, "apiserver", f"--etcd-servers={urls}",
                             f"--etcd-cafile={directory}/ca.crt", f"--etcd-certfile={directory}/kubernetes.crt",
                             f"--etcd-keyfile={directory}/kubernetes.key")
        self.api.until_ready()

    def write(self, name: str) -> None:
        self.api.create(CONFIG_MAPS, name)

    def items(self) -> set[str]:
        """The list comes from the API server's cache, which must have followed the promotion."""
        return set(map(name_of, self.api.get(CONFIG_MAPS, resourceVersion=0)["items"]))


class Vault:
    """A Vault with Consul's API as its storage, which holds a lock there. It can name only one node."""

    def __init__(self, cleanup: ExitStack, directory: Path, regions: Regions) -> None:
        self.api, cluster = (f"127.0.0.1:{port}" for port in free_ports(2))
        storage = {"address": regions.addresses("b")[0], "scheme": "https", "tls_ca_file": f"{directory}/ca.crt",
                   "tls_cert_file": f"{directory}/app.crt", "tls_key_file": f"{directory}/app.key",
                   "token": TOKEN, "disable_registration": "true"}
        (directory / "vault.json").write_text(json.dumps({
            "storage": {"consul": storage}, "disable_mlock": True, "disable_cache": True,
            "listener": [{"tcp": {"address": self.api, "cluster_address": cluster, "tls_disable": True}}],
            "api_addr": f"http://{self.api}", "cluster_addr": f"https://{cluster}"}))
        spawn(cleanup, directory / "vault.log", ["vault", "server", f"-config={directory}/vault.json"])
        self.token = ""
        poll("Vault listens", lambda: self.call("GET", "sys/seal-status"), WITHIN_S, errors=(OSError,))
        keys = self.call("PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self.token = keys["root_token"]
        self.call("PUT", "sys/unseal", {"key": keys["keys"][0]})
        poll("Vault is active", lambda: self.call("GET", "sys/health"), WITHIN_S, errors=(OSError,))
        self.call("PUT", "sys/mounts/secret", {"type": "kv"})

    def call(self, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://{self.api}/v1/{path}", data, {"X-Vault-Token": self.token},
                                         method=method)
        with urllib.request.urlopen(request, timeout=WITHIN_S) as response:
            return json.loads(response.read() or "true")

    def write(self, name: str) -> None:
        self.call("PUT", f"secret/{name}", {"value": name})

    def items(self) -> set[str]:
        return set(self.call("LIST", "secret/")["data"]["keys"])


class Sidekiq:
    """A producer and a worker, which ask the nodes of both regions as Sentinels. Its items are the jobs that ran."""

    def __init__(self, cleanup: ExitStack, directory: Path, regions: Regions) -> None:
        os.environ.update(SENTINELS=",".join(regions.addresses("ba")), PASSWORD=TOKEN, TLS="1")
        self.application = Application(cleanup, directory, "sidekiq")
        self.producer, _ = (self.application.start(role, regions.addresses()[0]) for role in ("produce", "work"))

    def write(self, name: str) -> None:
        assert self.producer.stdin
        self.producer.stdin.write(f"{name}\n".encode())
        poll("the job is enqueued", lambda: name in self.application.acknowledged(), 10, pause_s=0.02)

    def items(self) -> set[str]:
        return set(self.application.runs())

"""A real kube-apiserver on one node of a store, and writers of its objects."""

import concurrent.futures
import contextlib
import http.client
import json
import secrets
import ssl
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass

import processes
from processes import Node

WRITERS = 32
OBJECTS = "/api/v1/namespaces/default/configmaps"


@dataclass
class ApiServer:
    store: Node
    port: int
    token: str
    tls: ssl.SSLContext

    def connect(self) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection("127.0.0.1", self.port, context=self.tls, timeout=60)

    def write(self, connection: http.client.HTTPSConnection, method: str, path: str, name: str) -> int:
        """Gives an object a new value of 1 KiB, and returns the status."""
        body = json.dumps({"metadata": {"name": name}, "data": {"value": secrets.token_hex(512)}})
        headers = {"authorization": f"Bearer {self.token}", "content-type": "application/json"}
        connection.request(method, path, body.encode(), headers)
        with connection.getresponse() as response:
            response.read()
            return response.status

    def create_objects(self) -> bool:
        with contextlib.suppress(OSError), contextlib.closing(self.connect()) as connection:
            return all(self.write(connection, "POST", OBJECTS, f"w{number}") in (201, 409) for number in range(WRITERS))
        return False

    def store_cpu_us(self, seconds: int) -> float:
        """Returns the CPU time of the store for each update."""
        def update(number: int) -> int:
            count = 0
            with contextlib.closing(self.connect()) as connection:
                while time.monotonic() < until:
                    if (status := self.write(connection, "PUT", f"{OBJECTS}/w{number}", f"w{number}")) != 200:
                        raise SystemExit(f"an update has failed with {status}")
                    count += 1
            return count

        # The kernel counts CPU time in steps of 10 ms.
        before, until = self.store.cpu_seconds(), time.monotonic() + max(seconds, 3)
        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            updates = sum(pool.map(update, range(WRITERS)))
        return float(1e6 * (self.store.cpu_seconds() - before) / updates)


@contextlib.contextmanager
def running(store: Node) -> Iterator[ApiServer]:
    directory, token, (port,) = store.directory.parent, secrets.token_hex(16), processes.free_ports(1)
    key, certificate, tokens = (directory / name for name in ("api.key", "api.crt", "tokens"))
    tokens.write_text(f"{token},admin,1,system:masters\n")
    words = ["-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=api", "-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run(["openssl", "req", *words, "-keyout", key, "-out", certificate], capture_output=True, check=True)
    process = Node("api", f"127.0.0.1:{port}", directory / "api", [
        "kube-apiserver", f"--etcd-servers=http://{store.address}", "--bind-address=127.0.0.1", f"--secure-port={port}",
        "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", f"--token-auth-file={tokens}",
        f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}", "--service-cluster-ip-range=198.19.0.0/24",
        "--service-account-issuer=test", f"--service-account-key-file={key}",
        f"--service-account-signing-key-file={key}"])
    server = ApiServer(store, port, token, ssl.create_default_context(cafile=certificate))
    process.start()
    try:
        processes.wait_until(server.create_objects, 120, "the start of kube-apiserver")
        yield server
    finally:
        process.kill()

"""Starts the programs of a Kubernetes control plane, and calls its API."""

import http.client
import json
import re
import ssl
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request

from cluster import free_ports
from harness import Failed
from network import SUBNET, must_run

WITHIN_S = 120
TOKEN = "test"
CORE = "/api/v1/namespaces/default"


class Refused(Failed):
    """An error status of the API server."""

    def __init__(self, code, text):
        super().__init__(f"{code}: {text[:400]}")
        self.code = code


CALL_ERRORS = (Refused, OSError, http.client.HTTPException)


def until(what, condition):
    """Returns the first true result of the condition, whose calls may fail until then."""
    deadline, last_error = time.monotonic() + WITHIN_S, ""
    while time.monotonic() < deadline:
        try:
            if found := condition():
                return found
        except CALL_ERRORS as error:
            last_error = error
        time.sleep(0.2)
    raise Failed(f"timed out after {WITHIN_S} s: {what} {last_error}")


def name_of(item):
    return item["metadata"]["name"]


def version_of(item):
    return int(item["metadata"]["resourceVersion"])


def spawn(cleanup, log, command):
    with log.open("ab") as output:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    cleanup.callback(process.wait)
    cleanup.callback(process.kill)
    return process


def create_credentials(directory):
    """Creates what the API servers show to their own clients, and the token that they accept."""
    (directory / "tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
    must_run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes",
              "-subj", "/CN=api", "-addext", f"subjectAltName=IP:127.0.0.1,IP:{SUBNET}.254",
              "-keyout", f"{directory}/api.key", "-out", f"{directory}/api.crt"])


class ApiServer:
    """A running kube-apiserver. The keyword arguments of a call are its query."""

    def __init__(self, cleanup, directory, name, *options, is_issuer=False):
        self.cleanup, self.directory, self.name = cleanup, directory, name
        (port,) = free_ports(1)
        self.url = f"https://127.0.0.1:{port}"
        self.certificate, key = f"{directory}/api.crt", f"{directory}/api.key"
        self.tls = ssl.create_default_context(cafile=self.certificate)
        self.process = spawn(cleanup, directory / f"{name}.log", [
            "kube-apiserver", "--bind-address=127.0.0.1", f"--secure-port={port}", f"--advertise-address={SUBNET}.254",
            f"--tls-cert-file={self.certificate}", f"--tls-private-key-file={key}", "--authorization-mode=RBAC",
            f"--token-auth-file={directory}/tokens", "--service-cluster-ip-range=198.19.0.0/24",
            f"--service-account-issuer={self.url if is_issuer else 'test'}",
            f"--service-account-jwks-uri={self.url}/openid/v1/jwks", f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}", *options])

    def until_ready(self):
        def is_ready():
            if self.process.poll() is not None:
                raise Failed(f"the API server {self.name} ended with {self.process.returncode}")
            return self.text("/readyz") == "ok" and self.get(CORE)

        until(f"the API server {self.name} is ready", is_ready)

    def start_controllers(self):
        configuration = self.directory / "kubeconfig"
        configuration.write_text(json.dumps({
            "clusters": [{"name": "test", "cluster": {"server": self.url, "certificate-authority": self.certificate}}],
            "users": [{"name": "test", "user": {"token": TOKEN}}], "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}))
        # The program exits when it loses its lease, so the lease must outlast the faults.
        spawn(self.cleanup, self.directory / "controllers.log", [
            "kube-controller-manager", f"--kubeconfig={configuration}", "--secure-port=0",
            f"--flex-volume-plugin-dir={self.directory}/plugins",
            "--leader-elect-lease-duration=120s", "--leader-elect-renew-deadline=100s"])

    def open(self, method, path, body=None, **query):
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"authorization": f"Bearer {TOKEN}", "content-type": f"application/{kind}"}
        url = f"{self.url}{path}?{urllib.parse.urlencode(query)}"
        request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
        try:
            return urllib.request.urlopen(request, timeout=WITHIN_S, context=self.tls)
        except urllib.error.HTTPError as error:
            raise Refused(error.code, f"{self.name}: {method} {path}: {error.read().decode()}") from None

    def call(self, method, path, body=None, **query):
        with self.open(method, path, body, **query) as response:
            return json.load(response)

    def get(self, path, **query):
        return self.call("GET", path, **query)

    def create(self, path, name, **fields):
        return self.call("POST", path, {"metadata": {"name": name}, **fields})

    def text(self, path):
        with self.open("GET", path) as response:
            return response.read().decode()

    def watch(self, path, after, seconds=WITHIN_S, **query):
        """Yields the type and the object of each event after this resource version."""
        with self.open("GET", path, watch=True, resourceVersion=after, timeoutSeconds=seconds, **query) as response:
            for event in map(json.loads, response):
                if event["type"] == "ERROR":
                    raise Refused(event["object"]["code"], event["object"]["message"])
                yield event["type"], event["object"]

    def metric(self, name, **labels):
        """Returns the sum of all series with these labels."""
        series = re.findall(rf"^{name}{{(.*)}} (\S+)$", self.text("/metrics"), re.MULTILINE)
        wanted = {f'{label}="{value}"' for label, value in labels.items()}
        return sum(float(value) for found, value in series if wanted <= set(found.split(",")))

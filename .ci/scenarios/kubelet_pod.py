"""Runs a pod as processes, with the commands, variables, mounts and probes of its spec.

A container has its own network and root directory, and the pod's user. Its root has the machine's
libraries in place of the image's. Limits of resources, seccomp and capabilities do not apply.
The image is drey's, or one with curl and BusyBox if the container names a command.
"""

import base64
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

from cluster import PROGRAM
from harness import Failed
from kubernetes_plane import CALL_ERRORS, CORE, ApiServer, Refused, name_of
from network import SUBNET

Object = dict[str, Any]

# Kubernetes waits ten seconds or more.
RESTART_AFTER_S = 1
BYTES_OF_UNIT = {"Mi": 2**20, "Gi": 2**30}
SYSTEM_DIRECTORIES = ["/usr", "/bin", "/lib", "/lib64", "/dev", "/proc", "/sys"]


def find(api: ApiServer, path: str) -> Object | None:
    try:
        return api.get(path)
    except Refused as error:
        if error.code != 404:
            raise
        return None


def read_secret(api: ApiServer, name: str) -> dict[str, str]:
    return {key: base64.b64decode(value).decode() for key, value in api.get(f"{CORE}/secrets/{name}")["data"].items()}


def image_environment() -> dict[str, str]:
    (line,) = re.findall(r"^ENV (.*)", Path("deploy/Dockerfile").read_text(), re.MULTILINE)
    return dict(word.split("=", 1) for word in line.split())


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), text)


def ipv6_of(address: str) -> str:
    """Returns the second address of a host, in the range for benchmarks (RFC 5180)."""
    return f"2001:2::{address.rpartition('.')[2]}"


def install_tools(directory: Path) -> None:
    """Creates the PATH of containers that run a script."""
    busybox = shutil.which("busybox")
    curl = shutil.which("curl")
    if not (busybox and curl):
        raise Failed("busybox or curl is not installed")
    (directory / "tools").mkdir()
    subprocess.run([busybox, "--install", "-s", directory / "tools"], check=True)
    (directory / "tools/curl").symlink_to(curl)


def claim_directory(directory: Path, claim: Object) -> Path:
    """Returns the volume of a claim. A new claim with an earlier name gets a new one."""
    return directory / f"volume-{claim['metadata']['uid']}"


class Pod:
    """A pod with one container, after any number of init containers."""

    def __init__(self, api: ApiServer, directory: Path, item: Object, address: str, enter_network: list[str]) -> None:
        self.api = api
        self.directory = directory
        self.name = name_of(item)
        self.uid = item["metadata"]["uid"]
        self.spec = item["spec"]
        self.address = address
        self.enter_network = enter_network
        (self.container,) = self.spec["containers"]
        self.remaining = [*self.spec.get("initContainers", []), self.container]
        self.volumes = {volume["name"]: self.prepare(volume) for volume in self.spec["volumes"]}
        self.process: subprocess.Popen[bytes] | None = None
        self.phase = "Running"
        self.is_ready = False
        self.has_started = False
        self.liveness_failures = 0
        self.next_probe: dict[str, float] = {}
        self.exit_codes: list[int] = []
        self.log = directory / f"{self.name}.log"
        # Earlier pods of this name have written to the same file.
        self.log_offset = self.log.stat().st_size if self.log.exists() else 0
        self.next_start = 0.0
        self.kill_at: float | None = None

    def prepare(self, volume: Object) -> Path:
        """Returns a directory with the content of a volume, which belongs to root and to `fsGroup`."""
        group = self.spec["securityContext"]["fsGroup"]
        if "persistentVolumeClaim" not in volume:
            path = Path(tempfile.mkdtemp(dir=self.directory))
            for key, value in self.files(volume).items():
                (path / key).write_text(value)
                (path / key).chmod(volume["secret"]["defaultMode"] if "secret" in volume else 0o644)
                os.chown(path / key, 0, group)
        else:
            claim = self.api.get(f"{CORE}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
            path = claim_directory(self.directory, claim)
            path.mkdir(exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        return path

    def files(self, volume: Object) -> dict[str, str]:
        match volume:
            case {"secret": {"secretName": name}}:
                return read_secret(self.api, name)
            case {"configMap": {"name": name}}:
                return self.api.get(f"{CORE}/configmaps/{name}")["data"]
            case {"emptyDir": _}:
                return {}
            case {"projected": {"sources": [{"serviceAccountToken": _}, *_]}}:
                path = f"{CORE}/serviceaccounts/{self.spec['serviceAccountName']}/token"
                token = self.api.call("POST", path, {"spec": {}})["status"]["token"]
                return {"token": token, "namespace": "default", "ca.crt": Path(self.api.certificate).read_text()}
        raise Failed(f"this kubelet does not know {volume}")

    def output(self) -> str:
        return self.log.read_bytes()[self.log_offset:].decode(errors="replace")

    def environment(self, container: Object) -> dict[str, str]:
        variables = {"PATH": "/image/tools"} if "command" in container else image_environment()
        variables["KUBERNETES_SERVICE_HOST"] = f"{SUBNET}.254"
        variables["KUBERNETES_SERVICE_PORT"] = self.api.url.rpartition(":")[2]
        for source in container.get("envFrom", []):
            if "secretRef" in source:
                variables |= read_secret(self.api, source["secretRef"]["name"])
            elif found := find(self.api, f"{CORE}/configmaps/{source['configMapRef']['name']}"):
                variables |= found["data"]
            elif not source["configMapRef"].get("optional"):
                raise Refused(404, f"{self.name} lacks {source}")
        for variable in container.get("env", []):
            match variable:
                case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                    value = self.name
                case {"valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "1"}}}:
                    limit = container["resources"]["limits"]["memory"]
                    value = str(int(limit[:-2]) * BYTES_OF_UNIT[limit[-2:]])
                case {"valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}:
                    value = self.api.get(f"{CORE}/configmaps/{name}")["data"].get(key)
                    if value is None:
                        raise Refused(404, f"{self.name} lacks {variable}")
                case {"value": text}:
                    value = expand(text, variables)
                case _ if "valueFrom" not in variable:
                    value = ""
                case _:
                    raise Failed(f"this kubelet does not know {variable}")
            variables[variable["name"]] = value
        return variables

    def command(self, container: Object, arguments: list[str]) -> list[str]:
        """Returns a command that runs a container's program, and that is replaced by it."""
        root = tempfile.mkdtemp(dir=self.directory)
        mounts = [(Path(path), path, "rbind") for path in SYSTEM_DIRECTORIES if Path(path).exists()]
        mounts += [(Path(PROGRAM), "/image/drey", "bind,ro"), (self.directory / "hosts", "/etc/hosts", "bind,ro")]
        mounts.append((self.directory / "tools", "/image/tools", "bind,ro"))
        for mount in container["volumeMounts"]:
            options = "bind,ro" if mount.get("readOnly") else "bind"
            mounts.append((self.volumes[mount["name"]], mount["mountPath"], options))
        # The user cannot write to this root directory. The mounts end with the process.
        steps = [["mount", "-t", "tmpfs", "-o", "mode=755", "root", root]]
        for source, inside, options in mounts:
            create = ["mkdir", "-p"] if source.is_dir() else ["install", "-D", "/dev/null"]
            steps.append([*create, root + inside])
            steps.append(["mount", "-o", options, str(source), root + inside])
        variables = self.environment(container)
        user = self.spec["securityContext"]
        steps.append(["exec", "chroot", f"--userspec={user['runAsUser']}:{user['runAsGroup']}",
                      f"--groups={user['fsGroup']}", root, "env", "-i", *map("=".join, variables.items()),
                      *container.get("command", ["/image/drey"]), *(expand(word, variables) for word in arguments)])
        return [*self.enter_network, "unshare", "--mount", "sh", "-ec", "\n".join(map(shlex.join, steps))]

    def advance(self) -> None:
        """Starts, restarts or probes the current container."""
        if self.phase != "Running":
            return
        if self.process is None:
            if time.monotonic() >= self.next_start:
                self.start(self.remaining[0])
        elif (code := self.process.poll()) is not None:
            self.note_exit(code)
        elif "readinessProbe" in self.remaining[0]:
            self.probe(self.process)

    def start(self, container: Object) -> None:
        command = self.command(container, container["args"])
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def note_exit(self, code: int) -> None:
        self.exit_codes.append(code)
        self.process = None
        self.is_ready = False
        self.has_started = False
        self.liveness_failures = 0
        policy = self.spec["restartPolicy"]
        if code == 0 and len(self.remaining) > 1:
            self.remaining.pop(0)
        elif code == 0 and policy != "Always":
            self.phase = "Succeeded"
        elif policy == "Never":
            self.phase = "Failed"
        else:
            self.next_start = time.monotonic() + RESTART_AFTER_S

    def probe(self, process: subprocess.Popen[bytes]) -> None:
        if "startupProbe" in self.container and not self.has_started:
            self.has_started = self.is_due("startupProbe") and self.passes("startupProbe")
            return
        if self.is_due("readinessProbe"):
            self.is_ready = self.passes("readinessProbe")
        if "livenessProbe" in self.container and self.is_due("livenessProbe"):
            self.liveness_failures = 0 if self.passes("livenessProbe") else self.liveness_failures + 1
            if self.liveness_failures >= self.container["livenessProbe"]["failureThreshold"]:
                process.kill()

    def is_due(self, kind: str) -> bool:
        if time.monotonic() < self.next_probe.get(kind, 0):
            return False
        self.next_probe[kind] = time.monotonic() + self.container[kind]["periodSeconds"]
        return True

    def passes(self, kind: str) -> bool:
        probe = self.container[kind]
        request = probe["httpGet"]
        try:
            self.fetch(request["port"], request["path"], request["scheme"].lower(), probe["timeoutSeconds"])
        except CALL_ERRORS:
            return False
        return True

    def fetch(self, port: str, path: str, scheme: str = "http", timeout_s: int = 10) -> str:
        (number,) = (one["containerPort"] for one in self.container["ports"] if one["name"] == port)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"{scheme}://{self.address}:{number}{path}", timeout=timeout_s) as response:
            return response.read().decode()

    def terminate(self) -> bool:
        """Asks the container to stop, kills it after the grace period, and returns whether it has ended."""
        self.is_ready = False
        if self.kill_at is None:
            self.kill_at = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
            if self.process:
                self.process.terminate()
        if self.process is None or self.process.poll() is not None:
            self.phase = "Failed" if self.phase == "Running" else self.phase
            return True
        if time.monotonic() > self.kill_at:
            self.process.kill()
        return False

    def kill(self) -> None:
        if process := self.process:
            process.kill()
            process.wait()

    def status(self) -> Object:
        containers = []
        if self.phase != "Running" and self.exit_codes and self.spec["restartPolicy"] == "Never":
            state = {"terminated": {"exitCode": self.exit_codes[-1]}}
            containers.append({"name": self.container["name"], "state": state})
        return {"phase": self.phase, "podIP": self.address, "containerStatuses": containers,
                "podIPs": [{"ip": self.address}, {"ip": ipv6_of(self.address)}],
                "conditions": [{"type": "Ready", "status": str(self.is_ready)}]}

"""Stands in for the scheduler, the kubelet and the DNS of Kubernetes, in the namespace `default`."""

import ssl
import threading
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness import check
from kubelet_pod import Object, Pod, install_tools, ipv6_of
from kubernetes_plane import CORE, ApiServer, Refused, name_of
from network import CLIENTS, Network, must_run

MACHINE = "machine"
PODS_MAX = 12
POLL_INTERVAL_S = 0.2
HOSTS_BYTES = 4096
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"


class Kubelet:
    """Runs all pods of an API server, on a thread of its own."""

    def __init__(self, cleanup: ExitStack, directory: Path, api: ApiServer, network: Network) -> None:
        self.directory = directory
        self.api = api
        self.network = network
        # A new pod takes the address that has been free for longest, so a pod that returns has another.
        self.free_places = list(network.names)
        self.places: dict[str, str] = {}
        self.pods: dict[str, Pod] = {}
        self.reported: dict[str, Object] = {}
        # Pods with these names stay pending.
        self.unschedulable: set[str] = set()
        # The objects of these pods stay after their processes have ended, and so do their claims.
        self.lingering: set[str] = set()
        self.before_termination: Callable[[Pod], None] = lambda _pod: None
        self.stopping = threading.Event()
        (directory / "hosts").touch()
        install_tools(directory)
        for place, host in network.hosts.items():
            add = ["ip", "address", "add", f"{ipv6_of(host)}/64", "nodad", "dev"]
            must_run([*add, network.id] if place == CLIENTS else [*network.command(place), *add, "eth0"])
        api.create("/api/v1/nodes", MACHINE, status={
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": self.serve_logs(cleanup)}}})
        self.thread = threading.Thread(target=self.run)
        self.thread.start()
        cleanup.callback(self.stop)

    def pod(self, name: str) -> Pod | None:
        return next((pod for pod in list(self.pods.values()) if pod.name == name), None)

    def serve_logs(self, cleanup: ExitStack) -> int:
        """Answers the requests for /containerLogs/NAMESPACE/POD/CONTAINER, and returns the port."""
        find_pod = self.pod

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                output = find_pod(self.path.split("/")[3]).output().encode()
                self.send_response_only(200)
                self.send_header("content-length", str(len(output)))
                self.end_headers()
                self.wfile.write(output)

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.api.certificate, self.directory / "api.key")
        server = cleanup.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cleanup.callback(server.shutdown)
        return server.server_port

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()
        for pod in self.pods.values():
            pod.kill()

    def run(self) -> None:
        try:
            while not self.stopping.wait(POLL_INTERVAL_S):
                self.synchronize()
        except Exception:
            check(False, f"the kubelet has ended: {traceback.format_exc()}")

    def synchronize(self) -> None:
        items = self.api.get(f"{CORE}/pods")["items"]
        for uid in self.pods.keys() - {item["metadata"]["uid"] for item in items}:
            self.pods.pop(uid).kill()
            self.free_places.append(self.places.pop(uid))
        self.publish_names()
        for item in items:
            try:
                self.advance(item)
            except Refused as error:
                # An object that the pod needs is still missing, or the pod has just gone.
                if error.code not in (404, 409):
                    raise

    def advance(self, item: Object) -> None:
        uid = item["metadata"]["uid"]
        path = f"{CORE}/pods/{name_of(item)}"
        is_deleted = "deletionTimestamp" in item["metadata"]
        if "nodeName" not in item["spec"]:
            if name_of(item) not in self.unschedulable and not is_deleted:
                self.api.create(f"{path}/binding", name_of(item), target={"name": MACHINE})
            return
        pod = self.pods.get(uid)
        if not is_deleted:
            pod = pod or self.admit(item)
            pod.advance()
        elif pod and pod.kill_at is None:
            self.before_termination(pod)
        has_ended = is_deleted and (pod is None or pod.terminate())
        if pod and pod.status() != self.reported.get(uid):
            self.api.call("PATCH", f"{path}/status", {"metadata": {"uid": uid}, "status": pod.status()})
            self.reported[uid] = pod.status()
        if has_ended and name_of(item) not in self.lingering:
            self.api.call("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})

    def admit(self, item: Object) -> Pod:
        place = self.free_places[0]
        pod = Pod(self.api, self.directory, item, self.network.hosts[place], self.network.command(place))
        self.places[pod.uid] = self.free_places.pop(0)
        self.pods[pod.uid] = pod
        return pod

    def publish_names(self) -> None:
        """Writes the hosts file of all containers. A service's name leads straight to its pods."""
        lines = ["127.0.0.1 localhost"]
        for part in self.api.get(SLICES)["items"]:
            service = f"{part['metadata']['labels']['kubernetes.io/service-name']}.default.svc"
            for endpoint in part["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    name = f"{endpoint['hostname']}.{service}.cluster.local" if "hostname" in endpoint else service
                    lines.append(f"{endpoint['addresses'][0]} {name} {name.partition('.default.')[0]}")
        # One write of a fixed length, so that no reader finds the file empty.
        with (self.directory / "hosts").open("r+") as hosts:
            hosts.write("\n".join(lines).ljust(HOSTS_BYTES, "\n"))

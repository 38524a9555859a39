"""A control plane for the chart, and what an operator does with a release of it."""

import json
import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

from cluster import PROGRAM
from etcd_peer import start_etcd
from harness import Failed
from kubelet import PODS_MAX, Kubelet
from kubelet_pod import Object, Pod, read_secret
from kubernetes_plane import CORE, TOKEN, ApiServer, create_credentials, name_of, spawn, until
from network import Network

CHART = "deploy/helm/drey"
CLAIMS = f"{CORE}/persistentvolumeclaims"
STATEFUL_SET = "/apis/apps/v1/namespaces/default/statefulsets/drey"
JOBS = "/apis/batch/v1/namespaces/default/jobs"
CONTROLLERS = ["statefulset", "job", "cronjob", "disruption", "endpointslice", "garbage-collector", "serviceaccount",
               "persistentvolumeclaim-protection", "ttl-after-finished"]
COMMAND_WITHIN_S = 330
REPLICAS_MAX = 7


def run(*command: str | Path, **variables: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, env=os.environ | variables, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                          timeout=COMMAND_WITHIN_S)


def output_of(done: subprocess.CompletedProcess[str]) -> str:
    if done.returncode:
        raise Failed(f"{str(done.args)[-200:]} ended with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def pod_names(count: int) -> list[str]:
    return [f"drey-{ordinal}" for ordinal in range(count)]


class Release:
    """The release `drey`, which is not installed at first."""

    def __init__(self, cleanup: ExitStack, directory: Path) -> None:
        self.directory = directory
        network = Network([f"p{number}" for number in range(PODS_MAX)])
        cleanup.callback(network.remove)
        network.make()
        create_credentials(directory)
        etcd = start_etcd(cleanup, directory)
        # Pods call the API server, too. The whole test has a network namespace of its own.
        self.api = ApiServer(cleanup, directory, "apiserver", f"--etcd-servers={etcd.url}", "--bind-address=0.0.0.0",
                             "--service-cluster-ip-range=198.19.0.0/24,2001:2:0:1::/112")
        self.api.until_ready()
        self.api.call("PATCH", CORE, {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
        self.kubeconfig = directory / "kubeconfig"
        self.kubeconfig.touch(0o600)
        self.variables = {"KUBECONFIG": str(self.kubeconfig), "KUBECACHEDIR": str(directory / "cache"),
                          "HELM_NAMESPACE": "default"}
        server = {"server": self.api.url, "certificate-authority": self.api.certificate}
        self.kubeconfig.write_text(json.dumps({
            "clusters": [{"name": "test", "cluster": server}], "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}], "current-context": "test"}))
        # The other controllers would evict the pods of a machine that sends no heartbeats.
        spawn(cleanup, directory / "controllers.log", [
            "kube-controller-manager", f"--kubeconfig={self.kubeconfig}", "--secure-port=0", "--leader-elect=false",
            f"--controllers={','.join(f'{name}-controller' for name in CONTROLLERS)}"])
        until("the controllers run", lambda: self.api.get(f"{CORE}/serviceaccounts/default"))
        self.kubelet = Kubelet(cleanup, directory, self.api, network)

    def try_helm(self, *words: str) -> subprocess.CompletedProcess[str]:
        return run("helm", *words, **self.variables)

    def kubectl(self, *words: str) -> str:
        return output_of(run("kubectl", *words, **self.variables))

    def render(self, *values: str) -> str:
        """Returns the option with which kubectl reads the output of `helm template`."""
        path = self.directory / "rendered.yaml"
        path.write_text(self.helm("template", "drey", CHART, "--set", ",".join(["image.repository=drey", *values])))
        return f"--filename={path}"

    def apply(self, *values: str) -> None:
        self.kubectl("apply", self.render(*values))
        try:
            until("the Jobs have ended", lambda: not self.api.get(JOBS)["items"])
        except Failed as error:
            raise Failed(f"{error}\n{self.kubectl('get', 'jobs,pods', '--output=yaml')}") from error

    def try_upgrade(self, *values: str) -> subprocess.CompletedProcess[str]:
        return self.try_helm("upgrade", "drey", CHART, "--reuse-values", *(f"--set={value}" for value in values))

    def clear(self) -> None:
        """Deletes all that a part of the test has left."""
        self.kubectl("delete", "cronjobs,statefulsets,jobs,pods,pvc,configmaps,secrets,pdb,networkpolicies", "--all")
        self.kubectl("delete", "services", "drey", "drey-nodes", "--ignore-not-found")
        until("all pods have gone", lambda: not self.kubelet.pods)

    def take_down(self, *names: str) -> None:
        """Stops these pods, which then stay pending."""
        self.kubelet.unschedulable = set(names)
        self.kubectl("delete", "pods", *names, "--wait=false")
        until(f"{names} have gone", lambda: not any(map(self.kubelet.pod, names)))

    def lose_volumes(self, *names: str) -> None:
        """Starts these pods with empty volumes, all at the same time."""
        self.kubectl("delete", "pvc", *(f"data-{name}" for name in names), "--wait=false")
        self.take_down(*names)
        self.kubelet.unschedulable = set()

    def only_tries_to_join(self, name: str) -> bool:
        pod = self.pod(name)
        until(f"{name} has started", lambda: pod.is_ready or "joining through" in pod.output())
        return not pod.is_ready

    def uids(self, path: str) -> dict[str, str]:
        return {name_of(item): item["metadata"]["uid"] for item in self.api.get(path)["items"]}

    def helm(self, *words: str) -> str:
        return output_of(self.try_helm(*words))

    def try_install(self, *values: str) -> subprocess.CompletedProcess[str]:
        return self.try_helm("install", "drey", CHART, "--set", ",".join(["image.repository=drey", *values]))

    def install(self, *values: str) -> str:
        return output_of(self.try_install(*values))

    def try_resize(self, replicas: int, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs a command of Helm that leaves `replicas` pods.

        Without `--wait`, Helm applies a hook to a claim that still terminates, and then watches it. If the claim goes
        between the two, Helm times out: see docs/kubernetes.md. So the other pods keep their claims until Helm ends.
        """
        if "--wait" not in words:
            self.kubelet.lingering = set(pod_names(REPLICAS_MAX)[replicas:])
        try:
            return self.try_helm(*words)
        finally:
            self.kubelet.lingering = set()

    def try_scale(self, replicas: int, *options: str) -> subprocess.CompletedProcess[str]:
        words = ["upgrade", "drey", CHART, "--reuse-values", f"--set=replicas={replicas}", *options]
        return self.try_resize(replicas, *words)

    def scale(self, replicas: int, *options: str) -> None:
        output_of(self.try_scale(replicas, *options))
        self.until_size(replicas)

    def revision(self) -> int:
        return json.loads(self.helm("status", "drey", "--output=json"))["version"]

    def uninstall(self) -> None:
        self.helm("uninstall", "drey")
        until("all nodes have gone", lambda: not self.nodes())

    def nodes(self) -> dict[str, Pod]:
        """Returns the pods by their names, without those of hooks."""
        return {pod.name: pod for pod in list(self.kubelet.pods.values()) if pod.spec["restartPolicy"] == "Always"}

    def pod(self, name: str) -> Pod:
        return until(f"{name} exists", lambda: self.kubelet.pod(name))

    def try_exec(self, *words: str, pod: str = "drey-0") -> subprocess.CompletedProcess[str]:
        """Runs drey like `kubectl exec`."""
        found = self.pod(pod)
        return run(*found.command(found.container, list(words)))

    def exec(self, *words: str, pod: str = "drey-0") -> str:
        return output_of(self.try_exec(*words, pod=pod))

    def try_client(self, *words: str, token: str) -> subprocess.CompletedProcess[str]:
        """Runs drey outside of the cluster, without its secret."""
        return run(PROGRAM, "--server", f"{self.pod('drey-0').address}:9000", *words, DREY_TOKEN=token)

    def status(self) -> Object:
        return json.loads(self.exec("cluster"))

    def members(self) -> dict[str, int]:
        """Returns the ids of the members by their names."""
        return {member["name"]: member["id"] for member in self.status()["members"]}

    def claims(self) -> list[str]:
        return sorted(name for name in map(name_of, self.api.get(CLAIMS)["items"]) if name.startswith("data-"))

    def delete_claims(self) -> None:
        for claim in self.claims():
            self.api.call("DELETE", f"{CLAIMS}/{claim}")
        until("all claims have gone", lambda: not self.claims())

    def replace_volume(self, name: str) -> None:
        """Gives a pod an empty volume, as the manual describes."""
        former = self.pod(name).uid
        self.api.call("DELETE", f"{CLAIMS}/data-{name}")
        self.api.call("DELETE", f"{CORE}/pods/{name}")
        until(f"{name} is a new pod", lambda: self.pod(name).uid != former)

    def secrets(self) -> dict[str, str]:
        return read_secret(self.api, "drey-cluster") | read_secret(self.api, "drey-admin")

    def until_size(self, count: int) -> None:
        """Waits until exactly the first `count` pods run, are ready, vote and have claims."""
        names = pod_names(count)

        def has_size() -> bool:
            pods = self.nodes()
            if sorted(pods) != names or not all(pod.is_ready for pod in pods.values()):
                return False
            if self.claims() != [f"data-{name}" for name in names]:
                return False
            return self.try_exec("cluster", "--check").returncode == 0 and sorted(self.members()) == names

        until(f"the cluster is healthy with {count} members", has_size)

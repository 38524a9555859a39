"""Parts of helm_chart.py: where a real scheduler puts the pods, and the values for platform teams."""

import json
import socket
from contextlib import ExitStack

from harness import check
from helm_release import CHART, Release, pod_names
from kubelet_pod import Object, ipv6_of
from kubernetes_plane import CORE, name_of, spawn, until

ZONE = "topology.kubernetes.io/zone"
DIGEST = "sha256:" + "ab" * 32
SHOP = {"namespaceSelector": {"matchLabels": {"team": "shop"}}}
VALUES = {
    "image": {"repository": "drey", "tag": "ignored", "digest": DIGEST},
    "service": {"ipFamilies": ["IPv6"]},
    "redis": {"sentinel": {"port": 26379}},
    "metrics": {"port": 9001},
    "backup": {"to": "none"},
    "commonLabels": {"team": "store", "app.kubernetes.io/name": "ignored"},
    "commonAnnotations": {"owner": "store"},
    "hooks": {"labels": {"of": "job"}, "annotations": {"of": "job"},
              "podLabels": {"of": "pod"}, "podAnnotations": {"of": "pod"}},
    "extraEnv": [{"name": "DREY_CONFIG", "value": "/etc/drey/$(DREY_NAME).toml"}],
    "extraEnvFrom": [{"configMapRef": {"name": "variables"}}],
    "extraVolumes": [{"name": "config", "configMap": {"name": "files"}}],
    "extraVolumeMounts": [{"name": "config", "mountPath": "/etc/drey"}],
    "networkPolicy": {"enabled": True, "clients": [SHOP], "egress": [{"ports": [{"port": 443}]}]},
}


def parse(release: Release, file_option: str) -> list[Object]:
    lines = release.kubectl("create", "--dry-run=client", file_option, '--output=jsonpath={@}{"\\n"}')
    return list(map(json.loads, lines.splitlines()))


def place(release: Release, namespace: str, file_option: str) -> list[str]:
    """Returns the machines that the scheduler chooses for three pods of a stateful set."""
    (template,) = (item["spec"]["template"] for item in parse(release, file_option) if item["kind"] == "StatefulSet")
    template["spec"]["volumes"].append({"name": "data", "emptyDir": {}})
    path = f"/api/v1/namespaces/{namespace}"
    release.api.create("/api/v1/namespaces", namespace)
    until("the namespace has its account", lambda: release.api.get(f"{path}/serviceaccounts/default"))
    machines = []
    for name in pod_names(3):
        template["metadata"]["name"] = name
        release.api.call("POST", f"{path}/pods", template)
        pod = f"{path}/pods/{name}"
        machines.append(until(f"{name} is placed", lambda pod=pod: release.api.get(pod)["spec"].get("nodeName")))
    release.api.call("DELETE", f"{path}/pods", {"gracePeriodSeconds": 0})
    return sorted(machines)


def test_spreading(release: Release) -> None:
    def add_machine(name: str, cores: int) -> None:
        capacity = {"cpu": str(cores), "memory": f"{cores * 4}Gi", "pods": "110"}
        release.api.create("/api/v1/nodes", name, status={"capacity": capacity})
        change = {"metadata": {"labels": {"kubernetes.io/hostname": name}}, "spec": {"taints": None}}
        release.api.call("PATCH", f"/api/v1/nodes/{name}", change)

    def start_scheduler(cleanup: ExitStack) -> None:
        spawn(cleanup, release.directory / "scheduler.log",
              ["kube-scheduler", f"--kubeconfig={release.kubeconfig}", "--secure-port=0", "--leader-elect=false"])

    for name, cores in {"a1": 64, "b1": 2, "c1": 2}.items():
        add_machine(name, cores)
    with ExitStack() as cleanup:
        start_scheduler(cleanup)
        for name, option in {"chart": release.render(), "manifest": "--filename=deploy/kubernetes.yaml"}.items():
            check(place(release, name, option) == ["a1", "b1", "c1"], f"the {name} spreads pods without zone labels")
        term = "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0]"
        only = [f"{term}.matchFields[0].{field}" for field in ("key=metadata.name", "operator=In", "values={a1}")]
        check(place(release, "one", release.render(*only)) == ["a1"] * 3, "an affinity can keep them on one machine")
    add_machine("a2", 64)
    add_machine("a3", 64)
    for name in ("a1", "a2", "a3", "b1", "c1"):
        release.kubectl("label", "node", name, f"{ZONE}={name[0]}")
    # A new scheduler knows all labels before it places a pod.
    with ExitStack() as cleanup:
        start_scheduler(cleanup)
        for rule in ("ScheduleAnyway", "DoNotSchedule"):
            machines = place(release, rule.lower(), release.render(f"spread.zones={rule}"))
            check([name[0] for name in machines] == ["a", "b", "c"], f"{rule} spreads them over zones")


def check_metadata(release: Release, source: str, manifest: str) -> None:
    def has(item: Object, label: tuple[str, str], annotation: tuple[str, str]) -> bool:
        return label in item["metadata"]["labels"].items() and annotation in item["metadata"]["annotations"].items()

    path = release.directory / "objects.yaml"
    path.write_text(manifest)
    items = parse(release, f"--filename={path}")
    pods = [item["spec"]["template"] for item in items if item["kind"] in ("Job", "StatefulSet")]
    check(all(has(item, ("team", "store"), ("owner", "store")) for item in items + pods),
          f"{source}: all {len(items)} objects and their pods have the common labels and annotations")
    jobs = [item for item in items if item["kind"] == "Job"]
    marked = [name_of(job) for job in jobs
              if has(job, ("of", "job"), ("of", "job")) and has(job["spec"]["template"], ("of", "pod"), ("of", "pod"))]
    check(len(marked) == len(jobs) >= 2, f"{source}: all Jobs and their pods have those of hooks")
    containers = [one for pod in pods for one in pod["spec"]["containers"] + pod["spec"].get("initContainers", [])]
    images = {one["image"] for one in containers if "command" not in one}
    check(images == {f"drey@{DIGEST}"}, f"{source}: all containers of drey have the digest")


def check_network_policy(release: Release) -> None:
    policy = release.api.get("/apis/networking.k8s.io/v1/namespaces/default/networkpolicies/drey")["spec"]
    own = {"podSelector": policy["podSelector"]}
    selector = ",".join(map("=".join, policy["podSelector"]["matchLabels"].items()))
    selected = set(map(name_of, release.api.get(f"{CORE}/pods", labelSelector=selector)["items"]))
    check(selected >= set(pod_names(3)), "the network policy selects the nodes")
    ingress = [(rule["from"], [port["port"] for port in rule["ports"]]) for rule in policy["ingress"]]
    check(ingress == [([own], [9000]), ([SHOP], [9000, 26379]), ([{"podSelector": {}}], [9001])],
          "it admits members, clients and monitors, each to their ports")
    egress = [(rule.get("to"), {port["port"] for port in rule["ports"]}) for rule in policy["egress"]]
    check(egress == [([own], {9000}), (None, {53}), (None, {443})], "egress rules keep members and DNS reachable")


def test_platform(release: Release) -> None:
    files = {f"{name}.toml": f"max-calls = 777{name[-1]}" for name in pod_names(3)}
    release.api.create(f"{CORE}/configmaps", "files", data=files)
    release.api.create(f"{CORE}/configmaps", "variables", data={"DREY_MAX_TXN_OPS": "5555"})
    values = release.directory / "values.json"
    values.write_text(json.dumps(VALUES))
    release.helm("install", "drey", CHART, f"--values={values}")
    release.until_size(3)
    address = release.pod("drey-1").address
    published = [line.split()[0] for line in (release.directory / "hosts").read_text().splitlines() if "drey-1" in line]
    check(published == [ipv6_of(address)], "a cluster forms although its names have only IPv6 addresses")
    for port in (9000, 9001, 26379):
        with socket.socket(socket.AF_INET6) as six, socket.socket() as four:
            errors = [six.connect_ex((ipv6_of(address), port)), four.connect_ex((address, port))]
        check(errors == [0, 0], f"port {port} is open on IPv6 and IPv4")
    settings = release.exec("config", "show", pod="drey-1")
    check("7771" in settings and "5555" in settings, "extra variables and volumes give a pod its own settings")
    check_metadata(release, "install", release.helm("get", "manifest", "drey") + release.helm("get", "hooks", "drey"))
    check_metadata(release, "template", release.helm("template", "drey", CHART, f"--values={values}"))
    check_network_policy(release)

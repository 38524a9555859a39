"""Tests the Helm chart through the life of a cluster: see .ci/acceptance/helm.

Arguments name the parts to run, and the default is all of `PARTS`.
"""

import json
import re
import shutil
import socket
import ssl
import sys
import threading
from contextlib import ExitStack
from pathlib import Path

from cluster import PROGRAM
from harness import Failed, check, note, run_scenario
from helm_day_two import test_apply, test_one_replica, test_slow_copy, test_upgrade
from helm_platform import test_platform, test_spreading
from helm_recovery import check_refusal, test_bare_manifest, test_recovery
from helm_release import CHART, CLAIMS, STATEFUL_SET, Release, output_of, pod_names, run
from helm_standby import test_standby
from kubelet_pod import Pod, claim_directory
from kubernetes_plane import CORE, until

DOMAIN = "drey-nodes.default.svc.cluster.local"
MONITORING = "/apis/monitoring.coreos.com/v1/namespaces/default"
# Each is refused with an error that has the second text.
BAD_VALUES = [
    ("image.repository=", "image.repository is missing"),
    ("replicas=2", "/replicas"),
    ("replicas=8", "/replicas"),
    ("replica=5", "'replica' not allowed"),
    ("resources.limits.memory=2GB", "/resources/limits/memory"),
    ("backup.to=/tmp", "/backup/to"),
    ("backup.to=/backup", "needs backup.existingClaim"),
    ("tls.clientCertificates=true", "needs tls.existingSecret"),
    ("redis.sentinel.port=9001,metrics.port=9001", "must differ"),
    ("settings.join=a:1", "settings.join is not allowed"),
    ("settings.log-levle=debug", "settings.log-levle is not a setting"),
    ("replicas=0", "/replicas"),
    ("region.join={a:1}", "region.join needs region.name"),
    ("region.join={a:1},region.name=b,clusterSecret.existingSecret=s", "call this release drey-b"),
    ("region.advertise=a:1", "needs $(DREY_NAME)"),
    ("image.digest=latest", "/image/digest"),
    ("ipv6=false,service.ipFamilies={IPv6}", "needs ipv6=true"),
    ("extraEnv[0].name=DREY_INITIAL_MEMBERS", "must not have DREY_INITIAL_MEMBERS"),
    ("extraEnv[0].value=a", "/extraEnv/0"),
    ("extraVolumes[0].name=data", "the name data is taken"),
    ("extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/a", "has no volume a"),
    ("extraVolumes[0].name=a,extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/data/log", "would hide"),
]


class Writer:
    """Writes one key after the other until it is stopped, and remembers the acknowledged ones."""

    def __init__(self, release: Release, token: str) -> None:
        self.release = release
        self.token = token
        self.keys: set[str] = set()
        self.failures: list[str] = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        while not self.stopping.wait(0.3):
            key = f"key-{len(self.keys) + len(self.failures)}"
            done = self.release.try_client("--timeout=15s", "set", key, "value", token=self.token)
            if done.returncode == 0:
                self.keys.add(key)
            else:
                self.failures.append(done.stderr)

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()


def has_keys(release: Release, pod: str, keys: set[str]) -> bool:
    """Returns whether the pod serves these keys."""
    lines = release.exec("scan", "default", pod=pod).splitlines()
    return keys <= {json.loads(line)["key"] for line in lines}


def test_values(release: Release) -> None:
    for values, expected in BAD_VALUES:
        done = release.try_install(values)
        check(done.returncode != 0 and expected in done.stderr, f"{values} is refused: {expected}")
    release.helm("lint", "--strict", CHART, "--set=image.repository=drey")
    version = re.findall(r'^version = "(.*)"', Path("Cargo.toml").read_text(), re.MULTILINE)[0]
    chart = release.helm("show", "chart", CHART)
    check(re.findall(r"^(?:appV|v)ersion: (.*)", chart, re.MULTILINE) == [version] * 2, "the chart has drey's version")


def scale_up_and_down(release: Release) -> None:
    first_revision = release.revision()
    dropped: list[str] = []

    def note_member(pod: Pod) -> None:
        if pod.name in release.members():
            dropped.append(pod.name)

    release.kubelet.before_termination = note_member
    release.scale(5, "--wait")
    former = release.members()
    check(all(member["role"] == "voter" for member in release.status()["members"]), "3 -> 5: the new pods vote")
    release.scale(3)
    check(not dropped, "5 -> 3: the members are removed before their pods go, and their claims are deleted")
    release.scale(5)
    check(release.members()["drey-4"] != former["drey-4"], "3 -> 5: the same names join again, as new members")
    output_of(release.try_resize(3, "rollback", "drey", str(first_revision)))
    release.until_size(3)
    check(not dropped, "a rollback to 3 also removes the members first")

    release.kubelet.unschedulable = {"drey-4"}
    output_of(release.try_scale(5))
    until("drey-3 has joined", lambda: "drey-3" in release.members())
    release.scale(3, "--wait")
    release.kubelet.unschedulable = set()
    check(not dropped, "a pod that never ran does not hinder scaling down")

    release.scale(5)
    # This is the state after a hook has failed between two members.
    release.exec("remove", "drey-4")
    until("the removed node cannot start again", lambda: any(release.pod("drey-4").exit_codes))
    release.replace_volume("drey-4")
    release.until_size(5)
    check(True, "after half a scale-down, a removed pod joins again with a new volume")
    release.exec("remove", "drey-4")
    release.scale(4)
    check(not dropped, "a scale-down that is repeated completes")
    release.kubelet.before_termination = lambda _pod: None


def scale_down_without_majority(release: Release) -> None:
    down = {"drey-1", "drey-2"}
    release.kubelet.unschedulable = down
    for name in down:
        release.api.call("DELETE", f"{CORE}/pods/{name}")
    until("two of four nodes have gone", lambda: not any(map(release.kubelet.pod, down)))
    # A leader that has not noticed the loss yet would log the removal, and complete it later.
    until("the others have noticed", lambda: not any(pod.is_ready for pod in release.nodes().values()))
    is_refused = release.try_scale(3).returncode != 0
    is_unchanged = release.api.get(STATEFUL_SET)["spec"]["replicas"] == 4 and len(release.claims()) == 4
    check(is_refused and is_unchanged, "without a majority, scaling down fails, and keeps all pods and claims")
    steps = {pod.remaining[0]["name"] for pod in list(release.kubelet.pods.values()) if "-remove-" in pod.name}
    check(steps == {"majority"}, "it fails before a removal begins, which could wait and take effect later")
    release.kubelet.unschedulable = set()
    until("the nodes are back", lambda: all(release.pod(name).is_ready for name in down))


def reinstall(release: Release) -> None:
    release.uninstall()
    check("install with replicas=4" in release.try_install().stderr, "kept volumes of four members refuse three")
    release.install("replicas=4")
    release.until_size(4)


def lose_all_volumes(release: Release) -> None:
    for name in pod_names(3):
        release.api.call("DELETE", f"{CLAIMS}/data-{name}")
    release.kubelet.unschedulable = set(pod_names(3))
    for name in pod_names(3):
        release.api.call("DELETE", f"{CORE}/pods/{name}")
    until("all nodes have gone", lambda: not release.nodes())
    logs = [release.directory / f"{name}.log" for name in pod_names(3)]
    for log in logs:
        log.write_text("")
    release.kubelet.unschedulable = set()
    until("all nodes try to join", lambda: all("joining through" in log.read_text() for log in logs))
    check(not any(release.pod(name).is_ready for name in pod_names(3)), "pods that all lost their disks found nothing")


def test_scaling(release: Release) -> None:
    notes = release.install()
    release.until_size(3)
    check(f"drey-2.{DOMAIN}:9000" in notes, "one command installs three members, at the security level `restricted`")
    budget = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/drey"
    allowed = until("a pod may be evicted", lambda: release.api.get(budget)["status"]["disruptionsAllowed"])
    check(allowed == 1, "one pod at a time may be evicted")
    secrets = release.secrets()
    cluster = release.status()["cluster"]
    founders = [release.pod(name) for name in pod_names(3)]
    processes = [pod.process for pod in founders]

    writer = Writer(release, secrets["token"])
    try:
        scale_up_and_down(release)
    finally:
        writer.stop()
    check(bool(writer.keys) and not writer.failures, f"no write failed meanwhile {writer.failures[:1] or ''}")
    note(f"{len(writer.keys)} writes")
    is_running = all(process and process.poll() is None for process in processes)
    check(is_running, "the first three nodes never restarted")

    former = release.members()["drey-0"]
    release.replace_volume("drey-0")
    release.until_size(4)
    check(release.members()["drey-0"] != former, "the first pod loses its volume, and joins as a new member")
    scale_down_without_majority(release)
    reinstall(release)
    release.scale(3)
    check(release.secrets() == secrets, "the secrets survive upgrades, a rollback and a new installation")
    for name in pod_names(3):
        until(f"{name} has all keys", lambda name=name: has_keys(release, name, writer.keys))
    check(release.status()["cluster"] == cluster, "it is still the same cluster, and each node has all keys")
    lose_all_volumes(release)
    release.uninstall()
    release.delete_claims()


def create_prerequisites(release: Release) -> None:
    """Creates the objects that the values of `test_options` name, and the types of the Prometheus Operator."""
    directory = release.directory
    for words in (["ca"], ["node", "tls", "drey.default.svc", f"*.{DOMAIN}"], ["client", "app"]):
        output_of(run("env", f"--chdir={directory}", PROGRAM, "cert", *words))
    secrets = {"own-tls": {name: (directory / name).read_text() for name in ("tls.crt", "tls.key", "ca.crt")},
               "own-cluster": {"secret": output_of(run(PROGRAM, "secret"))},
               "own-admin": {"token": output_of(run(PROGRAM, "secret"))}}
    for name, content in secrets.items():
        release.api.create(f"{CORE}/secrets", name, stringData=content)
    (directory / "admin.token").write_text(secrets["own-admin"]["token"])
    release.api.create(CLAIMS, "shared",
                       spec={"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}})
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in ("PodMonitor", "PrometheusRule"):
        plural = f"{kind.lower()}s"
        release.api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", f"{plural}.monitoring.coreos.com",
                           spec={"group": "monitoring.coreos.com", "scope": "Namespaced",
                                 "names": {"kind": kind, "plural": plural},
                                 "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}]})
        until(f"the API has {plural}", lambda plural=plural: release.api.get(f"{MONITORING}/{plural}"))


def ask_redis(release: Release, host: str, port: int, *commands: str) -> list[str]:
    """Sends inline commands over TLS with a client certificate, and returns the lines of the replies."""
    tls = ssl.create_default_context(cafile=release.directory / "ca.crt")
    tls.load_cert_chain(release.directory / "app.crt", release.directory / "app.key")
    address = release.pod(host.split(".")[0]).address
    with tls.wrap_socket(socket.create_connection((address, port), 20), server_hostname=host) as connection:
        connection.sendall("".join(f"{command}\r\n" for command in [*commands, "QUIT"]).encode())
        lines = []
        for line in connection.makefile():
            lines.append(line.strip())
        return lines


def check_clients(release: Release) -> None:
    token = release.exec("token", "create", "shop", "--grant", "*:write").strip()
    check(release.try_client("get", "greeting", token=token).returncode > 1, "a client without TLS is refused")
    reply = ask_redis(release, f"drey-1.{DOMAIN}", 26379, "SENTINEL GET-MASTER-ADDR-BY-NAME jobs")
    host, port = reply[2], int(reply[4])
    check(host.endswith(DOMAIN), "a Sentinel names a node by a name that all namespaces resolve")
    check(ask_redis(release, host, port, "SET greeting hello")[0].startswith("-NO"), "that node needs a token")
    reply = ask_redis(release, host, port, f"AUTH {token}", "SET greeting hello")
    check(reply[:2] == ["+OK", "+OK"], "it takes a write with TLS and a token")
    admin = (release.directory / "admin.token").read_text().strip()
    reply = ask_redis(release, host, 7000, f"AUTH {admin}", "GET greeting")
    check("hello" in reply, "the port for Redis Cluster takes the administrator's token of an existing Secret")


def check_monitoring(release: Release) -> None:
    monitor = release.api.get(f"{MONITORING}/podmonitors/drey")["spec"]
    selector = ",".join(map("=".join, monitor["selector"]["matchLabels"].items()))
    selected = [item["metadata"]["name"] for item in release.api.get(f"{CORE}/pods", labelSelector=selector)["items"]]
    pages = [release.pod(name).fetch(monitor["podMetricsEndpoints"][0]["port"], "/metrics") for name in selected]
    check(len(pages) == 3 and all("\ndrey_ready 1" in page for page in pages), "the PodMonitor finds all metrics")
    rules = release.directory / "rules.json"
    rules.write_text(json.dumps(release.api.get(f"{MONITORING}/prometheusrules/drey")["spec"]))
    count = Path("deploy/monitoring/alerts.yaml").read_text().count("- alert:")
    if not shutil.which("promtool"):
        raise Failed("promtool is not installed")
    check(f"{count} rules found" in output_of(run("promtool", "check", "rules", rules)), "Prometheus takes all alerts")


def test_options(release: Release) -> None:
    create_prerequisites(release)
    release.install(
        "replicas=4", "clusterSecret.existingSecret=own-cluster", "adminToken.existingSecret=own-admin",
        "tls.existingSecret=own-tls", "tls.clientCertificates=true", "resources.limits.memory=768Mi",
        "resources.requests.memory=768Mi", "redis.sentinel.port=26379", "redis.sentinel.names={jobs}",
        "redis.cluster.port=7000", "backup.to=/backup", "backup.existingClaim=shared", "settings.groups=4",
        "metrics.podMonitor.enabled=true", "metrics.prometheusRule.enabled=true", "spread.zones=DoNotSchedule")
    release.until_size(4)
    check(len(release.status()["groups"]) == 5, "without volumes, an installation founds a new cluster, here with TLS")
    check(str(768 * 2**20) in release.exec("node"), "the memory limit is the node's budget")
    check_clients(release)
    check_refusal(release, "from drey-0 --yes", "the majority is not lost")

    former = {release.pod(name).uid for name in pod_names(4)}
    release.scale(3, "--set=settings.log-format=json", "--wait")
    check(not former & {release.pod(name).uid for name in pod_names(3)}, "an upgrade scales down and sets an option")
    release.scale(4)
    release.scale(3)
    check(release.exec("get", "greeting") == "hello", "a founder that was removed joins again, with TLS")
    check_monitoring(release)

    backup = claim_directory(release.directory, release.api.get(f"{CLAIMS}/shared"))
    until("the backup is up to date", lambda: release.try_exec("backup", "status").returncode == 0)
    release.exec("backup", "restore", "/backup", "default=restored", "--scratch=/data")
    is_restored = release.exec("get", "restored", "greeting") == "hello"
    check(any(backup.iterdir()) and is_restored, "the backup in the shared volume restores a key")
    release.scale(3, "--set=backup.interval=2s", "--set=backup.verify.schedule=* * * * *")
    until("the CronJob has run", lambda: release.status()["backup"]["verified_ms"])
    check(release.status()["backup"]["interval_ms"] == 2_000, "the chart sets the interval, and verifies the backup")


PARTS = {"values": test_values, "scaling": test_scaling, "options": test_options, "spreading": test_spreading,
         "platform": test_platform, "upgrade": test_upgrade, "apply": test_apply, "slow-copy": test_slow_copy,
         "recovery": test_recovery, "bare-manifest": test_bare_manifest, "one-replica": test_one_replica,
         "standby": test_standby}


def script(cleanup: ExitStack, directory: Path) -> None:
    release = Release(cleanup, directory)
    for part in sys.argv[1:] or PARTS:
        # `options` installs over what `scaling` has left.
        if part != "options" or release.claims():
            release.clear()
        PARTS[part](release)


if __name__ == "__main__":
    run_scenario(script, 2400)

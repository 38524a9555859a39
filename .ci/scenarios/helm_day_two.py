"""Parts of helm_chart.py: upgrades of an earlier chart, larger volumes, `kubectl apply`, and one replica."""

import os
import subprocess
import time
from pathlib import Path

from harness import check
from helm_release import CHART, CLAIMS, JOBS, STATEFUL_SET, Release, output_of, pod_names, run
from kubernetes_plane import CORE, until

EARLIER_COMMIT = "b6f96c19"
CLASSES = "/apis/storage.k8s.io/v1/storageclasses"


def bind_claims(release: Release) -> None:
    """Acts as the provisioner, because the API server expands only bound claims."""
    for claim in release.claims():
        release.api.call("PATCH", f"{CLAIMS}/{claim}/status", {"status": {"phase": "Bound"}})


def sizes(release: Release) -> list[str]:
    return [release.api.get(f"{CLAIMS}/{name}")["spec"]["resources"]["requests"]["storage"]
            for name in release.claims()]


def until_rolled_out(release: Release) -> dict[str, int]:
    """Returns the process ids of the three nodes."""
    release.kubectl("rollout", "status", "statefulset/drey", "--timeout=300s")
    release.until_size(3)
    return {name: pod.process.pid for name, pod in release.nodes().items()}


def grow_volumes(release: Release) -> None:
    bind_claims(release)
    processes = until_rolled_out(release)
    revision = str(release.revision())
    uid = release.api.get(STATEFUL_SET)["metadata"]["uid"]
    check("cannot shrink" in release.try_upgrade("storage.size=21G").stderr, "a smaller size is refused")
    done = release.try_upgrade("storage.size=30Gi", "storage.className=other")
    check("className cannot change" in done.stderr, "another class is refused")
    is_refused = release.try_upgrade("storage.size=30Gi").returncode != 0
    is_explained = "must support resize" in release.kubectl("logs", "job/drey-grow")
    is_unchanged = release.api.get(STATEFUL_SET)["metadata"]["uid"] == uid and sizes(release) == ["20Gi"] * 3
    check(is_refused and is_explained and is_unchanged, "a class without expansion fails the upgrade without a change")

    release.api.call("PATCH", f"{CLASSES}/disks", {"allowVolumeExpansion": True})
    release.api.call("PATCH", f"{CLAIMS}/data-drey-1", {"spec": {"resources": {"requests": {"storage": "1Ti"}}}})
    output_of(release.try_upgrade("storage.size=30.5Gi"))
    grown = ["31232Mi", "1Ti", "31232Mi"]
    check(sizes(release) == grown, "an upgrade expands the claims that are smaller")
    output_of(release.try_upgrade())
    # This is the state after Helm has ended right after its hook.
    release.kubectl("delete", "statefulset", "drey", "--cascade=orphan")
    output_of(release.try_upgrade())
    check(until_rolled_out(release) == processes, "it can be repeated, and restarts no pod")
    release.replace_volume("drey-2")
    release.until_size(3)
    check(sizes(release) == grown, "a pod that loses its volume gets one of the new size")
    release.kubectl("delete", "statefulset", "drey", "--cascade=orphan")
    release.helm("rollback", "drey", revision)
    until_rolled_out(release)
    check(sizes(release) == grown, "a rollback as in the manual keeps the larger claims")


def test_upgrade(release: Release) -> None:
    archive = release.directory / "earlier.tar"
    output_of(run("git", "-c", f"safe.directory={Path.cwd()}", "archive", "-o", archive, EARLIER_COMMIT, "deploy"))
    output_of(run("tar", "-xf", archive, "-C", release.directory))
    release.api.create(CLASSES, "disks", provisioner="example.com/disks")
    release.helm("install", "drey", str(release.directory / CHART),
                 "--set=image.repository=drey,storage.className=disks")
    release.until_size(3)
    release.exec("set", "greeting", "hello")
    before = (release.secrets(), release.members())
    output_of(release.try_upgrade())
    until_rolled_out(release)
    check((release.secrets(), release.members()) == before, "a release of the earlier chart upgrades with its values")
    grow_volumes(release)
    release.helm("upgrade", "drey", CHART, "--reset-then-reuse-values", "--set=commonLabels.team=shop")
    until_rolled_out(release)
    check(release.exec("get", "greeting") == "hello", "it takes the new defaults and labels, and keeps its data")


def supersede_backup(release: Release, values: list[str]) -> None:
    # The key is invalid, so this Job keeps failing.
    invalid = ["backup.to=s3://bucket/folder", "backup.encryptTo={age1invalid}"]
    release.kubectl("apply", release.render(*values, *invalid))
    pod = until("the Job has failed", lambda: next(
        (pod for pod in list(release.kubelet.pods.values()) if "-backup-" in pod.name and any(pod.exit_codes)), None))
    release.kubectl("apply", release.render(*values))
    until("only the earlier Job is left", lambda: len(release.uids(JOBS)) == 1 and pod.process is None)
    attempts = len(pod.exit_codes)
    release.kubectl("apply", release.render(*values))
    until("the next Jobs have ended", lambda: len(release.uids(JOBS)) == 1)
    is_stopped = len(pod.exit_codes) == attempts and pod.process is None
    check(is_stopped, "a Job with superseded backup settings makes no more attempts")
    release.kubectl("delete", "jobs", "--all")


def test_apply(release: Release) -> None:
    release.api.create(CLASSES, "growing", provisioner="example.com/disks", allowVolumeExpansion=True)
    values = ["storage.className=growing", "settings.groups=2", "commonAnnotations.owner=it's ours", "backup.to=none"]
    release.apply(*values)
    processes = until_rolled_out(release)
    secrets = release.secrets()
    done = release.try_client("set", "greeting", "hello", token=secrets["token"])
    check(done.returncode == 0 and secrets["token"] != secrets["secret"], "`helm template | kubectl apply` installs")
    release.apply(*values)
    check(release.secrets() == secrets and until_rolled_out(release) == processes, "repeating it changes nothing")
    supersede_backup(release, values)

    bind_claims(release)
    values.append("storage.size=1T")
    release.kubectl("delete", "statefulset", "drey", "--cascade=orphan")
    release.apply(*values)
    check(sizes(release) == ["1T"] * 3 and until_rolled_out(release) == processes, "it grows the volumes")
    values.append("image.tag=next")
    release.apply(*values, "replicas=4")
    release.kubectl("rollout", "status", "statefulset/drey", "--timeout=300s")
    release.until_size(4)
    check(release.exec("get", "greeting", pod="drey-3") == "hello", "it changes the image, and adds a member")
    release.exec("remove", "drey-3")
    release.apply(*values)
    release.kubectl("delete", "pvc", "data-drey-3")
    release.until_size(3)

    values.remove("backup.to=none")
    release.kubectl("delete", release.render(*values), "--ignore-not-found")
    until("all nodes have gone", lambda: not release.nodes())
    release.delete_claims()
    release.apply(*values)
    check(all(map(release.only_tries_to_join, pod_names(3))), "after all volumes are lost, it bootstraps no cluster")
    check(release.secrets() == secrets, "the secrets are still the first ones")

    release.kubectl("delete", "statefulset/drey", "configmap/drey-founders", "configmap/drey-founded")
    release.delete_claims()
    release.apply(*values)
    release.until_size(3)
    check(release.try_exec("get", "greeting").returncode == 1, "an operator can start anew, as in the manual")


def test_slow_copy(release: Release) -> None:
    release.install("settings.groups=1", "settings.snapshot-rate=1MiB", "probes.liveness.periodSeconds=1")
    release.until_size(3)
    first = release.pod("drey-0")
    for number in range(32):
        command = first.command(first.container, ["set", f"key-{number}", "-", "--timeout=60s"])
        subprocess.run(command, input=os.urandom(2**20), stdout=subprocess.DEVNULL, check=True)
    output_of(release.try_scale(4))
    pod = release.pod("drey-3")
    until("the new pod is live", lambda: pod.has_started)
    began = time.monotonic()
    release.until_size(4)
    copy_s = time.monotonic() - began
    check(copy_s > 12 and not pod.exit_codes, f"a liveness probe of 6 s spares a pod that copies for {copy_s:.0f} s")
    release.scale(3)
    hooks = release.helm("get", "hooks", "drey")
    check("drey-remove" in hooks and "activeDeadlineSeconds" not in hooks, "a removal has no deadline")


def test_one_replica(release: Release) -> None:
    notes = release.install("replicas=1")
    release.until_size(1)
    check("drey-0." in notes and "drey-1." not in notes, "one replica installs, and is its only Sentinel")
    release.exec("set", "greeting", "hello")
    former = release.pod("drey-0").uid
    release.api.call("DELETE", f"{CORE}/pods/drey-0")
    until("drey-0 is a new pod", lambda: release.pod("drey-0").uid != former)
    release.until_size(1)
    check(release.exec("get", "greeting") == "hello", "it restarts with its data")
    release.scale(3)
    check(release.exec("get", "greeting", pod="drey-2") == "hello", "1 -> 3: the new pods have the data")
    release.scale(1)
    check(release.exec("get", "greeting") == "hello", "3 -> 1: the first pod continues alone")
    release.lose_volumes("drey-0")
    check(release.only_tries_to_join("drey-0"), "without its volume, it does not serve an empty store")

"""Parts of helm_chart.py: deploy/kubernetes-recover, on the chart and on the bare manifest."""

import json
import os
import subprocess

from cluster import PROGRAM
from harness import Failed, check
from helm_release import CLAIMS, STATEFUL_SET, Release, output_of, pod_names, run
from kubelet_pod import claim_directory, ipv6_of
from kubernetes_plane import until

RECOVER = "deploy/kubernetes-recover"


def recover(release: Release, *words: str) -> subprocess.CompletedProcess[str]:
    return run(RECOVER, *words, "--namespace=default", **release.variables)


def check_refusal(release: Release, command: str, expected: str) -> None:
    claims = release.uids(CLAIMS)
    done = recover(release, *command.split())
    is_refused = done.returncode != 0 and expected in done.stderr
    is_unchanged = release.uids(CLAIMS) == claims
    check(is_refused and is_unchanged, f"`{command}` is refused: {expected if is_refused else done.stderr}")


def epoch(release: Release, name: str) -> int:
    """Returns a number that each recovery raises."""
    volume = claim_directory(release.directory, release.api.get(f"{CLAIMS}/data-{name}"))
    # A checksum follows the JSON.
    identity, _ = json.JSONDecoder().raw_decode((volume / "identity.json").read_text())
    return identity.get("epoch", 0)


def interrupt(release: Release, survivor: str, step: str) -> None:
    """Starts a recovery, and kills the command at this step, once the survivor has its new epoch."""
    with subprocess.Popen([RECOVER, "from", survivor, "--yes"], env=os.environ | release.variables, text=True,
                          stderr=subprocess.PIPE) as process:
        try:
            lines = []
            for line in process.stderr:
                lines.append(line)
                if line.startswith(step):
                    until("the survivor has a new epoch", lambda: epoch(release, survivor))
                    return
            raise Failed(f"the recovery has ended early: {''.join(lines)}")
        finally:
            process.kill()


def until_unavailable(release: Release, name: str) -> None:
    until(f"{name} has no majority", lambda: release.try_exec("cluster", "--check", pod=name).returncode == 4)


def test_recovery(release: Release) -> None:
    release.install("replicas=4", "settings.groups=2")
    release.until_size(4)
    release.exec("set", "greeting", "hello", pod="drey-3")
    check_refusal(release, "from drey", "not the name of a node's pod")
    check_refusal(release, "from other-0", "not found")
    check_refusal(release, "from drey-4", "is not among them")
    check_refusal(release, "from drey-3 --yes", "the majority is not lost")
    check(release.api.get(STATEFUL_SET)["metadata"]["generation"] == 1, "a working cluster is not stopped")

    release.take_down("drey-0", "drey-1")
    until_unavailable(release, "drey-2")
    until_unavailable(release, "drey-3")
    plans = [release.directory / f"{name}.json" for name in ("drey-2", "drey-3")]
    for plan in plans:
        plan.write_text(output_of(recover(release, "plan", plan.stem)))
    compared = output_of(run(PROGRAM, "recover", "plan", *plans)).splitlines()
    check([json.loads(line)["name"] for line in compared] == ["drey-2", "drey-3"], "two survivors can be compared")
    check_refusal(release, "from drey-3", "not confirmed")
    release.kubelet.unschedulable = set()
    output_of(recover(release, "cancel", "drey"))
    release.until_size(4)
    check(epoch(release, "drey-3") == 0, "after `cancel`, the cluster continues with the members that have returned")

    # The lost pods keep their data, and are a majority. The survivor is none of the usual seeds.
    release.take_down(*pod_names(3))
    until_unavailable(release, "drey-3")
    claims = release.uids(CLAIMS)
    interrupt(release, "drey-3", "Recovering")
    recovered = epoch(release, "drey-3")
    release.kubelet.unschedulable = set()
    check_refusal(release, "from drey-2 --yes", "complete it with `from drey-3`")
    check_refusal(release, "cancel drey", "complete it with `from drey-3`")
    interrupt(release, "drey-3", "Deleting")
    output_of(recover(release, "from", "drey-3", "--yes"))
    release.until_size(4)
    kept = [name for name, _ in claims.items() & release.uids(CLAIMS).items()]
    check(kept == ["data-drey-3"], "a recovery that was killed twice completes, and keeps only the survivor's claim")
    check(release.exec("get", "greeting") == "hello", "the other pods join, and have the data")

    members = release.members()
    check_refusal(release, "from drey-3 --yes", "the majority is not lost")
    release.take_down(*pod_names(4))
    release.kubelet.unschedulable = set(pod_names(3))
    until("the survivor runs alone", lambda: release.pod("drey-3").has_started)
    release.kubelet.unschedulable = set()
    release.until_size(4)
    release.scale(5)
    output_of(release.try_resize(4, "rollback", "drey", "1"))
    release.until_size(4)
    is_same = epoch(release, "drey-3") == recovered and release.members() == members
    check(is_same, "no restart, upgrade or rollback repeats the recovery")


def test_bare_manifest(release: Release) -> None:
    secret = output_of(run(PROGRAM, "secret")).strip()
    release.kubectl("create", "secret", "generic", "drey-cluster", f"--from-literal=secret={secret}")
    release.kubectl("apply", "--filename=deploy/kubernetes.yaml")
    release.until_size(3)
    server = f"--server=[{ipv6_of(release.pod('drey-1').address)}]:9000"
    check(release.try_exec(server, "set", "greeting", "hello").returncode == 0, "the bare manifest listens on IPv6")
    release.take_down("drey-0", "drey-2")
    until_unavailable(release, "drey-1")
    output_of(recover(release, "from", "drey-1", "--yes"))
    first = epoch(release, "drey-1")
    release.kubelet.unschedulable = set()
    release.kubectl("apply", "--filename=deploy/kubernetes.yaml")
    release.until_size(3)
    check(release.exec("get", "greeting") == "hello" and epoch(release, "drey-1") == first, "it is recovered once")

    release.lose_volumes("drey-0", "drey-1")
    is_waiting = release.only_tries_to_join("drey-0") and epoch(release, "drey-2") == first
    check(is_waiting, "two lost volumes cause no recovery by themselves")
    until_unavailable(release, "drey-2")
    check_refusal(release, "from drey-0 --yes", "drey-0 cannot continue the cluster")
    output_of(recover(release, "from", "drey-2", "--yes"))
    release.until_size(3)
    check(release.exec("get", "greeting") == "hello", "a second loss is recovered from another survivor")

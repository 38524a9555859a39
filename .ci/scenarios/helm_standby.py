"""Installs the chart a second time, as a standby region. Both releases share one control plane here."""

import json

from harness import check
from helm_release import CHART, Release, pod_names
from kubernetes_plane import CORE, until

STANDBY = [f"drey-b-{ordinal}" for ordinal in range(3)]
VALUES = ["image.repository=drey", "region.name=b", "clusterSecret.existingSecret=drey-cluster",
          "region.join={drey-0.drey-nodes.default.svc.cluster.local:9000}",
          "region.advertise=$(DREY_NAME).default.svc:9000", "region.podServices.type=ClusterIP",
          "region.podServices.annotations.host=$(DREY_NAME).example.com"]


def with_role(release: Release, role: str) -> list[str]:
    done = release.try_exec("cluster", pod=STANDBY[0])
    members = json.loads(done.stdout)["members"] if done.stdout else []
    return sorted(member["name"] for member in members if member["role"] == role and member["reachable"])


def test_standby(release: Release) -> None:
    primary = pod_names(3)
    release.install("region.name=a")
    release.exec("promote", "a")
    release.exec("set", "greeting", "hello")
    release.helm("install", "drey-b", CHART, "--wait", "--set", ",".join(VALUES))
    check(with_role(release, "standby") == STANDBY, "a second release joins as a standby, through its pods' services")
    annotations = release.api.get(f"{CORE}/services/{STANDBY[1]}")["metadata"]["annotations"]
    check(annotations["host"] == f"{STANDBY[1]}.example.com", "the service of a pod has an annotation of its own")

    release.take_down(*primary)
    force = ("promote", "b", "--force", "--yes")
    until("the forced promotion", lambda: release.try_exec(*force, pod=STANDBY[0]).returncode == 0)
    check(with_role(release, "voter") == STANDBY, "after a forced promotion, the pods of the standby vote")
    release.kubelet.unschedulable = set()
    until("the former region is fenced", lambda: all("is fenced" in release.pod(name).output() for name in primary))
    release.helm("upgrade", "drey", CHART, "--reuse-values", "--set=region.rejoin=true", "--wait")
    until("the former region is a standby", lambda: with_role(release, "standby") == primary)
    release.exec("promote", "a")
    check(release.exec("get", "greeting") == "hello", "the former region rejoins, and is promoted again")
    release.helm("uninstall", "drey-b")

"""Logs in with the service account tokens of a real kube-apiserver, through etcdctl, redis-cli and `consul kv`."""

import base64
import contextlib
import json
import os
import subprocess
import time
from pathlib import Path

from cluster import PROGRAM, Cluster
from etcd_endpoints import Etcdctl
from harness import check, run_scenario
from kubernetes_plane import ApiServer, create_credentials, until

# Kubernetes issues no token with a shorter life.
LIFE_S = 600


def start_node(cleanup: contextlib.ExitStack, directory: Path) -> Cluster:
    directory.mkdir()
    cluster = Cluster(directory, [directory / "n1"], ["--min-free-disk", "0"])
    cleanup.callback(cluster.kill)
    cluster.start()
    until("the node serves etcd's API", lambda: Etcdctl(cluster.nodes).run("put ready yes").returncode == 0)
    return cluster


def start_api_server(cleanup: contextlib.ExitStack, directory: Path, store: Cluster) -> ApiServer:
    create_credentials(directory)
    api = ApiServer(cleanup, directory, "api", f"--etcd-servers=http://{store.nodes[0].address}", is_issuer=True)
    api.until_ready()
    group = "rbac.authorization.k8s.io"
    api.create(f"/apis/{group}/v1/clusterrolebindings", "issuer-discovery",
               roleRef={"apiGroup": group, "kind": "ClusterRole", "name": "system:service-account-issuer-discovery"},
               subjects=[{"apiGroup": group, "kind": "Group", "name": "system:unauthenticated"}])
    for namespace in ("shop", "other"):
        api.create("/api/v1/namespaces", namespace)
        api.create(f"/api/v1/namespaces/{namespace}/serviceaccounts", "web")
    return api


def token_of(api: ApiServer, namespace: str, audience: str) -> str:
    request = {"spec": {"audiences": [audience], "expirationSeconds": LIFE_S}}
    issued = api.call("POST", f"/api/v1/namespaces/{namespace}/serviceaccounts/web/token", request)
    return str(issued["status"]["token"])


def values_for(cluster: Cluster, token: str) -> list[str]:
    """Returns what each of the three programs prints for the key `config`."""
    address = cluster.nodes[0].address
    environment = {**os.environ, "REDISCLI_AUTH": token, "CONSUL_HTTP_TOKEN": token, "CONSUL_HTTP_ADDR": address}
    commands = [["redis-cli", "-p", address.rsplit(":")[1], "GET", "config"], ["consul", "kv", "get", "config"]]
    others = [subprocess.run(words, env=environment, capture_output=True, text=True, check=False) for words in commands]
    of_etcd = Etcdctl(cluster.nodes, token).run("get config --print-value-only")
    return [done.stdout.strip() for done in (of_etcd, *others)]


def script(cleanup: contextlib.ExitStack, directory: Path) -> None:
    api = start_api_server(cleanup, directory, start_node(cleanup, directory / "store"))
    cluster = start_node(cleanup, directory / "drey")
    environment = {"DREY_SERVER": cluster.nodes[0].address, "DREY_CONTEXT": "none"}

    def drey(line: str) -> str:
        return subprocess.check_output([PROGRAM, *line.split()], env=environment, text=True).strip()

    environment["DREY_TOKEN"] = drey("token create root --admin")
    drey("tenant create shop --max-bytes 1MiB")
    drey("set shop config secret")
    drey(f"issuer create k8s --url {api.url} --audience drey --ca-file {api.certificate}")
    drey("role create shop --grant shop:write")
    drey("issuer allow k8s --claim sub=system:serviceaccount:shop:* --role shop --home shop --redis-home")

    token = token_of(api, "shop", "drey")
    check(values_for(cluster, token) == ["secret"] * 3, "the token logs in through etcdctl, redis-cli and consul kv")
    for namespace, audience in (("other", "drey"), ("shop", "vault")):
        values = values_for(cluster, token_of(api, namespace, audience))
        check("secret" not in values, f"a token of {namespace} for the audience {audience} is refused")

    api.process.kill()
    cluster.nodes[0].kill()
    cluster.nodes[0].wait()
    cluster.start()
    until("the token works after a restart without its issuer", lambda: values_for(cluster, token) == ["secret"] * 3)
    expiry_s = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))["exp"]
    time.sleep(expiry_s - time.time() - 20)
    check(values_for(cluster, token) == ["secret"] * 3, "the token works until shortly before its expiry")
    time.sleep(max(0, expiry_s - time.time()))
    check("secret" not in values_for(cluster, token), "the expired token is refused by all three")


if __name__ == "__main__":
    run_scenario(script, seconds_max=LIFE_S + 400)

"""Runs programs for Consul, unmodified, on three nodes whose leaders are killed.

A client of Consul knows one address, that of its agent. Here that is n1, which leads only while another node is down.

usage: consul_programs.py [PROGRAM...]
"""

import contextlib
import json
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import consul
import requests
from cluster import free_ports
from etcd_endpoints import WITHIN_S, Endpoints, until
from etcd_patroni import Server, check_replication
from harness import Failed, check, note, run_scenario
from polling import poll

KILL_EVERY_S = 4


def new_client():
    client = consul.Consul(dc="dc1")
    # The library leaves its token out of transactions, and of questions about the status.
    client.http.session.headers["X-Consul-Token"] = client.token
    return client


class Scene:
    def __init__(self, cleanup, directory):
        self.directory = directory
        self.cluster = Endpoints(cleanup, directory)
        self.agent = self.cluster.nodes[0]
        with self.cluster.without(self.agent):
            self.agent.options += ["--leader-priority", "0"]
        self.cluster.create_token("probe", "etcd:read")
        token = self.cluster.drey("token create programs --grant consul:write")
        os.environ.update(CONSUL_HTTP_ADDR=self.agent.address, CONSUL_HTTP_TOKEN=token, HOME=str(directory))
        self.kills = 0

    def kill_leaders(self, stopped):
        client = new_client()
        while not stopped.wait(KILL_EVERY_S):
            leader = client.status.leader()
            for node in (node for node in self.cluster.nodes[1:] if node.address == leader):
                with self.cluster.without(node):
                    until("another node leads", lambda dead=leader: client.status.leader() not in ("", dead))
                self.kills += 1

    def until_killed(self, step=lambda: time.sleep(0.2)):
        """Repeats a step until a leader has been killed and has returned."""
        goal = self.kills + 2
        poll("leaders are killed", lambda: (step(), self.kills >= goal)[1], 2 * WITHIN_S)

    def run(self, *words, fails=False):
        done = subprocess.run(words, cwd=self.directory, capture_output=True, text=True, timeout=WITHIN_S, check=False)
        if bool(done.returncode) != fails:
            raise Failed(f"{words} has exited with {done.returncode}: {done.stdout}{done.stderr}")
        return (done.stderr if fails else done.stdout).strip()

    def start(self, cleanup, name, *words):
        with (self.directory / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(words, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        cleanup.callback(cleanup.enter_context(process).kill)
        return process

    def holding(self, name):
        """Returns a shell command that creates a file, and runs until that is removed."""
        return f"touch {self.directory / name}; while [ -e {self.directory / name} ]; do sleep 0.2; done"


def command_line(scene, cleanup):
    scene.start(cleanup, "watch", "consul", "watch", "-type=keyprefix", "-prefix=app/", "cat >seen")
    first = scene.start(cleanup, "lock", "consul", "lock", "job", scene.holding("first"))
    until("the first command has the lock", (scene.directory / "first").exists)
    second = scene.start(cleanup, "lock", "consul", "lock", "job", "test ! -e first && touch second")

    def step():
        scene.run("consul", "kv", "put", "-flags=42", "app/color", "blue")
        assert scene.run("consul", "kv", "get", "-recurse", "app") == "app/color:blue"
        poll("the watch sees the put", lambda: "Ymx1ZQ==" in (scene.directory / "seen").read_text(), WITHIN_S,
             errors=(FileNotFoundError,))
        scene.run("consul", "kv", "delete", "-recurse", "app/")
        until("the watch sees the deletion", lambda: (scene.directory / "seen").read_text().strip() in ("null", "[]"))

    scene.until_killed(step)
    check(first.poll() is None and second.poll() is None, "consul kv and watch work, and consul lock keeps its lock")
    (scene.directory / "first").unlink()
    check(first.wait(WITHIN_S) == second.wait(WITHIN_S) == 0 and (scene.directory / "second").exists(),
          "the second command gets the lock after the first")
    scene.run("consul", "lock", "-n=2", "semaphore", "true")


def opentofu(scene, cleanup):
    (scene.directory / "main.tf.json").write_text(json.dumps({
        "terraform": {"backend": {"consul": {"path": "tofu/state"}}},
        # Consul itself would refuse a state of this size.
        "resource": {"terraform_data": {"one": {
            "input": "x" * 600_000, "provisioner": [{"local-exec": {"command": scene.holding("applying")}}]}}}}))
    scene.run("tofu", "init")
    applying = scene.start(cleanup, "tofu", "sh", "-c", "exec tofu apply -auto-approve >/dev/null")
    until("OpenTofu applies", (scene.directory / "applying").exists)
    scene.until_killed()
    check("state lock" in scene.run("tofu", "plan", fails=True), "OpenTofu keeps its lock against a second run")
    (scene.directory / "applying").unlink()
    check(applying.wait(WITHIN_S) == 0 and "No changes" in scene.run("tofu", "plan"), "OpenTofu finds its state")
    index = consul.Consul().kv.get("tofu/state")[1]["ModifyIndex"]
    scene.run("tofu", "state", "rm", "terraform_data.one")
    scene.cluster.drey(f"revert consul --prefix tofu/ --to {index} --yes")
    check("No changes" in scene.run("tofu", "plan"), "drey revert brings back the overwritten state")
    scene.run("tofu", "workspace", "new", "staging")
    check("staging" in scene.run("tofu", "workspace", "list"), "OpenTofu lists its workspaces")


def vault(scene, cleanup):
    def start(name):
        api, cluster = (f"127.0.0.1:{port}" for port in free_ports(2))
        (scene.directory / f"{name}.json").write_text(json.dumps({
            "storage": {"consul": {"address": scene.agent.address, "disable_registration": "true"}},
            "listener": [{"tcp": {"address": api, "cluster_address": cluster, "tls_disable": True}}],
            "api_addr": f"http://{api}", "cluster_addr": f"https://{cluster}", "disable_mlock": True}))
        process = scene.start(cleanup, name, "vault", "server", f"-config={name}.json")
        poll("Vault listens", lambda: call(api, "GET", "sys/seal-status"), WITHIN_S, errors=(OSError,))
        return api, process

    def call(address, method, path, body=None):
        response = requests.request(method, f"http://{address}/v1/{path}", json=body, headers=login, timeout=WITHIN_S)
        response.raise_for_status()
        return response.json() if response.content else True

    def write():
        names.append(f"{len(names):05}")
        call(active, "PUT", f"secret/{names[-1]}", {"value": names[-1]})

    login, names = {}, []
    active, process = start("vault1")
    keys = call(active, "PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
    login["X-Vault-Token"] = keys["root_token"]
    call(active, "PUT", "sys/unseal", {"key": keys["keys"][0]})
    poll("Vault is active", lambda: call(active, "GET", "sys/health"), WITHIN_S, errors=(OSError,))
    call(active, "PUT", "sys/mounts/secret", {"type": "kv"})
    standby, _ = start("vault2")
    call(standby, "PUT", "sys/unseal", {"key": keys["keys"][0]})
    scene.until_killed(write)
    check(call(standby, "GET", "sys/leader")["leader_address"] == f"http://{active}", "Vault stays active")
    process.kill()
    poll("the standby takes over", lambda: call(standby, "GET", "sys/health"), WITHIN_S, errors=(OSError,))
    check(call(standby, "LIST", "secret/")["data"]["keys"] == names, f"its standby has all {len(names)} secrets")


def patroni(scene, cleanup):
    settings = {"host": scene.agent.address, "token": os.environ["CONSUL_HTTP_TOKEN"]}
    first = Server("pg1", scene.directory, settings, "consul")
    first.start(cleanup)
    first.until_leading(1)
    first.sql("CREATE TABLE events (name text)")
    second = Server("pg2", scene.directory, settings, "consul")
    second.start(cleanup)
    scene.until_killed(lambda: first.until_leading(11))
    check_replication(first, second, "the kills")
    check("demot" not in first.log.read_text().lower(), "pg1 was never demoted")
    first.kill()
    until("pg2 is promoted", lambda: second.sql("SELECT pg_is_in_recovery()") == "f")
    first.start(cleanup)
    check_replication(second, first, "the failover")


def py_consul(scene, _cleanup):
    client = new_client()

    def step():
        session = client.session.create("worker", lock_delay=0, ttl=30)
        assert client.kv.put("py/a/b", "1", cas=0) and not client.kv.put("py/a/b", "2", cas=0)
        index, _ = client.kv.get("py/", recurse=True, consistency="consistent")
        assert client.kv.put("py/lock", "held", acquire=session, flags=2**64 - 1)
        assert client.kv.get("py/", index=index, wait="60s", keys=True, separator="/")[1] == ["py/a/", "py/lock"]
        described = client.session.renew(session)
        assert client.session.info(session)[1] == described
        assert described in client.session.list()[1] and described in client.session.node("n1")[1]
        assert client.kv.put("py/lock", "", release=session) and client.session.destroy(session)
        assert not client.txn.put([{"KV": {"Verb": "delete-tree", "Key": "py/"}}])["Errors"]
        assert client.kv.get("py/lock")[1] is None

    scene.until_killed(step)
    note("all calls of py-consul have the expected results")


def npm(scene, _cleanup):
    scene.until_killed(lambda: scene.run("node", os.path.abspath("target/consul-clients/consul.mjs")))
    note("all calls of the npm package have the expected results")


def script(cleanup, directory):
    programs = {program.__name__: program for program in (command_line, opentofu, vault, patroni, py_consul, npm)}
    scene = Scene(cleanup, directory)
    stopped = threading.Event()
    killer = cleanup.enter_context(ThreadPoolExecutor()).submit(scene.kill_leaders, stopped)
    cleanup.callback(stopped.set)
    for name in sys.argv[1:] or programs:
        with contextlib.ExitStack() as own:
            programs[name](scene, own)
    stopped.set()
    killer.result()
    note(f"{scene.kills} leaders were killed")
    scene.cluster.must_run()


if __name__ == "__main__":
    run_scenario(script, seconds_max=900)

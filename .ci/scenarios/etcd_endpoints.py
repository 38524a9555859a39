"""Three nodes as the endpoints of etcd's clients, and etcdctl for them."""

import contextlib
import json
import select
import subprocess

from cluster import PROGRAM, Cluster
from etcd_peer import programs
from harness import Failed
from polling import poll

# Longer than the lease of `etcdctl elect`, which a failed candidate can leave behind.
WITHIN_S = 90


def until(what, condition):
    """Returns the first true result of `condition`."""
    return poll(what, condition, WITHIN_S)


def read_lines(process, count):
    """Returns the next lines of a running etcdctl. After its end, they are empty."""
    lines = []
    for _ in range(count):
        if not select.select([process.stdout], [], [], WITHIN_S)[0]:
            raise Failed(f"timed out: {process.args[3:]} printed only {lines}")
        lines.append(process.stdout.readline().decode().strip())
    return lines


class Etcdctl:
    """Runs commands, whose words are separated by spaces."""

    def __init__(self, nodes, token=None):
        self.words = [programs() / "etcdctl", f"--endpoints={','.join(node.address for node in nodes)}",
                      "--dial-timeout=20s", "--command-timeout=20s", *([f"--user=anyone:{token}"] if token else [])]

    def run(self, command, given=""):
        return subprocess.run([*self.words, *command.split()], input=given, capture_output=True, text=True,
                              timeout=WITHIN_S)

    def __call__(self, command, given=""):
        """Returns the output of a command that must succeed, as one line."""
        done = self.run(command, given)
        if done.returncode:
            raise Failed(f"etcdctl {command}: {done.stdout}{done.stderr}")
        return " ".join(done.stdout.split())

    def json(self, command):
        return json.loads(self(f"{command} --write-out=json"))

    @contextlib.contextmanager
    def running(self, command):
        with subprocess.Popen([*self.words, *command.split()], bufsize=0, stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
            try:
                yield process
            finally:
                process.kill()


class Endpoints(Cluster):
    """A running cluster. `etcdctl` and `drey` act as its administrator."""

    def __init__(self, cleanup, directory):
        super().__init__(directory, [directory / name for name in ("n1", "n2", "n3")], ["--min-free-disk", "0"])
        self.addresses = [node.address for node in self.nodes]
        self.etcdctl = Etcdctl(self.nodes)
        self.environment = {"DREY_SERVER": ",".join(self.addresses), "DREY_TIMEOUT": "20s", "DREY_CONTEXT": "none"}
        cleanup.callback(self.kill)
        self.start()
        self.until_healthy()

    def until_healthy(self):
        until("all nodes are healthy", lambda: self.must_run() or self.etcdctl.run("endpoint health").returncode == 0)

    def drey(self, command):
        return subprocess.check_output([PROGRAM, *command.split()], env=self.environment, text=True).strip()

    def create_token(self, name, grant):
        """Returns a token that all nodes know. From the first call on, clients need one."""
        if "DREY_TOKEN" not in self.environment:
            self.environment["DREY_TOKEN"] = self.drey("token create root --admin")
            self.etcdctl = Etcdctl(self.nodes, self.environment["DREY_TOKEN"])
        token = self.drey(f"token create {name} --grant {grant}")
        until("all nodes know the token", lambda: Etcdctl(self.nodes, token).run("endpoint health").returncode == 0)
        return token

    def leader(self):
        """Returns the node that leads the keyspace `etcd`."""
        def leaders():
            return [one["Endpoint"] for one in self.etcdctl.json("endpoint status")
                    if one["Status"].get("leader") == one["Status"]["header"]["member_id"]]
        return self.nodes[self.addresses.index(until("a node leads", leaders)[0])]

    @contextlib.contextmanager
    def without(self, node):
        """Kills a node, and restarts it after the block."""
        node.kill()
        node.wait()
        yield
        node.start(self.members)
        self.until_healthy()

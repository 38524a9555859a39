"""Blocks the connections that nodes open to each other, and compares what each node reports with what it serves.

A blocked link drops the packets of open and of new connections. Three nodes have 64 combinations of their six links,
of which 16 differ by more than the names of the nodes.
"""

import base64
import concurrent.futures
import contextlib
import functools
import http.client
import itertools
import json
import select
import subprocess
import time

from cluster import PROGRAM, Node
from grpc_health.v1 import health_pb2, health_pb2_grpc
from harness import check, note, run_scenario
from network import PORT, Network, apart, must_run
from partitions import start_in_network
from resp import Connection
from service import CHANNEL_OPTIONS, Service, grpc, until_answered

VOTERS = ("n1", "n2", "n3")
REPLICA = "n4"
CLUSTER_PORT = PORT + 1
CALL_S = 3
SETTLED_WITHIN_S = 40
# A state counts when it has lasted for so long. Nodes need about 3 s to notice a dead link.
HOLDS_S = 5
FLAPS = 8
FAILURES = (OSError, http.client.HTTPException, grpc.RpcError)


class Client:
    """Asks one node, through each of its protocols."""

    def __init__(self, name, network):
        self.name = name
        self.address = network.address(name)
        self.names = {host: name for name, host in network.hosts.items()}
        channel = grpc.insecure_channel(self.address, options=CHANNEL_OPTIONS)
        self.service = Service(self.address, channel)
        self.health = health_pb2_grpc.HealthStub(channel)
        self.cluster_address = f"{network.hosts[name]}:{CLUSTER_PORT}"

    def http(self, method, path, body=None):
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=CALL_S)) as connection:
            connection.request(method, path, body)
            response = connection.getresponse()
            return response.status, response.read(), response.headers

    def redis(self, *words, address=None):
        connection = Connection(address or self.address, CALL_S)
        with connection.socket, connection.input:
            return connection.call(*words)

    def serves_rest(self, value):
        path = f"/v1/buckets/default/keys/rest-{self.name}"
        return self.http("PUT", path, value)[0] == 200 and self.http("GET", path)[1] == value

    def serves_grpc(self, value):
        key = f"grpc-{self.name}".encode()
        self.service.put("default", key, value, CALL_S)
        request = self.service.messages.GetRequest(bucket="default", key=key)
        return self.service.kv.Get(request, timeout=CALL_S).entry.value == value

    def serves_etcd(self, value):
        key, encoded = (base64.b64encode(text).decode() for text in (self.name.encode(), value))
        is_put = self.http("POST", "/v3/kv/put", json.dumps({"key": key, "value": encoded}))[0] == 200
        return is_put and encoded.encode() in self.http("POST", "/v3/kv/range", json.dumps({"key": key}))[1]

    def serves_consul(self, value):
        path = f"/v1/kv/{self.name}"
        return self.http("PUT", path, value)[0] == 200 and self.http("GET", f"{path}?raw")[1] == value

    def serves_redis(self, value):
        return self.redis("SET", self.name, value) == ("+", b"OK") and self.redis("GET", self.name) == ("$", value)

    def primary(self):
        """Returns the node to which Sentinel's clients are sent, if this node names one."""
        kind, address = self.redis("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
        return self.names[address[0][1].decode()] if kind == "*" else None

    def master(self):
        """Returns the node to which the clients of Redis Cluster are sent, if this node names one."""
        kind, slots = self.redis("CLUSTER", "SLOTS", address=self.cluster_address)
        if kind != "*":
            return None
        _, (_, _, (_, ((_, host), *_)), *_) = slots[0]
        return self.names[host.decode()]

    def questions(self):
        """Returns functions that each say whether the node serves a protocol, or says that it does."""
        value = str(time.monotonic()).encode()
        status, health = self.service.messages.StatusRequest(), health_pb2.HealthCheckRequest()
        return {
            "serves REST": lambda: self.serves_rest(value),
            "serves gRPC": lambda: self.serves_grpc(value),
            "serves etcd": lambda: self.serves_etcd(value),
            "serves Consul": lambda: self.serves_consul(value),
            "serves Redis": lambda: self.serves_redis(value),
            "/readyz": lambda: self.http("GET", "/readyz")[0] == 200,
            "status": lambda: self.service.cluster.Status(status, timeout=CALL_S).ready,
            "gRPC's health": lambda: self.health.Check(health, timeout=CALL_S).status == 1,
            "etcd's health": lambda: self.http("GET", "/health")[0] == 200,
            "KnownLeader": lambda: self.http("GET", "/v1/kv/n1?stale")[2]["X-Consul-KnownLeader"] == "true",
            "Consul's leader": lambda: self.http("GET", "/v1/status/leader")[1].strip() != b'""',
            "Sentinel": self.primary,
            "Redis Cluster": self.master,
        }


def answer(question):
    with contextlib.suppress(*FAILURES):
        return question()
    return None


def disagreements(clients, serving):
    """Describes each answer that differs from what the nodes should say, if only those in `serving` serve."""
    questions = {(client.name, what): ask for client in clients for what, ask in client.questions().items()}
    with concurrent.futures.ThreadPoolExecutor(len(questions)) as pool:
        answers = dict(zip(questions, pool.map(answer, questions.values()), strict=True))
    wrong = [f"{name}: {what}: {said}" for (name, what), said in answers.items() if bool(said) != (name in serving)]
    wrong += [f"{name} names the primary {said}" for (name, what), said in answers.items()
              if what in ("Sentinel", "Redis Cluster") and said and said not in serving]
    return wrong + [f"{one.name} fails /livez" for one in clients if one.http("GET", "/livez")[0] != 200]


def able_to_serve(names, blocked):
    """Returns the nodes that have round trips to a quorum, directly or through one other member."""
    def reaches(source, target):
        return any((source, relay) not in blocked and (relay, target) not in blocked for relay in names)

    return {name for name in names if sum(reaches(name, voter) and reaches(voter, name) for voter in VOTERS) >= 2}


def block(network, links):
    for name in network.names:
        rules = "".join(f"ip saddr {network.hosts[source]} tcp dport {PORT} drop;"
                        for source, target in links if target == name)
        must_run([*network.command(name), "nft", "-f", "-"], f"""
            table inet block
            delete table inet block
            table inet block {{
                chain input {{ type filter hook input priority 0; {rules} }}
            }}
        """)


def is_open(connection):
    """Returns whether an idle connection is open, without sending anything on it."""
    return not select.select([connection.socket], [], [], 0)[0]


def try_links(network, clients, blocked):
    serving = able_to_serve([client.name for client in clients], blocked)
    subscribers = {}
    for client in clients:
        connection = Connection(client.address, CALL_S)
        if answer(functools.partial(connection.call, "SUBSCRIBE", "news")) and is_open(connection):
            subscribers[client.name] = connection
    block(network, blocked)
    begun = agreed = time.monotonic()
    wrong = []
    while time.monotonic() < agreed + HOLDS_S and agreed < begun + SETTLED_WITHIN_S:
        if wrong := disagreements(clients, serving):
            agreed = time.monotonic()
        time.sleep(0.3)
    wrong += [f"{name} keeps its Redis connection" for name, connection in subscribers.items()
              if name not in serving and is_open(connection)]
    for connection in subscribers.values():
        connection.socket.close()
    what = ", ".join(f"{source}>{target}" for source, target in sorted(blocked)) or "nothing"
    check(not wrong, f"{what} blocked: {', '.join(sorted(serving)) or 'no nodes'} serve, and all say so"
                     f" after {agreed - begun:.1f} s")
    for sentence in wrong:
        note(sentence)


def combinations():
    """Returns the sets of blocked links that differ by more than the names of the nodes."""
    links = list(itertools.permutations(VOTERS, 2))
    renamings = [dict(zip(VOTERS, names, strict=True)) for names in itertools.permutations(VOTERS)]
    subsets = (subset for size in range(len(links) + 1) for subset in itertools.combinations(links, size))
    distinct = {min(tuple(sorted((new[a], new[b]) for a, b in subset)) for new in renamings) for subset in subsets}
    return sorted(distinct, key=lambda subset: (len(subset), subset))


def try_diagnosis(network, cluster, clients):
    """With one blocked link, all nodes serve. Operators must still learn of it."""
    def drey(*words):
        node = cluster.nodes[0]
        command = [PROGRAM, "--server", node.address, "--cluster-secret-file", node.log.with_name("secret"), *words]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)

    try_links(network, clients, [("n1", "n2")])
    done = drey("cluster", "--check")
    check(done.returncode != 0 and "n1 reaches n2 only through" in done.stdout + done.stderr, "--check names the link")
    check("n1 cannot connect to n2" in drey("cluster").stdout, "a finding names the link")
    verdicts = {name: drey("cluster", "--can-stop", name).returncode == 0 for name in VOTERS}
    check(verdicts == {"n1": True, "n2": True, "n3": False}, f"only the relay cannot stop: {verdicts}")
    check("n1 reaches n2 only through n3" in drey("remove", "n3").stderr, "the relay cannot be removed")


def try_flapping_leader(network, clients):
    """The links of the leader drop all packets for 0.4 s of every 0.7."""
    try_links(network, clients, [])
    leader = clients[0].service.leader("default")
    others = [client for client in clients if client.name != leader]

    def flap():
        for _ in range(FLAPS):
            network.cut(apart([leader], [client.name for client in others]))
            time.sleep(0.4)
            network.heal()
            time.sleep(0.3)

    acknowledged = [time.monotonic()]
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        flapping = pool.submit(flap)
        while not flapping.done():
            if answer(lambda: others[0].service.put("default", b"flap", b"", CALL_S)):
                acknowledged.append(time.monotonic())
        flapping.result()
    gap_s = max(later - earlier for earlier, later in itertools.pairwise([*acknowledged, time.monotonic()]))
    check(others[0].service.leader("default") != leader,
          f"a leader whose links flap is replaced: {len(acknowledged) - 1} writes, with gaps of up to {gap_s:.1f} s")


def script(cleanup, directory):
    network = Network([*VOTERS, REPLICA])
    options = ["--redis-cluster-port", str(CLUSTER_PORT)]
    _, cluster, _ = start_in_network(cleanup, directory, len(VOTERS), network, options)
    clients = [Client(name, network) for name in VOTERS]
    try_links(network, clients, [])
    try_diagnosis(network, cluster, clients)
    for blocked in combinations():
        try_links(network, clients, blocked)
    try_flapping_leader(network, clients)

    replica = Node(REPLICA, network.address(REPLICA), directory / REPLICA, directory / f"{REPLICA}.log",
                   cluster.nodes[0].options, network.command(REPLICA))
    cluster.nodes.append(replica)
    replica.start(None, "--join", cluster.nodes[0].address, "--non-voting")
    clients.append(Client(REPLICA, network))
    until_answered(clients[-1].service.knows_cluster, SETTLED_WITHIN_S, "the read replica answers", cluster.must_run)
    outgoing, incoming = [(REPLICA, voter) for voter in VOTERS], [(voter, REPLICA) for voter in VOTERS]
    for blocked in ([], outgoing[1:] + incoming[1:], outgoing, incoming, outgoing + incoming, combinations()[-1], []):
        try_links(network, clients, blocked)
    cluster.must_run()


if __name__ == "__main__":
    run_scenario(script, seconds_max=1500)

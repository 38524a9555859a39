"""Three nodes with 768 MiB each serve one tenant's small writes, beside the inputs of greedy_inputs.py.

No node may end, and no write may fail. Each wave sends a few of the inputs at once, keeps their
connections for some seconds, and closes them.
"""

import argparse
import base64
import collections
import contextlib
import http.client
import itertools
import json
import pathlib
import random
import resource
import socket
import subprocess
import threading
import time

from cluster import PROGRAM, Cluster
from greedy_inputs import BUCKETS, INPUTS, KEYSPACE, LARGE, stored_data
from harness import Failed, check, note, run_scenario
from resp import Connection

MEMORY_BYTES = 768 << 20
INPUTS_PER_WAVE = 3
WAVE_S = 6
THINK_S = 0.02
# The modest tenant connects again after so many writes, because it must also get new connections.
WRITES_PER_CONNECTION = 20


def drey(node, *words, token=None):
    environment = {"DREY_TOKEN": token} if token else {}
    line = [PROGRAM, "--server", node.address, "--output", "text", "--timeout", "30s", *words]
    return subprocess.run(line, env=environment, check=True, capture_output=True, text=True).stdout.strip()


def wait_until_ready(node):
    for _ in range(600):
        with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(node.address)) as connection:
            connection.request("GET", "/readyz")
            if connection.getresponse().status == 200:
                return
        time.sleep(0.1)
    raise Failed(f"{node.name} does not become ready")


def load_keyspace(node, token):
    """Writes 40 MiB through etcd's API."""
    with contextlib.closing(http.client.HTTPConnection(node.address)) as connection:
        for number in range(40):
            body = {"key": base64.b64encode(b"%d" % number).decode(), "value": base64.b64encode(LARGE).decode()}
            headers = {"Authorization": f"Bearer {token}", "drey-bucket": KEYSPACE}
            connection.request("POST", "/v3/kv/put", json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read()
            if response.status != 200:
                raise Failed(text.decode())


class Modest(threading.Thread):
    """Writes to one node: plain writes, tasks and scripts of Redis, and puts of REST."""

    def __init__(self, node, token, stop):
        super().__init__(daemon=True)
        self.node, self.token, self.stop = node, token, stop
        self.times = []
        self.errors = collections.Counter()

    def run(self):
        while not self.stop.is_set():
            try:
                self.write_some()
            except (OSError, http.client.HTTPException, Failed) as error:
                self.errors[repr(error)[:200]] += 1
                self.stop.wait(THINK_S)

    def write_some(self):
        redis, rest = Connection(self.node.address), http.client.HTTPConnection(self.node.address, timeout=30)

        def call(*words):
            kind, text = redis.call(*words)
            if kind == "-":
                raise Failed(text.decode())

        def put():
            rest.request("PUT", "/v1/buckets/modest/keys/put", "value", {"Authorization": f"Bearer {self.token}"})
            response = rest.getresponse()
            text = response.read()
            if response.status != 200:
                raise Failed(text.decode())

        writes = [lambda: call("SET", "set", "value"), lambda: call("HSET", "hash", "field", "value"), put,
                  lambda: call("EVAL", "return redis.call('INCR', KEYS[1])", 1, "count")]
        with redis.socket, redis.input, contextlib.closing(rest):
            call("AUTH", self.token)
            call("SELECT", "modest")
            for write in itertools.islice(itertools.cycle(writes), WRITES_PER_CONNECTION):
                began = time.monotonic()
                write()
                self.times.append(time.monotonic() - began)
                self.stop.wait(THINK_S)


def send_some(connection, parts):
    """Sends what the socket takes. Returns whether more is left to send."""
    try:
        while parts:
            sent = connection.send(parts[0])
            parts[0] = memoryview(parts[0])[sent:]
            if not parts[0]:
                parts.popleft()
    except BlockingIOError:
        return True
    except OSError:
        pass  # The node has closed the connection.
    return False


def wave(nodes, token, names):
    """Sends these inputs to all nodes, and closes their connections after a while."""
    with contextlib.ExitStack() as opened:
        sending = []
        for name in names:
            make, count = INPUTS[name]
            for number in range(count):
                parts = make(token, number)
                for node in nodes:
                    host, port = node.address.split(":")
                    connection = opened.enter_context(socket.socket())
                    # Small buffers keep the data in the node, and spare the memory of this machine.
                    for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
                        connection.setsockopt(socket.SOL_SOCKET, option, 64 << 10)
                    with contextlib.suppress(OSError):
                        connection.connect((host, int(port)))
                        connection.setblocking(False)
                        sending.append((connection, collections.deque(parts)))
                        send_some(*sending[-1])
        until = time.monotonic() + WAVE_S
        while time.monotonic() < until:
            sending = [one for one in sending if send_some(*one)]
            time.sleep(0.02)


def memory_mib(node, field):
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    return next(int(line.split()[1]) >> 10 for line in status.splitlines() if line.startswith(field))


def main(cleanup, directory):
    cluster = Cluster(directory, [directory / f"n{number}" for number in (1, 2, 3)])
    for node in cluster.nodes:
        node.within = ["prlimit", f"--data={MEMORY_BYTES}", "--core=0"]
    cleanup.callback(cluster.kill)
    cluster.start()
    for node in cluster.nodes:
        wait_until_ready(node)
    first = cluster.nodes[0]
    for bucket in ["modest", *BUCKETS]:
        drey(first, "create", bucket)
    root = drey(first, "token", "create", "root", "--admin")
    tokens = {name: drey(first, "token", "create", name, "--grant", f"{name}*:admin", token=root)
              for name in ("greedy", "modest")}
    loader = Connection(first.address)
    for words in [("AUTH", tokens["greedy"]), ("SELECT", BUCKETS[0]), *stored_data()]:
        kind, text = loader.call(*words)
        if kind == "-":
            raise Failed(text.decode())
    load_keyspace(first, tokens["greedy"])

    stop = threading.Event()
    cleanup.callback(stop.set)
    writers = [Modest(node, tokens["modest"], stop) for node in cluster.nodes]
    for writer in writers:
        writer.start()
    names, until, order = ARGUMENTS.only or list(INPUTS), time.monotonic() + ARGUMENTS.seconds, []
    shuffle = random.Random(ARGUMENTS.seed).sample
    while time.monotonic() < until or order:
        order = order or shuffle(names, len(names))
        chosen, order = order[:INPUTS_PER_WAVE], order[INPUTS_PER_WAVE:]
        wave(cluster.nodes, tokens["greedy"], chosen)
        cluster.must_run()
        peaks = ", ".join(str(memory_mib(node, "VmHWM")) for node in cluster.nodes)
        failed = sum(writer.errors.total() for writer in writers)
        note(f"{', '.join(chosen)}: so far {failed} failed writes, and at most {peaks} MiB of resident memory")
    stop.set()
    for writer in writers:
        writer.join()
    cluster.must_run()

    times = sorted(took for writer in writers for took in writer.times)
    errors = sum((writer.errors for writer in writers), collections.Counter())
    check(times and not errors, f"{len(times)} small writes succeed, and none fails")
    for error, count in errors.most_common(10):
        note(f"{count} times: {error}")
    if times:
        note(f"their median is {1000 * times[len(times) // 2]:.0f} ms, and the slowest took {1000 * times[-1]:.0f} ms")


PARSER = argparse.ArgumentParser(description=__doc__)
PARSER.add_argument("--seconds", type=int, default=60, help="no further pass over the inputs begins after this time")
PARSER.add_argument("--only", type=lambda names: names.split(","))
PARSER.add_argument("--seed", type=int, default=1)
ARGUMENTS = PARSER.parse_args()
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
run_scenario(main, ARGUMENTS.seconds + 600)

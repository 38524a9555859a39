"""A tenant of the soak test that sends the inputs which need the most memory. Its calls may fail, but no node may
end, and no other tenant may get an error from them.
"""

import concurrent.futures
import contextlib
import http.client
import itertools
import random
import threading
import time
import urllib.request

from harness import check
from service import until_answered

BUCKET = "hostile"
CLIENTS = 40
TIMEOUT_S = 60
PAUSE_S = 45
FAILURES = (OSError, http.client.HTTPException)


class HostileTenant:
    def __init__(self, cluster, seed):
        self.cluster = cluster
        self.chance = random.Random(seed)
        self.credentials = cluster.create_token(BUCKET, f"{BUCKET}:admin")
        until_answered(lambda: cluster.machines[0].service.create(BUCKET), 60, f"{BUCKET} is created")
        self.inputs = [self.read_large_values, self.collect_replies, self.watch_large_write, self.idle_in_transaction,
                       self.expire_fields_beside_documents]
        self.next_inputs = itertools.cycle(self.inputs)
        self.lock = threading.Lock()
        self.is_over = False
        cluster.timeline.repeat(BUCKET, self.send_next, PAUSE_S)

    def send_next(self):
        with self.lock, contextlib.suppress(*FAILURES):
            # These inputs end the nodes of earlier releases.
            if not self.is_over and not self.cluster.has_earlier_member():
                self.send(next(self.next_inputs))

    def send(self, kind):
        self.cluster.timeline.record(f"the hostile tenant begins {kind.__name__}")
        self.address = self.chance.choice(self.cluster.serving()).address
        with contextlib.ExitStack() as self.connections:
            kind(self.connect())

    def check_neighbors(self):
        """Sends all inputs while nothing else is wrong, so that each error of another tenant is their fault."""
        with self.lock:
            self.is_over = True
        if self.cluster.has_earlier_member():
            return
        neighbor = self.cluster.create_token("neighbor", f"{BUCKET}:write")
        stop = threading.Event()

        def write(machine):
            connection = neighbor.redis(machine.address, TIMEOUT_S)
            replies = [connection.call("SELECT", BUCKET)]
            while not stop.wait(0.1):
                replies += connection.pipeline([("SET", "neighbor", b"v" * 30_000), ("GET", "neighbor")])
            return [text if kind == "-" else None for kind, text in replies]

        with concurrent.futures.ThreadPoolExecutor(len(self.cluster.members())) as pool:
            writers = pool.map(write, self.cluster.members())
            try:
                for kind in self.inputs:
                    self.send(kind)
            finally:
                stop.set()
            replies = list(itertools.chain(*writers))
        errors = set(filter(None, replies))
        check(not errors, f"beside the hostile tenant, none of {len(replies)} commands of another fails {errors or ''}")
        self.cluster.insist("drop", BUCKET)

    def connect(self):
        connection = self.credentials.redis(self.address, TIMEOUT_S)
        self.connections.enter_context(connection.socket)
        self.connections.enter_context(connection.input)
        connection.call("SELECT", BUCKET)
        return connection

    def from_all_clients(self, commands):
        def send(connection):
            with contextlib.suppress(*FAILURES):
                connection.pipeline(commands)

        with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(send, [self.connect() for _ in range(CLIENTS)]))

    def read_large_values(self, writer):
        for key in "abc":
            writer.call("SET", key, b"v" * (16 << 20))
        self.from_all_clients([("MGET", *"abc")])

    def collect_replies(self, _):
        self.from_all_clients([("MULTI",), *[("COMMAND",)] * 100, ("EXEC",)])

    def watch_large_write(self, writer):
        for first in range(0, 100_000, 4_000):
            writer.call("MSET", *[word for number in range(first, first + 4_000) for word in (f"job:{number}", 1)])
        for _ in range(CLIENTS // 2):
            self.connect().pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", "job:1")])
            self.connect().call("SUBSCRIBE", f"__keyevent@{BUCKET}__:del")
            watch = self.credentials.http(self.address, f"v1/buckets/{BUCKET}/watch", timeout_s=TIMEOUT_S)
            self.connections.enter_context(watch)
        url = f"https://{self.address}/v1/buckets/{BUCKET}/keys?prefix=job:"
        headers = {"Authorization": f"Bearer {self.credentials.token}"}
        request = urllib.request.Request(url, method="DELETE", headers=headers)
        self.credentials.opener.open(request, timeout=TIMEOUT_S).close()
        self.cluster.timeline.sleep(10)

    def idle_in_transaction(self, writer):
        writer.pipeline([("MULTI",), *[("ECHO", b"v" * (1 << 20))] * 17])
        self.cluster.timeline.sleep(10)

    def expire_fields_beside_documents(self, writer):
        """The second write of a short field leaves it in the buffer above the page of a document."""
        documents = [f"doc{number:04}" for number in range(460)]
        if writer.call("HEXISTS", "documents", documents[-1]) == (":", b"0"):
            for document in documents:
                writer.call("HSET", "documents", document, b"v" * 1_900_000)
        locks = [f"{document}:lock:".ljust(70, "x") for document in documents]
        groups = [locks[first : first + 10] for first in range(0, len(locks), 10)]
        began = time.time()
        for value, fields in itertools.product((1, 2), groups):
            writer.call("HSET", "documents", *[word for field in fields for word in (field, value)])
        end = int(2 * time.time() - began) + 4
        for fields in groups:
            writer.call("HEXPIREAT", "documents", end, "FIELDS", len(fields), *fields)
        self.cluster.timeline.sleep(max(0, end - time.time()) + 15)

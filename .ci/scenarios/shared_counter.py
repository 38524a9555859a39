"""Clients of several kinds that all increment one counter, each at its own node."""

import collections
import threading
import time

from harness import note
from resp import Connection
from service import NOT_APPLIED, error_code, grpc

SCRIPT = "local sum = (redis.call('GET', 'sum') or 0) + 1 redis.call('SET', 'sum', sum) return sum"
COMMANDS = {
    "script": [("EVAL", SCRIPT, 0)],
    "MULTI": [("MULTI",), ("INCRBYFLOAT", "sum", 1), ("EXEC",)],
    "INCR": [("INCR", "sum")],
}
REFUSALS = {"CLUSTERDOWN", "BUSY", "unreachable", *NOT_APPLIED}
PAUSE_S = 0.02


class Adder(threading.Thread):
    def __init__(self, kind, node, service, stopping):
        super().__init__(daemon=True)
        self.kind, self.node, self.service, self.stopping = kind, node, service, stopping
        self.sums = []
        self.errors = collections.Counter()
        self.connection = None

    def run(self):
        while not self.stopping.is_set():
            result = self.add_by_grpc() if self.kind == "gRPC" else self.add_by_redis()
            if isinstance(result, int):
                self.sums.append(result)
            else:
                self.errors[result] += 1
                time.sleep(PAUSE_S)

    def add_by_redis(self):
        try:
            self.connection = self.connection or Connection(self.node.address)
            kind, content = self.connection.pipeline(COMMANDS[self.kind])[-1]
        except OSError:
            lost, self.connection = self.connection, None
            return "disconnected" if lost else "unreachable"
        kind, content = content[0] if kind == "*" else (kind, content)
        if kind == "-" and content.startswith(b"ERR"):
            note(f"{self.kind} at {self.node.name} ({self.node.program}): {content.decode()}")
        return content.split()[0].decode() if kind == "-" else int(content)

    def add_by_grpc(self):
        """Repeats an increment in a session until its outcome is known."""
        messages = self.service.messages
        try:
            self.connection = self.connection or self.service.open_session("default", 5)
        except grpc.RpcError:
            return "unreachable"
        sequence = len(self.sums) + 1
        request_id = messages.RequestId(session=self.connection, sequence=sequence, first_unacked=sequence)
        request = messages.BatchRequest(ops=[{"increment": {"key": b"sum", "by": 1}}], id=request_id)
        while True:
            try:
                return int(self.service.kv.Batch(request, timeout=5).results[0].entry.value)
            except grpc.RpcError as error:
                assert error_code(error) != "session_expired"
                time.sleep(PAUSE_S)


class SharedCounter:
    def __init__(self, nodes, services, kinds):
        self.stopping = threading.Event()
        self.adders = [Adder(kind, node, services[node.name], self.stopping) for node in nodes for kind in kinds]
        for adder in self.adders:
            adder.start()

    def stop(self):
        self.stopping.set()
        for adder in self.adders:
            adder.join(60)
            assert not adder.is_alive(), f"a client of {adder.kind} gets no reply"

    def errors(self):
        return sum((adder.errors for adder in self.adders), collections.Counter())

    def verdict(self):
        """Returns whether each increment counts once, and a sentence about that. Call it after `stop`."""
        sums = [one for adder in self.adders for one in adder.sums]
        unknown = sum(count for error, count in self.errors().items() if error not in REFUSALS)
        finals = {int(Connection(adder.node.address).call("GET", "sum")[1]) for adder in self.adders}
        is_exact = len(finals) == 1 and len(set(sums)) == len(sums) and max(sums) <= max(finals) <= len(sums) + unknown
        return is_exact, f"{len(sums)} increments of one counter add up to {finals}; errors: {dict(self.errors())}"

import random
import time
from collections.abc import Callable
from typing import TypeVar

import grpc
from drey_pb2_grpc import KvStub

Reply = TypeVar("Reply")

ATTEMPT_S = 2  # A node that takes longer counts as failed. Raise this for large values.
OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.max_reconnect_backoff_ms", 1000)]
TRANSIENT = {"no_reply", "no_leader", "not_ready", "overloaded", "outcome_unknown", "deadline_exceeded"}


def code_of(error: grpc.RpcError) -> str:
    """Returns drey's name for an error, or `no_reply` if the error is not from a node."""
    return str(dict(error.trailing_metadata() or ()).get("drey-error", "no_reply"))


class Nodes:
    """The nodes of a cluster. All calls go to `current`, until that node fails."""

    def __init__(self, addresses: list[str], bucket: str = "default") -> None:
        self.bucket = bucket
        self.all = [KvStub(grpc.insecure_channel(address, OPTIONS)) for address in addresses]
        self.current = self.all[0]

    def fail_over(self, node: KvStub, error: grpc.RpcError) -> None:
        """Chooses the node after the one that has failed. Raises an error that another node would repeat."""
        if code_of(error) not in TRANSIENT:
            raise error
        self.current = self.all[(self.all.index(node) + 1) % len(self.all)]
        time.sleep(random.uniform(0.05, 0.15))

    def call(self, send: Callable[[KvStub], Reply], within_s: float = 30) -> Reply:
        """Repeats `send` until a node answers, so it must be safe to repeat."""
        deadline = time.monotonic() + within_s
        while True:
            node = self.current
            try:
                return send(node)
            except grpc.RpcError as error:
                self.fail_over(node, error)
                if time.monotonic() > deadline:
                    raise

import math
import secrets
import threading
import time
from contextlib import suppress

import drey_pb2 as drey
import grpc
from failover import ATTEMPT_S
from retry import Client


class Lock:
    """One turn with the lock on a key. `token` is its fencing token."""

    def __init__(self, client: Client, key: bytes, ttl_s: float = 30) -> None:
        self.client = client
        self.key = key
        self.ttl_s = ttl_s
        self.token = 0
        self.version = 0  # The version of the holder's last write. 0 stands for an absent key.
        self.held_until = -math.inf
        self.released = threading.Event()
        self.renewer = threading.Thread(target=self._renew, daemon=True)

    def is_held(self) -> bool:
        return time.monotonic() < self.held_until

    def acquire(self, wait_s: float = math.inf) -> bool:
        """Waits in the queue. Returns false if the lock is not free within `wait_s`."""
        deadline = time.monotonic() + wait_s
        queue = self.key + b"\0waiter/"
        place = queue + f"{self._last(drey.KeyRange(prefix=queue)).version:020}-{secrets.token_hex(8)}".encode()
        place_ttl_s = min(max(self.ttl_s, 1), 10)
        stay = drey.Op(put=drey.PutOp(key=place, ttl_ms=int(place_ttl_s * 1000)))
        leave = drey.Op(delete=drey.DeleteOp(key=place))
        refresh_at = -math.inf
        try:
            while True:
                if time.monotonic() >= refresh_at:
                    refresh_at = time.monotonic() + place_ttl_s / 3
                    with suppress(grpc.RpcError):  # A nearly full bucket refuses places.
                        self.client.txn(drey.TxnRequest(success=[stay]))
                ahead = self._last(drey.KeyRange(start=queue, end=place))
                if ahead.entries and not 0 < ahead.entries[0].ttl_ms <= 20_000:  # No waiter has this place.
                    self.client.txn(drey.TxnRequest(success=[drey.Op(delete=drey.DeleteOp(key=ahead.entries[0].key))]))
                    continue
                if not ahead.entries and self._write(0, leave):
                    self.token = self.version
                    self.renewer.start()
                    return True
                if time.monotonic() >= deadline:
                    return False
                awaited = ahead.entries[0].key if ahead.entries else self.key
                self._await_removal(awaited, ahead.version, min(refresh_at, deadline))
        finally:
            if not self.token:
                with suppress(grpc.RpcError):  # The place also expires by itself.
                    self.client.txn(drey.TxnRequest(success=[leave]), place_ttl_s)

    def release(self) -> bool:
        """Frees the lock after `acquire` has returned true. Returns false if the key was lost."""
        self.released.set()
        self.renewer.join()
        self.held_until = -math.inf
        delete = drey.Op(delete=drey.DeleteOp(key=self.key))
        return bool(self.client.txn(self._if_version(self.version, delete)).succeeded)

    def _renew(self) -> None:
        with suppress(grpc.RpcError):  # Without a renewal, `held_until` passes.
            while not self.released.wait(self.ttl_s / 3):
                if not self.is_held() or not self._write(self.version):
                    self.held_until = -math.inf
                    return

    def _write(self, version: int, *more: drey.Op) -> bool:
        """Writes the key if it has this version. Returns whether the lock is then held."""
        # The time counts from before the request, less 1 % for the drift of clocks.
        until = time.monotonic() + self.ttl_s * 0.99
        put = drey.Op(put=drey.PutOp(key=self.key, ttl_ms=int(self.ttl_s * 1000)))
        reply = self.client.txn(self._if_version(version, put, *more), self.ttl_s)
        if not reply.succeeded:
            return False
        self.version = reply.version
        if version == 0 or self.is_held():  # A lost lock stays lost.
            self.held_until = until
        return self.is_held()

    def _if_version(self, version: int, *ops: drey.Op) -> drey.TxnRequest:
        compare = drey.Compare(key=self.key, condition=drey.Condition(version_is=version))
        return drey.TxnRequest(compare=[compare], success=ops)

    def _last(self, keys: drey.KeyRange) -> drey.ScanChunk:
        """Returns the last key of a range, if it has one, and the version of that read."""
        request = drey.ScanRequest(bucket=self.client.bucket, range=keys, reverse=True, limit=1)
        chunks = self.client.call(lambda node: list(node.Scan(request, timeout=ATTEMPT_S)))
        return next((chunk for chunk in chunks if chunk.entries), chunks[0])

    def _await_removal(self, key: bytes, version: int, until: float) -> None:
        """Returns when the key is removed after `version`, when the watch fails, or at `until`."""
        keys = drey.KeyRange(start=key, end=key + b"\0")
        request = drey.WatchRequest(bucket=self.client.bucket, range=keys, from_version=version + 1)
        try:
            for message in self.client.current.Watch(request, timeout=until - time.monotonic()):
                if any(event.kind != drey.Event.PUT for event in message.events):
                    return
        except grpc.RpcError:
            time.sleep(0.05)  # The next read fails over, or reports a lasting error.

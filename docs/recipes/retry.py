import drey_pb2 as drey
import grpc
from drey_pb2_grpc import KvStub
from failover import ATTEMPT_S, Nodes, code_of


class Client(Nodes):
    """Adds writes that are applied at most once. Threads can share a client."""

    def __init__(self, addresses: list[str], bucket: str = "default") -> None:
        super().__init__(addresses, bucket)
        # The sessions without a write in progress, each with the number of its next write.
        self.idle: list[tuple[int, int]] = []

    def txn(self, txn: drey.TxnRequest, within_s: float = 30) -> drey.TxnResponse:
        try:
            session, sequence = self.idle.pop()
        except IndexError:
            opening = drey.OpenSessionRequest(bucket=self.bucket)
            session = self.call(lambda node: node.OpenSession(opening, timeout=ATTEMPT_S), within_s).session
            sequence = 1
        request = drey.TxnRequest(bucket=self.bucket, compare=txn.compare, success=txn.success, failure=txn.failure,
                                  id=drey.RequestId(session=session, sequence=sequence, first_unacked=sequence))
        attempts = 0

        def send(node: KvStub) -> drey.TxnResponse:
            nonlocal attempts
            attempts += 1
            return node.Txn(request, timeout=ATTEMPT_S)

        try:
            reply = self.call(send, within_s)
        except grpc.RpcError as error:
            # Only if there was no earlier attempt is it certain that the write was not applied.
            if code_of(error) == "session_expired" and attempts == 1:
                return self.txn(txn, within_s)
            raise
        self.idle.append((session, sequence + 1))
        return reply

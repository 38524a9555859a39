"""A gRPC client for the scripts, generated from drey.proto."""

import pathlib
import sys
import time

from harness import Failed, skip

sys.path.insert(0, str(pathlib.Path("server/tests").resolve()))
try:
    import grpc
    import python_client
except ImportError as error:
    skip(f"the Python module {error.name} is missing: pip install grpcio grpcio-tools")

# By default, a channel waits for up to two minutes before it reconnects.
CHANNEL_OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.initial_reconnect_backoff_ms", 100),
                   ("grpc.min_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 500)]
# After these errors, a write was not applied. After any other error, it may have been applied, or
# may be applied later.
NOT_APPLIED = {"no_leader", "not_ready", "overloaded", "quota_exceeded"}
CALL_TIMEOUT_S = 20


class Service:
    """The calls of one node, with a timeout each."""

    def __init__(self, address, channel=None):
        import drey_pb2
        import drey_pb2_grpc
        channel = channel or grpc.insecure_channel(address, options=CHANNEL_OPTIONS)
        self.messages = drey_pb2
        self.kv = drey_pb2_grpc.KvStub(channel)
        self.buckets = drey_pb2_grpc.BucketsStub(channel)
        self.cluster = drey_pb2_grpc.ClusterStub(channel)

    def put(self, bucket, key, value, timeout):
        """Writes a value, and returns its version."""
        return self.kv.Put(self.messages.PutRequest(bucket=bucket, key=key, value=value), timeout=timeout).version

    def get(self, bucket, key):
        """Returns the current value of a key, or None."""
        response = self.kv.Get(self.messages.GetRequest(bucket=bucket, key=key), timeout=CALL_TIMEOUT_S)
        return response.entry.value if response.HasField("entry") else None

    def entries(self, bucket):
        """Returns the current entries of a bucket: a map from key to (value, version)."""
        chunks = self.kv.Scan(self.messages.ScanRequest(bucket=bucket), timeout=CALL_TIMEOUT_S)
        return {entry.key: (entry.value, entry.version) for chunk in chunks for entry in chunk.entries}

    def entries_with_version(self, bucket, prefix):
        """Returns the entries with a prefix, as `entries`, and the version of the bucket."""
        key_range = self.messages.KeyRange(prefix=prefix)
        chunks = list(self.kv.Scan(self.messages.ScanRequest(bucket=bucket, range=key_range), timeout=CALL_TIMEOUT_S))
        return {entry.key: (entry.value, entry.version) for chunk in chunks for entry in chunk.entries}, chunks[0].version

    def create(self, bucket):
        request = self.messages.CreateBucketRequest(name=bucket, if_not_exists=True)
        self.buckets.Create(request, timeout=CALL_TIMEOUT_S)

    def delete(self, bucket, key):
        self.kv.Delete(self.messages.DeleteRequest(bucket=bucket, key=key), timeout=CALL_TIMEOUT_S)

    def open_session(self, bucket, timeout):
        return self.kv.OpenSession(self.messages.OpenSessionRequest(bucket=bucket), timeout=timeout).session

    def increment_counter(self, bucket, counter, journal, entry, request_id, timeout):
        """Increments a counter and appends to a journal, in one batch with a request id."""
        session, sequence = request_id
        ops = [self.messages.Op(increment=self.messages.IncrementOp(key=counter, by=1)),
               self.messages.Op(append=self.messages.AppendOp(key=journal, value=entry))]
        request_id = self.messages.RequestId(session=session, sequence=sequence, first_unacked=sequence)
        self.kv.Batch(self.messages.BatchRequest(bucket=bucket, ops=ops, id=request_id), timeout=timeout)

    def scrubs(self):
        """Returns the ids of all groups, and the scrub progress of those that this node leads."""
        status = self.cluster.Status(self.messages.StatusRequest(), timeout=CALL_TIMEOUT_S)
        return {"groups": {group.id for group in status.groups},
                "led": {group.id: group.scrub for group in status.groups if group.HasField("scrub")}}

    def disk_space(self):
        """Returns the disk space that the node reports: free_bytes, reserve_bytes and level."""
        return self.cluster.Status(self.messages.StatusRequest(), timeout=CALL_TIMEOUT_S).disk_space

    def applied(self):
        """Returns the applied index of each group on this node."""
        status = self.cluster.Status(self.messages.StatusRequest(), timeout=CALL_TIMEOUT_S)
        return {group.id: group.applied for group in status.groups}

    def knows_cluster(self) -> bool:
        """Returns whether the node has the id of its cluster, without which clients use no other member."""
        return bool(self.cluster.Status(self.messages.StatusRequest(), timeout=CALL_TIMEOUT_S).unique_id)

    def leader(self, bucket):
        """Returns the name of the leader of the bucket's group."""
        described = self.buckets.Describe(self.messages.DescribeBucketRequest(name=bucket), timeout=CALL_TIMEOUT_S)
        status = self.cluster.Status(self.messages.StatusRequest(), timeout=CALL_TIMEOUT_S)
        names = {member.id: member.name for member in status.members}
        return next(names.get(group.leader) for group in status.groups if group.id == described.group)


def generate_stubs(directory):
    python_client.generate_stubs(directory)


def error_code(error):
    """Returns the error code of drey, or that of gRPC if drey did not send the error."""
    return dict(error.trailing_metadata() or ()).get("drey-error") or error.code().name


def until_answered(call, seconds_max, what, meanwhile=lambda: None):
    """Repeats a call until it succeeds, and returns its result. `meanwhile` can raise an error to
    give up early.
    """
    deadline = time.monotonic() + seconds_max
    while True:
        try:
            return call()
        except grpc.RpcError as error:
            if time.monotonic() > deadline:
                raise Failed(f"{what}: timed out after {seconds_max} s: {error_code(error)}: {error.details()}") from error
        meanwhile()
        time.sleep(0.05)

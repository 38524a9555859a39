"""Uses a bucket with history while nodes are killed, cut off, replaced by snapshots, and all
restarted. No watcher may miss a change, and each past state must be the one that was read at its time.
"""

import json
import random
import subprocess
import threading
import time

from cluster import PROGRAM, Cluster
from counters import Counters
from harness import check, run_scenario
from network import Network
from service import Service, generate_stubs, grpc, until_answered
from single_node_clients import SingleNodeCounter
from watchers import LAST, CommandWatcher, GrpcWatcher
from watches import BUCKET, COUNTED, COUNTERS, READY_WITHIN_S, Watched, check_watchers, truncate_logs

# More than the buffers between a node and a reader hold.
ROWS, ROW_BYTES = 15_000, 2_000


def state_at(service, version, prefix=b"counter"):
    messages = service.messages
    request = messages.ScanRequest(bucket=BUCKET, range=messages.KeyRange(prefix=prefix), at_version=version)
    chunks = service.kv.Scan(request, timeout=20)
    return {entry.key: (entry.value, entry.version) for chunk in chunks for entry in chunk.entries}


class PastReader(threading.Thread):
    """Reads the current state on one node, and an earlier one on another."""

    def __init__(self, services):
        super().__init__(daemon=True)
        self.services = list(services.values())
        self.states = {}
        self.compared, self.wrong = 0, []
        self.stopped = threading.Event()

    def run(self):
        while not self.stopped.wait(0.05):
            try:
                state, version = random.choice(self.services).entries_with_version(BUCKET, b"counter")
                self.states.setdefault(version, state)
                self.compare(random.choice(self.services), random.choice(list(self.states)))
            except grpc.RpcError as error:
                if error.code() in (grpc.StatusCode.OUT_OF_RANGE, grpc.StatusCode.FAILED_PRECONDITION):
                    self.wrong.append(error.details())

    def compare(self, service, version):
        if state_at(service, version) != self.states[version]:
            self.wrong.append(version)
        self.compared += 1

    def check_all(self, when):
        for service in self.services:
            for version in self.states:
                self.compare(service, version)
        check(self.states and not self.wrong, f"{when}: {self.compared} past states are as they were {self.wrong[:3]}")


class Scene:
    def __init__(self, cleanup, directory):
        generate_stubs(directory)
        self.cleanup, self.directory = cleanup, directory
        network = Network(["n1", "n2", "n3"])
        cleanup.callback(network.remove)
        network.make()
        options = ["--min-free-disk", "0", "--insecure"]
        self.cluster = Cluster(directory, [directory / name for name in network.names], options, network)
        cleanup.callback(self.cluster.kill)
        self.cluster.start()
        self.services = {node.name: Service(node.address) for node in self.cluster.nodes}
        self.service = self.services["n1"]
        self.servers = ",".join(node.address for node in self.cluster.nodes)
        self.command = [PROGRAM, "--server", self.servers, "--timeout", "60s"]
        self.watched, self.reader = Watched(self.cluster, network, self.services), PastReader(self.services)

    def drey(self, *words):
        return subprocess.run([*self.command, *map(str, words)], stdout=subprocess.PIPE, check=True).stdout

    def current(self, prefix):
        return until_answered(lambda: self.service.entries_with_version(BUCKET, prefix), READY_WITHIN_S, "a scan")

    def put(self, key):
        until_answered(lambda: self.service.put(BUCKET, key, b"", 10), READY_WITHIN_S, "a put")

    def restart_all(self):
        self.cluster.kill()
        self.cluster.start()
        for node in self.cluster.nodes:
            self.watched.until_ready(node)

    def fill(self):
        until_answered(lambda: self.service.create(BUCKET), READY_WITHIN_S, "a bucket", self.cluster.must_run)
        truncate_logs(self.service)
        rows = self.directory / "rows.env"
        rows.write_text("".join(f"row{number:05}={number:0{ROW_BYTES}}\n" for number in range(ROWS)))
        self.drey("import", BUCKET, rows)
        self.drey("history", BUCKET, "--keep", "1h")

    def watch_through_faults(self):
        watchers = [GrpcWatcher(self.services, BUCKET, prefix) for prefix in COUNTED]
        for prefix in COUNTED:
            watchers.append(CommandWatcher(self.services, BUCKET, prefix, self.servers))
            self.cleanup.callback(watchers[-1].end)
        counters = Counters(self.services, [BUCKET], COUNTERS, SingleNodeCounter)
        for client in (*watchers, counters, self.reader):
            client.start()
        time.sleep(2)
        self.watched.disturb()
        self.restart_all()
        time.sleep(2)
        counters.stop()
        self.reader.stopped.set()
        self.reader.join()
        for prefix in COUNTED:
            self.put(prefix + LAST)
        check_watchers("watchers", watchers, {prefix: self.current(prefix)[0] for prefix in COUNTED})
        check(not any(watcher.compacted for watcher in watchers), "no watcher had to read its keys again")
        first = watchers[0]
        options = ["--prefix", first.prefix.decode(), "--from", first.first_version + 1, "--count", len(first.versions)]
        again = [json.loads(line)["version"] for line in self.drey("watch", BUCKET, *options).splitlines()]
        check(again == first.versions, f"a late watcher gets the same {len(again)} changes")
        self.reader.check_all("after the faults")

    def scan_through_a_mistake(self):
        before, version = self.current(b"")
        scan = subprocess.Popen([*self.command, "scan", BUCKET, "--consistent"], stdout=subprocess.PIPE)
        self.cleanup.callback(scan.kill)
        first = scan.stdout.readline()
        self.drey("delete", BUCKET, "--all")
        self.restart_all()
        keys = [json.loads(line)["key"].encode() for line in (first, *scan.stdout)]
        check(scan.wait() == 0 and keys == list(before), f"a scan of {len(keys)} keys survives a restart of all nodes")
        self.drey("revert", BUCKET, "--to", version, "--yes")
        self.check_rewritten(before, version, "an emptied bucket is reverted")

    def restore(self):
        before, version = self.current(b"")
        self.drey("backup", "save", self.directory / "backup.drey", BUCKET)
        self.put(b"later")
        self.drey("backup", "restore", self.directory / "backup.drey", "--replace")
        self.check_rewritten(before, version + 1, "a backup is restored")
        check(state_at(self.service, version, b"") == before, "the state of the backup has its former versions")
        self.reader.check_all("after the restore")

    def check_rewritten(self, before, version, what):
        after, _ = self.current(b"")
        is_same = after.keys() == before.keys() and all(after[key][0] == before[key][0] for key in before)
        check(is_same and all(new > version for _, new in after.values()), f"{what}, with higher versions")


def script(cleanup, directory):
    scene = Scene(cleanup, directory)
    scene.fill()
    scene.watch_through_faults()
    scene.scan_through_a_mistake()
    scene.restore()


if __name__ == "__main__":
    run_scenario(script, seconds_max=600)

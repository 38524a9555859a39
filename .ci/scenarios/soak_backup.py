"""The backup's part in the soak test: a copy of a node runs as staging, all nodes are deleted, and each time that the
status has called restorable must bring back what the writers have recorded.
"""

import collections
import datetime
import json
import math
import random
import shutil
import subprocess
import time

from cluster import PROGRAM, Node
from harness import Failed, check, note
from writers import Writer

MOMENTS = 5
# A stamp can be late by the time that a survey of the clocks takes on a busy machine.
CLOCK_ERROR_S = 1.5
OWN_NETWORK = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "-"]

# `number` begins the value. `acknowledged` is infinite for a write that has failed.
Attempt = collections.namedtuple("Attempt", "key number begun acknowledged")


class JournalingWriter(Writer):
    """Also records the wall times of each write."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.journal = []
        self.chosen = None

    def choose(self):
        self.chosen, size = super().choose()
        return self.chosen, size

    def write(self):
        begun = time.time()
        is_acknowledged = super().write()
        self.journal.append(Attempt(self.chosen, self.writes, begun, time.time() if is_acknowledged else math.inf))
        return is_acknowledged

    def differences(self, entries, moment):
        """Returns the keys whose restored values cannot be those of a moment."""
        possible = collections.defaultdict(lambda: {None})
        failed = collections.defaultdict(set)
        for key, number, begun, acknowledged in self.journal:
            if acknowledged < moment - CLOCK_ERROR_S:
                possible[key] = {number}
            elif begun < moment + CLOCK_ERROR_S:
                (failed if acknowledged == math.inf else possible)[key].add(number)
        found = {key: int(value.split()[0]) for key, (value, _) in entries.items()}
        return [key for key in {*possible, *found} if found.get(key) not in possible[key] | failed[key]]


class Backup:
    def __init__(self, cluster, seed):
        self.cluster = cluster
        self.timeline = cluster.timeline
        self.chance = random.Random(f"{seed} backup")
        self.place = cluster.directory / "backup"
        self.place.mkdir()
        cluster.insist("backup", "to", str(self.place))

    def status(self, **route):
        return json.loads(self.cluster.drey("backup", "status", **route).stdout or "{}")

    def until_shipped(self, **route):
        begun_ms = 1000 * time.time()
        self.timeline.until("the backup has all writes",
                            lambda: (self.status(**route).get("latest_ms") or 0) > begun_ms, 1)

    def run_staging(self, cleanup, procedures):
        """Starts the copy of a member as a cluster of its own, which reaches the backup and no other member."""
        cluster = self.cluster
        check(self.status()["fork"] == 0, "no procedure or fault has made the backup fork")
        machine = self.chance.choice(cluster.members())
        copy = Node(machine.name, machine.address, cluster.directory / "staging", cluster.directory / "staging.log",
                    machine.options, OWN_NETWORK)
        absence = procedures.stop(machine, self.chance)
        subprocess.run(["cp", "-a", machine.data_dir, copy.data_dir], check=True)
        procedures.start(machine, absence)
        cleanup.callback(copy.kill)
        copy.start(None, "--recover", "--yes")
        self.timeline.until("the copy listens", lambda: copy.log.stat().st_size)
        route = {"through": [copy], "within": ["nsenter", f"--net=/proc/{copy.process.pid}/ns/net"]}
        for words in (("drop", "types"), ("backup", "to", str(self.place), "--keep", "1m")):
            self.timeline.until(f"staging runs {words[0]}",
                                lambda words=words: not cluster.drey(*words, **route).returncode)
        self.timeline.until("both clusters report the other",
                            lambda: all(self.status(**each).get("has_second_writer") for each in (route, {})), 1)
        self.until_shipped(**route)
        check((self.status()["fork"], self.status(**route)["fork"]) == (0, 1), "staging ships to a fork of its own")
        copy.kill()
        copy.wait()
        shutil.rmtree(copy.data_dir)

    def lose_cluster(self):
        """Deletes all nodes, and starts an empty one. Returns that, and the last status of the backup."""
        cluster = self.cluster
        self.until_shipped()
        self.read("verify")
        status = self.status()
        check(status["verified_ms"], "the backup passes `drey backup verify`, and the status shows that")
        for machine in cluster.members():
            machine.must_run = False
            machine.kill()
        for machine in cluster.members():
            machine.wait()
            machine.wipe()
            machine.is_member = False
        new = cluster.machines[0]
        new.program = PROGRAM
        new.start(None)
        new.is_member = True
        self.timeline.until("the new node is ready", new.says_ready)
        return new, status

    def read(self, command, *words):
        options = ["--fork", "0", "--scratch", str(self.cluster.directory)]
        done = self.cluster.drey("backup", command, str(self.place), *options, *words)
        if done.returncode:
            raise Failed(f"`drey backup {command} {' '.join(words)}`: {done.stderr}")
        for warning in done.stderr.splitlines():
            note(warning)

    def check_restores(self, data, writers):
        new, status = self.lose_cluster()
        self.read("restore")
        data.check(new)
        self.compare(new, writers, "", math.inf, "the end")
        gaps = [(gap["from_ms"], gap["until_ms"]) for gap in status["gaps"]]
        first_ms = max(status["earliest_ms"], *(int(1000 * (one.journal[0].begun + CLOCK_ERROR_S)) for one in writers))
        last_ms = min(status["latest_ms"], int(1000 * writers[0].journal[-1].begun))
        promised = [ms for ms in range(first_ms, last_ms, 100) if not any(begin < ms < end for begin, end in gaps)]
        note(f"the status calls {len(promised) // 10} s of the writers' time restorable, beside {len(gaps)} gaps")
        for number, moment_ms in enumerate(self.chance.sample(promised, MOMENTS)):
            text = datetime.datetime.fromtimestamp(moment_ms / 1000, datetime.UTC).isoformat(timespec="milliseconds")
            self.read("restore", "--at", text, *(f"{one.bucket}={one.bucket}-at-{number}" for one in writers))
            self.compare(new, writers, f"-at-{number}", moment_ms / 1000, text)

    def compare(self, machine, writers, suffix, moment, name):
        restored = {writer: machine.service.entries(writer.bucket + suffix) for writer in writers}
        wrong = [f"{writer.bucket}/{key.decode()}" for writer, entries in restored.items()
                 for key in writer.differences(entries, moment)]
        exceptions = f", except for {len(wrong)}, such as {wrong[:5]}" if wrong else ""
        check(not wrong, f"a restore to {name} has the {sum(map(len, restored.values()))} recorded keys{exceptions}")

"""A machine of the soak test: its address, disk and clock, its node, and what the test has done to it."""

import contextlib
import dataclasses
import http.client
import itertools
import json
import math
import pathlib
import re
import shutil
import subprocess
import threading
import time

from cluster import PROGRAM, Node
from ext4 import Disk
from harness import skip
from service import grpc

MEMORY_BYTES = 768 << 20
# Packet filters know a node's sockets by its group.
GROUP_IDS = itertools.count(60_001)
CHANGE = re.compile(rb'^\{.*"(?:membership changed|installed snapshot)".*\}$', re.MULTILINE)
NETWORK_ERRORS = (OSError, http.client.HTTPException)


@dataclasses.dataclass
class Absence:
    """A time in which a quorum cannot count on a member."""

    cause: str
    is_accepted: bool  # whether drey called it safe; otherwise it is a fault
    begun: float
    healed: float = math.inf  # when the cause ended
    ended: float = math.inf  # when the member had caught up
    may_serve: bool = False  # whether the member can work in spite of the cause


@dataclasses.dataclass(frozen=True)
class Configuration:
    """The ids of a group's members, as a replica has logged them."""

    voters: frozenset
    learners: frozenset = frozenset()


def with_own_clock(offset_file):
    """Returns a command that shifts the wall clock of one program by the seconds in a file."""
    library = next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
    if library is None:
        skip("libfaketime is not installed")
    return ["env", f"LD_PRELOAD={library}", f"FAKETIME_TIMESTAMP_FILE={offset_file}", "FAKETIME_CACHE_DURATION=1",
            "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"]


class Machine(Node):
    """Members come and go on a machine. Each has the machine's name, and an id of its own."""

    def __init__(self, name, address, directory, disk_bytes, options, admin):
        self.disk = Disk(directory / f"{name}.img", directory / name, disk_bytes)
        self.clock_file = directory / f"{name}.clock"
        self.group_id = next(GROUP_IDS)
        super().__init__(name, address, directory / name / "data", directory / f"{name}.log", options,
                         ["setpriv", f"--regid={self.group_id}", "--clear-groups",
                          "prlimit", f"--data={MEMORY_BYTES}", "--core=0", *with_own_clock(self.clock_file)])
        self.set_clock(0)
        self.log.touch()
        self.admin = admin
        self.service = admin.service(address)
        self.id = None
        self.former_ids = set()
        self.is_member = False
        self.is_leaving = False
        self.must_run = False
        self.killed = None
        self.absences = []
        # One procedure and one fault can have the machine at the same time.
        self.procedure = threading.Lock()
        self.fault = threading.Lock()
        self.log_lock = threading.Lock()
        self.log_offset = 0
        self.logged = {}

    def runs(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        self.killed = self.process
        super().kill()

    def is_killed(self):
        """A killed process runs no code, but the kernel keeps its sockets open while its disk hangs."""
        return self.killed is self.process

    def wait(self):
        """Waits for the end of the process, and deletes the shared memory that libfaketime leaves."""
        super().wait()
        if self.process is not None:
            for name in ("faketime_shm", "sem.faketime_sem"):
                pathlib.Path(f"/dev/shm/{name}_{self.process.pid}").unlink(missing_ok=True)

    def is_earlier(self):
        return self.program != PROGRAM

    def set_clock(self, offset_s):
        written = self.clock_file.with_suffix(".new")
        written.write_text(f"{offset_s:+}\n")
        written.replace(self.clock_file)

    def begin_absence(self, cause, is_accepted=False):
        absence = Absence(cause, is_accepted, time.monotonic())
        self.absences.append(absence)
        return absence

    def absences_since(self, moment):
        return [absence for absence in self.absences if absence.ended > moment]

    def had_fault_since(self, moment):
        return any(not absence.is_accepted and absence.healed > moment for absence in self.absences)

    def is_undisturbed_since(self, moment):
        return all(absence.cause == "joined" for absence in self.absences_since(moment))

    def is_present(self):
        return self.runs() and not self.absences_since(time.monotonic())

    def is_frozen(self):
        return any(absence.cause == "frozen" and absence.healed == math.inf for absence in self.absences)

    def says_ready(self):
        with contextlib.suppress(*NETWORK_ERRORS), self.admin.http(self.address, "readyz"):
            return True
        return False

    def status(self):
        """Returns the node's status, or None if the node gives none."""
        with contextlib.suppress(grpc.RpcError):
            return self.service.cluster.Status(self.service.messages.StatusRequest(), timeout=2)
        return None

    def configurations(self):
        """Returns the last configuration of each group in the node's log."""
        with self.log_lock, self.log.open("rb") as log:
            log.seek(self.log_offset)
            lines = log.read().rpartition(b"\n")[0]
            self.log_offset += len(lines)
            for event in map(json.loads, CHANGE.findall(lines)):
                if "voters" in event:
                    ids = [frozenset(json.loads(event[role])) for role in ("voters", "learners")]
                    self.logged[event["group"]] = Configuration(*ids)
                else:
                    # A snapshot brings a configuration that the node does not log.
                    self.logged.pop(event["group"], None)
            return dict(self.logged)

    def trim(self):
        """Returns the space of deleted files to the host. Each disk's image would grow to its full size otherwise."""
        subprocess.run(["fstrim", "--minimum", "4MiB", self.disk.mount_point], capture_output=True, check=False)

    def wipe(self):
        """Deletes the data of the stopped node."""
        with self.fault:
            shutil.rmtree(self.data_dir)
        self.configurations()
        self.logged.clear()
        self.former_ids.add(self.id)
        self.id = None

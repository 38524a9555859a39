"""The faults of the soak test. They ask nobody, and also hit a machine during a procedure.

Each fault is a generator, like a procedure.
"""

import contextlib
import errno
import os
import signal
import threading
import time

from soak_data import DAY_S, MIB

FROZEN_S = (2, 25)
# Most faults of disks last longer than a node may leave its watchers in silence.
DISK_FAULT_S = (15, 45)
SKEWED_S = (15, 45)
# A new certificate is valid from an hour ago.
CLOCK_OFFSETS_S = (-1800, -10, 10, 3600, 2 * DAY_S)


def take_space(disk, leave_bytes):
    """Fills a disk. Allocating most of the space first saves writing gigabytes."""
    try:
        with (disk.mount_point / "ballast").open("ab") as ballast:
            if (surplus := disk.free() - leave_bytes - MIB) > 0:
                os.posix_fallocate(ballast.fileno(), ballast.tell(), surplus)
        disk.fill(leave_bytes)
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise


class Faults:
    def __init__(self, cluster):
        self.cluster = cluster
        self.timeline = cluster.timeline
        # Expiry needs most clocks to be right.
        self.skewing = threading.Lock()

    def freeze(self, chance):
        def hold(machine):
            process = machine.process
            process.send_signal(signal.SIGSTOP)
            try:
                # Another step may kill the process. Its successor is not frozen.
                deadline = time.monotonic() + chance.uniform(*FROZEN_S)
                while time.monotonic() < deadline and process.poll() is None:
                    self.timeline.sleep(0.05)
            finally:
                process.send_signal(signal.SIGCONT)

        return self.inject(chance, "frozen", hold)

    def fill_disk(self, chance):
        def hold(machine):
            leave_bytes = chance.choice([0, 32 * MIB])
            deadline = time.monotonic() + chance.uniform(*DISK_FAULT_S)
            # The space that the node frees is taken, too.
            while time.monotonic() < deadline:
                take_space(machine.disk, leave_bytes)
                self.timeline.sleep(0.5)
            machine.disk.clear()

        return self.inject(chance, "out of disk space", hold)

    def hang_disk(self, chance):
        def hold(machine):
            machine.disk.freeze()
            try:
                self.timeline.sleep(chance.uniform(*DISK_FAULT_S))
            finally:
                machine.disk.thaw()

        return self.inject(chance, "on a hanging disk", hold)

    def skew_clock(self, chance):
        """Sets the wall clock of one node's process. That excuses nothing."""
        if self.skewing.locked():
            return
        with self.skewing:
            yield
            machine = chance.choice(self.cluster.serving())
            offset_s = chance.choice(CLOCK_OFFSETS_S)
            machine.set_clock(offset_s)
            self.timeline.record(f"the clock of {machine.name} is off by {offset_s} s")
            self.timeline.until(f"{machine.name} shows the wrong time",
                                lambda: not machine.is_member or self.shows_offset(machine, offset_s), 1)
            self.timeline.sleep(chance.uniform(*SKEWED_S))
            machine.set_clock(0)
            self.timeline.record(f"the clock of {machine.name} is right again")

    def shows_offset(self, machine, offset_s):
        with contextlib.suppress(OSError):
            kind, parts = self.cluster.admin.redis(machine.address, 2).call("TIME")
            return kind == "*" and abs(int(parts[0][1]) - time.time() - offset_s) < 3
        return False

    def inject(self, chance, cause, hold, may_serve=False):
        """Lets `hold` disturb a running member. The member is absent until it has caught up afterwards."""
        machines = [machine for machine in self.cluster.machines if machine.id and machine.runs()
                    and (machine.must_run or machine.is_leaving) and not machine.fault.locked()]
        if not machines:
            return
        machine = chance.choice(machines)
        member = machine.id
        with machine.fault:
            yield
            absence = machine.begin_absence(cause)
            absence.may_serve = may_serve
            self.timeline.record(f"{machine.name} is {cause}")
            hold(machine)
            absence.healed = time.monotonic()
        self.timeline.record(f"{machine.name} is no longer {cause}")
        committed = dict(self.cluster.committed)
        self.timeline.until(f"{machine.name} catches up",
                            lambda: machine.id != member or self.cluster.has_applied(machine, committed), 0.5)
        absence.ended = time.monotonic()

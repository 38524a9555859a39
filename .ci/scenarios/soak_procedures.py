"""The procedures of the soak test's operator, who goes on as soon as drey says ready, safe or done.

Each procedure is a generator. It reserves its machines, yields once, and then does its work on a
thread of its own. If it cannot begin now, it returns without yielding.
"""

import contextlib
import itertools
import signal
import threading
import time

from cluster import PROGRAM
from soak_claims import Removal, Start, TokenHolder, lacking_majorities, verify_revoked
from soak_cluster import FOUNDERS

DOWN_S = (0, 20)
# Rust exits with 101 after a panic.
CRASHES = (101, -signal.SIGABRT, -signal.SIGSEGV, -signal.SIGBUS)


class Procedures:
    def __init__(self, quorums):
        self.quorums = quorums
        self.cluster = quorums.cluster
        self.timeline = quorums.timeline
        # `--can-stop` reserves nothing, so the operator acts on one answer before asking for the next.
        self.stopping = threading.Lock()
        self.upgrading = threading.Lock()
        self.token_names = (f"token-{number}" for number in itertools.count())
        # A token exists long before its revocation, so that a node knows it before a fault begins.
        self.tokens = [self.issue_token() for _ in range(3)]

    def restart(self, chance):
        with self.reserve(chance, self.cluster.members()) as machine:
            if machine:
                yield
                absence = self.stop(machine, chance)
                self.timeline.sleep(chance.uniform(*DOWN_S))
                self.start(machine, absence)

    def crash(self, chance):
        """Kills a node without asking, which is a fault, and starts it again."""
        with self.reserve(chance, self.cluster.members()) as machine:
            if machine:
                yield
                absence = machine.begin_absence("killed")
                self.timeline.record(f"kills {machine.name}")
                self.end_process(machine, machine.kill)
                self.timeline.sleep(chance.uniform(*DOWN_S))
                self.start(machine, absence)

    def upgrade(self, chance):
        """Restarts all members in turn, with the program under test."""
        if self.upgrading.locked():
            return
        with self.upgrading:
            yield
            members = self.cluster.members()
            for machine in chance.sample(members, len(members)):
                with machine.procedure:
                    if machine.is_member:
                        absence = self.stop(machine, chance)
                        machine.program = PROGRAM
                        self.start(machine, absence)

    def add(self, chance):
        with self.reserve(chance, self.spares()) as machine:
            if machine:
                yield
                self.join(machine)

    def remove(self, chance):
        members = self.cluster.members()
        with self.reserve(chance, members) as machine:
            if machine and sum(member.id is not None for member in members) > FOUNDERS:
                machine.is_leaving = True
                yield
                self.remove_member(machine, chance)

    def replace(self, chance):
        """Adds a member, and removes another one while the new member still copies the data."""
        with self.reserve(chance, self.cluster.members()) as old, self.reserve(chance, self.spares()) as new:
            if old and new:
                old.is_leaving = True
                yield
                joining = self.timeline.spawn(threading.current_thread().name, lambda: self.join(new))
                try:
                    self.timeline.until(f"{new.name} is a member", lambda: new.id)
                    self.remove_member(old, chance)
                finally:
                    joining.join()

    def replace_disk(self, chance):
        """Stops a member, and starts it with an empty disk."""
        with self.reserve(chance, self.cluster.members()) as machine:
            if machine and not self.cluster.has_earlier_member():
                yield
                absence = self.stop(machine, chance)
                machine.wipe()
                absence.healed = absence.ended = time.monotonic()
                self.join(machine, "--replace-lost")

    def revoke(self, chance):
        if not self.tokens:
            return
        name, holders = self.tokens.pop(0)
        yield

        def attempt():
            # Exit code 1 says that the token does not exist, as after an attempt whose reply was lost.
            through = [chance.choice(self.cluster.members())]
            return self.cluster.drey("token", "revoke", name, through=through).returncode in (0, 1)

        self.timeline.until(f"{name} is revoked", attempt, 1)
        self.timeline.record(f"{name} is revoked")
        verify_revoked(self.quorums, name, holders)
        self.tokens.append(self.issue_token())

    def issue_token(self):
        name = next(self.token_names)
        credentials = self.cluster.create_token(name, "*:read")
        holders = [TokenHolder(machine, credentials) for machine in self.cluster.machines]
        self.timeline.until(f"a node serves {name} in all four ways",
                            lambda: 4 in [len(holder.served()) for holder in holders if holder.machine.is_present()])
        return name, holders

    def spares(self):
        return [machine for machine in self.cluster.machines if not machine.is_member]

    @contextlib.contextmanager
    def reserve(self, chance, machines):
        """Holds one of the machines that no other procedure has, or gives None."""
        for machine in chance.sample(machines, len(machines)):
            if machine.procedure.acquire(blocking=False):
                try:
                    yield machine
                finally:
                    machine.procedure.release()
                return
        yield None

    def can_trust(self):
        """Returns whether claims about the whole cluster count. If not, it waits until all members are present."""
        cluster = self.cluster
        self.timeline.until("all members are present", lambda: not cluster.has_earlier_member()
                            or all(machine.is_present() for machine in cluster.members()))
        return not cluster.has_earlier_member()

    def stop(self, machine, chance):
        """Stops a node once that is safe, and returns its absence."""
        with self.stopping:
            self.timeline.record(f"wants to stop {machine.name}")
            is_accepted = self.can_trust()
            if is_accepted:
                self.cluster.insist("cluster", "--can-stop", machine.name, *chance.choice([[], ["--wait"]]),
                                    chance=chance)
            objections = lacking_majorities(self.quorums, machine)
            absence = machine.begin_absence("stopped", is_accepted)
            self.timeline.record(f"stops {machine.name}" + (", which drey calls safe" if is_accepted else ""))
            self.end_process(machine, machine.process.terminate)
        if is_accepted:
            self.timeline.judge("safe", f"{machine.name} can stop", objections or self.quorums.without_writes())
        return absence

    def end_process(self, machine, send_signal):
        machine.must_run = False
        send_signal()
        self.timeline.until(f"the process of {machine.name} ends", lambda: not machine.runs(), 0.05)
        machine.wait()
        if machine.process.returncode in CRASHES:
            self.timeline.violation(f"{machine.name} crashed with {machine.process.returncode}")

    def join(self, machine, *options):
        seeds = ",".join(other.address for other in self.cluster.machines if other.is_member and other is not machine)
        absence = machine.begin_absence("joined", is_accepted=True)
        machine.program = PROGRAM
        machine.is_member = True
        self.start(machine, absence, "--join", seeds, *options)

    def start(self, machine, absence, *options):
        """Starts a node, and waits until it is ready."""
        claim = Start(self.quorums, machine)
        self.timeline.record(f"starts {machine.name}" + (" as a new member" if claim.is_new else ""))
        machine.start(None, *options)
        machine.must_run = True
        absence.healed = time.monotonic()
        self.timeline.until(f"{machine.name} is ready", machine.says_ready, 0.1)
        if machine.is_earlier():
            self.timeline.until(f"{machine.name} catches up",
                                lambda: self.cluster.has_applied(machine, claim.committed))
        absence.ended = time.monotonic()
        self.timeline.record(f"{machine.name} is ready")
        if not machine.is_earlier():
            claim.verify_ready()

    def remove_member(self, machine, chance):
        is_trusted = self.can_trust()
        claim = Removal(self.quorums, machine)
        self.timeline.record(f"removes {machine.name}")
        # A node ends by itself when it learns of its removal.
        machine.must_run = False
        self.cluster.insist("remove", machine.name, "--if-member", chance=chance)
        self.timeline.record(f"{machine.name} is removed")
        if is_trusted:
            claim.verify_done()
        self.end_process(machine, machine.kill)
        machine.wipe()
        machine.is_member = False
        machine.is_leaving = False

"""Writes to every group throughout the soak test, and decides who is to blame when one takes no writes.

Faults may overlap and take a majority away. That excuses an outage only if one of these faults began
after the last step that drey accepted, or so shortly before it that drey could not know. The
accepted steps are the stops that drey called safe, and the changes of the group's voters.
"""

import collections
import contextlib
import functools
import math
import random
import time

from service import grpc, until_answered
from soak_backup import JournalingWriter
from soak_cluster import GROUPS
from soak_data import bucket_in
from writers import PUT_TIMEOUT_S, Writers

# The time that drey has to notice a fault.
NOTICE_S = 5
PAUSE_S = 0.3
# A longer time between two acknowledgements is an outage.
GAP_S = 1.5

FAULTS = "faults took its majority"
ACCEPTED = "a step that drey accepted took its majority"
UNEXPLAINED = "a majority of its voters is present"
# How long an outage may last for each reason. Elections on a busy machine take some seconds.
OUTAGE_S_MAX = {FAULTS: math.inf, ACCEPTED: 5, UNEXPLAINED: 20}


def has_majority(voters, ids):
    return 2 * len(voters & ids) > len(voters)


class Quorums:
    def __init__(self, cluster):
        self.cluster = cluster
        self.timeline = cluster.timeline
        self.buckets = {group: bucket_in(group, "recorded") for group in GROUPS[1:]}
        service = cluster.machines[0].service
        for bucket in self.buckets.values():
            until_answered(functools.partial(service.create, bucket), 60, f"{bucket} is created")
        self.writers = Writers({"n1": service}, list(self.buckets.values()), len(self.buckets), JournalingWriter)
        self.writer_of = dict(zip(self.buckets, self.writers.writers, strict=True))
        # When each acknowledged write of a group began.
        self.served = {group: [time.monotonic()] for group in GROUPS}
        self.voters = {group: configuration.voters for group, configuration in cluster.configurations().items()}
        self.changed = dict.fromkeys(GROUPS, -math.inf)
        # The seconds for each reason since a group's last write.
        self.outages = {group: collections.Counter() for group in GROUPS}
        self.longest_s = collections.Counter()
        self.reported = set()
        self.is_stopping = False
        self.threads = [self.timeline.spawn(f"group {group}", functools.partial(self.probe, group)) for group in GROUPS]
        self.threads.append(self.timeline.spawn("quorums", self.monitor))

    def probe(self, group):
        chance = random.Random(group)
        while not self.is_stopping:
            begun = time.monotonic()
            if self.write(group, chance.choice(self.cluster.serving())):
                self.served[group].append(begun)
                self.outages[group] = collections.Counter()
            self.timeline.sleep(PAUSE_S)

    def write(self, group, machine):
        service = machine.service
        if group == 0:
            with contextlib.suppress(grpc.RpcError):
                service.cluster.RevokeToken(service.messages.RevokeTokenRequest(name="nobody"), timeout=PUT_TIMEOUT_S)
                return True
            return False
        writer = self.writer_of[group]
        writer.node = machine.name
        writer.service = service
        return writer.write()

    def acknowledged(self):
        """Returns the acknowledged version of each recorded key, by group."""
        return {group: {name: key.version for name, key in writer.keys.copy().items() if key.version}
                for group, writer in self.writer_of.items()}

    def is_serving(self, group):
        return time.monotonic() - self.served[group][-1] < GAP_S

    def had_outage(self, group, since):
        later = time.monotonic()
        for moment in reversed(self.served[group]):
            if later - moment > GAP_S:
                return True
            if moment < since:
                break
            later = moment
        return False

    def blame(self, group):
        """Returns the reason for an outage of a group at this moment."""
        voters = self.voters[group]
        machines = [machine for machine in self.cluster.machines if machine.id in voters]
        # A new member counts in a group as soon as drey lets it vote there.
        now = time.monotonic()
        present = {machine.id for machine in machines if machine.runs() and machine.is_undisturbed_since(now)}
        if has_majority(voters, present):
            return UNEXPLAINED
        absences = [absence for machine in machines for absence in machine.absences_since(now)]
        accepted = max([self.changed[group], *(absence.begun for absence in absences if absence.is_accepted)])
        is_excused = any(not absence.is_accepted and absence.begun > accepted - NOTICE_S for absence in absences)
        return FAULTS if is_excused else ACCEPTED

    def monitor(self):
        while not self.is_stopping:
            due = collections.defaultdict(list)
            for group, configuration in self.cluster.configurations().items():
                if configuration.voters != self.voters[group] and not self.cluster.has_earlier_member():
                    self.changed[group] = time.monotonic()
                self.voters[group] = configuration.voters
                if reason := self.count_outage(group):
                    due[reason].append(group)
            for reason, groups in due.items():
                if reason not in self.reported:
                    self.timeline.record(f"no writes in the groups {groups}. Group {groups[0]}: {reason}. "
                                         f"{self.describe(groups[0])}", is_violation=reason != FAULTS)
            self.reported = set(due)
            self.timeline.sleep(PAUSE_S)

    def count_outage(self, group):
        """Adds a pause to the group's outage, if it has one. Returns the reason if that is worth a report."""
        outage = self.outages[group]
        if self.is_serving(group):
            return None
        reason = self.blame(group)
        outage[reason] += PAUSE_S
        self.longest_s[reason] = max(self.longest_s[reason], outage[reason])
        return reason if reason == FAULTS or outage[reason] > OUTAGE_S_MAX[reason] else None

    def describe(self, group):
        now = time.monotonic()
        states = dict.fromkeys(self.voters[group], "gone")
        for machine in self.cluster.machines:
            if machine.id in states:
                causes = [f"{one.cause} {now - one.begun:.0f} s ago" for one in machine.absences_since(now)]
                states[machine.id] = f"{machine.name}, {', '.join(causes) or 'present'}"
        return "Voters: " + ", ".join(f"{voter} ({state})" for voter, state in sorted(states.items()))

    def without_writes(self):
        """Waits until each group takes a new write or loses its majority to faults. Describes those that do neither."""
        begun = time.monotonic()
        waiting = list(GROUPS)
        while waiting and time.monotonic() < begun + OUTAGE_S_MAX[UNEXPLAINED]:
            self.timeline.sleep(PAUSE_S)
            waiting = [group for group in waiting if self.served[group][-1] < begun and self.blame(group) != FAULTS]
        return [f"group {group} takes no writes. {self.describe(group)}" for group in waiting]

    def stop(self):
        self.is_stopping = True
        for thread in self.threads:
            thread.join()

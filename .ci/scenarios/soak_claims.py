"""The rule of the soak test: whenever drey says ready, healthy, safe or done, that is true.

The evidence never comes from the call that made the claim. It comes from the records of clients, from
the configurations that replicas log, and from what the test itself has done to the machines.
"""

import concurrent.futures
import contextlib
import math
import time

from service import error_code, grpc
from soak_cluster import FOUNDERS, GROUPS
from soak_machine import NETWORK_ERRORS
from soak_quorum import NOTICE_S, has_majority

# The time until a line is in a node's log, and the test knows of a new leader.
LOGGED_WITHIN_S = 1.5
REVOKED_WITHIN_S = 5
REVOKED_CHECKS = 10
READ_TIMEOUT_S = 20


class Start:
    """What a node that starts now must have when it says that it is ready."""

    def __init__(self, quorums, machine):
        self.quorums = quorums
        self.cluster = quorums.cluster
        self.machine = machine
        self.is_new = machine.id is None
        self.versions = quorums.acknowledged()
        self.committed = dict(self.cluster.committed)

    def verify_ready(self):
        said = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(len(GROUPS) + 1) as pool:
            votes = pool.submit(self.lacking_votes)
            lacks = list(pool.map(lambda group: self.lacking_data(group, said), GROUPS))
        # A voter cannot catch up in a group without a leader, and need not wait for one.
        objections = [f"in group {group}, {lack}" for group, lack in zip(GROUPS, lacks, strict=True)
                      if lack and (self.is_new or not self.quorums.had_outage(group, said - 1))]
        self.cluster.timeline.judge("ready", f"{self.machine.name} is ready", votes.result() + objections)

    def lacking_data(self, group, said):
        service = self.machine.service
        # The channel may not have connected to the new process yet.
        options = {"timeout": READ_TIMEOUT_S, "wait_for_ready": True}
        try:
            if group == 0:
                groups = service.cluster.Status(service.messages.StatusRequest(), **options).groups
                applied = next((one.applied for one in groups if one.id == 0), 0)
                return f"it has applied {applied} of {self.committed[0]}" if applied < self.committed[0] else None
            request = service.messages.ScanRequest(bucket=self.quorums.buckets[group], read="LOCAL", keys_only=True)
            chunks = service.kv.Scan(request, **options)
            found = {entry.key: entry.version for chunk in chunks for entry in chunk.entries}
        except grpc.RpcError as error:
            if self.machine.had_fault_since(said):
                return None
            return f"a local read fails with {error_code(error)}: {error.details()}"
        lacking = sum(found.get(key, 0) < version for key, version in self.versions[group].items())
        return f"it lacks {lacking} writes that were acknowledged before its start" if lacking else None

    def lacking_votes(self):
        self.cluster.timeline.sleep(LOGGED_WITHIN_S)
        views = [*self.cluster.configurations().items(), *self.machine.configurations().items()]
        member = self.cluster.timeline.until(f"{self.machine.name} tells its id", lambda: self.machine.id)
        lacking = set(GROUPS) - {group for group, configuration in views if member in configuration.voters}
        return [f"it has no vote in the groups {sorted(lacking)}"] if lacking else []


def is_known_to_be_down(machine, moment):
    """Returns whether a machine has been out of service since drey had to notice it before a moment."""
    return any(absence.begun < moment - NOTICE_S and absence.healed == math.inf and not absence.may_serve
               for absence in machine.absences)


def lacking_majorities(quorums, without):
    """Describes the groups that certainly have no majority without a machine."""
    cluster = quorums.cluster
    # A new member can vote before the test has learned its id.
    unable = {machine.id for machine in cluster.machines
              if machine is without or is_known_to_be_down(machine, time.monotonic())}
    unable.update(*(machine.former_ids for machine in cluster.machines))
    return [f"group {group} has no majority without it. {quorums.describe(group)}"
            for group, configuration in cluster.configurations().items()
            if not has_majority(configuration.voters, configuration.voters - unable)]


def verify_health(cluster, chance):
    """Asks a member whether the cluster is healthy. If it is, no member may be down, or still start."""
    if cluster.has_earlier_member():
        return
    asked = time.monotonic()
    members = {machine: machine.id for machine in cluster.members() if machine.id}
    through = chance.choice(cluster.members())
    if cluster.drey("cluster", "--check", through=[through]).returncode:
        return

    def is_unready(machine):
        if not any(absence.begun < asked - NOTICE_S for absence in machine.absences_since(time.monotonic())):
            return False
        if machine.says_ready():
            return False
        is_unchanged = machine.id == members[machine] and machine in cluster.members()
        return is_unchanged and machine.absences[-1].begun < asked - NOTICE_S

    objections = [f"{machine.name} is not ready" for machine in members if is_unready(machine)]
    cluster.timeline.judge("healthy", f"the cluster is healthy (asking {through.name})", objections)


class Removal:
    """What must hold when the removal that begins now is done."""

    def __init__(self, quorums, machine):
        self.quorums = quorums
        self.cluster = quorums.cluster
        self.machine = machine
        self.id = machine.id
        self.begun = time.monotonic()
        self.others = [other for other in self.cluster.members() if other.id]

    def is_undisturbed(self, machine):
        return machine.is_undisturbed_since(self.begun - NOTICE_S)

    def verify_done(self):
        self.cluster.timeline.sleep(LOGGED_WITHIN_S)
        # A running voter stays until its replacement votes. A voter that is down may go first.
        staying = [other for other in self.cluster.members() if other in self.others and self.is_undisturbed(other)]
        voters_min = min(FOUNDERS, len(staying)) if self.is_undisturbed(self.machine) else 1
        objections = []
        for group, configuration in self.cluster.configurations().items():
            if self.id in configuration.voters | configuration.learners:
                objections.append(f"group {group} still has it")
            elif len(configuration.voters) < voters_min:
                objections.append(f"group {group} has no replacement yet. {self.quorums.describe(group)}")
        self.machine.kill()
        objections += self.quorums.without_writes()
        self.cluster.timeline.judge("removed", f"{self.machine.name} is removed", objections)


class TokenHolder:
    """Uses a token on one machine: on connections that stay open, and on new ones."""

    def __init__(self, machine, credentials):
        self.machine = machine
        self.credentials = credentials
        self.service = credentials.service(machine.address)
        self.redis = None

    def served(self):
        """Returns the calls that the node serves."""
        calls = []
        for mode in ("LOCAL", "LINEARIZABLE"):
            with contextlib.suppress(grpc.RpcError):
                self.service.kv.Get(self.service.messages.GetRequest(bucket="small", key=b"k", read=mode), timeout=1)
                calls.append(f"a {mode.lower()} read of gRPC")
        with contextlib.suppress(*NETWORK_ERRORS):
            self.credentials.http(self.machine.address, "v1/buckets/small", timeout_s=1).close()
            calls.append("REST")
        try:
            self.redis = self.redis or self.credentials.redis(self.machine.address, 1)
            if self.redis.call("GET", "k")[0] != "-":
                calls.append("Redis")
        except OSError:
            self.redis = None
        return calls


def verify_revoked(quorums, name, holders):
    """Tries a revoked token on all machines for a while."""
    timeline = quorums.timeline
    timeline.sleep(REVOKED_WITHIN_S)
    tried = set()

    def objection(holder):
        machine = holder.machine
        for _ in range(REVOKED_CHECKS):
            since = time.monotonic() - REVOKED_WITHIN_S
            # A node cannot learn anything while it is frozen or cut off, and serves local reads without a quorum.
            causes = {absence.cause for absence in machine.absences if absence.healed > since}
            was_away = causes & {"frozen", "behind one-way links"}
            is_exempt = was_away or machine.is_earlier() or quorums.had_outage(0, since)
            if machine.runs() and not is_exempt:
                tried.add(machine)
                if calls := holder.served():
                    return f"{machine.name} serves it in {', '.join(calls)}"
            timeline.sleep(1)
        return None

    with concurrent.futures.ThreadPoolExecutor(len(holders)) as pool:
        objections = [found for found in pool.map(objection, holders) if found]
    if tried:
        timeline.judge("revoked", f"{name} is revoked", objections)

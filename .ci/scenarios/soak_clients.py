"""Starts the clients that run throughout the soak test, and checks their records at its end."""

import functools

from etcd_watch_load import EtcdWatchLoad
from harness import check, note
from queue_load import QueueLoad
from service import until_answered
from soak_data import bucket_in, group_of
from soak_streams import CACHED_KEYS, Cache, CachedCounters, Watcher
from writers import Writer, Writers


class MachineWriter(Writer):
    """A recording writer that stays on one machine, whatever happens to it."""

    def __init__(self, machines, pause_s, number, *arguments):
        super().__init__(number, *arguments)
        self.machine = machines[number]
        self.pause_s = pause_s

    def run(self, stop):
        while not stop.wait(self.pause_s):
            if self.machine.runs():
                self.write()


class Clients:
    def __init__(self, cluster, quorums, rate):
        self.cluster = cluster
        self.quorums = quorums
        machines = cluster.machines
        application = cluster.create_token("application", "*:write")
        addresses = [machine.address for machine in machines]
        # The largest group gets the large writes, so that its copies have a backlog.
        bucket = bucket_in(group_of("default"), "busy")
        until_answered(lambda: machines[0].service.create(bucket), 60, f"{bucket} is created")
        services = {machine.name: application.service(machine.address) for machine in machines}
        self.writers = Writers(services, [bucket], len(machines), functools.partial(MachineWriter, machines, 1 / rate))
        self.writers.start(large=True)
        self.queue = QueueLoad(addresses, application.redis, 1 / rate)
        self.etcd = EtcdWatchLoad(addresses, application.etcd, 1 / rate)
        self.counters = CachedCounters(cluster, application)
        self.watchers = [Watcher(machine, application, quorums, self.etcd) for machine in machines]
        self.caches = [Cache(machine, application, quorums, self.counters) for machine in machines]

    def stop_and_check(self):
        self.queue.addresses = [machine.address for machine in self.cluster.members()]
        self.queue.stop_and_check()
        self.etcd.stop_and_check()
        self.counters.stop()
        self.check_streams()
        self.writers.stop()
        self.quorums.stop()
        self.check_writes(self.writers, "through each machine")
        self.check_writes(self.quorums.writers, "to each group")

    def check_streams(self):
        def is_current(watcher, cache):
            is_connected = watcher.is_open and len(cache.copies) == len(CACHED_KEYS)
            return not watcher.machine.is_member or (is_connected and not watcher.missed() and not cache.missed())

        self.cluster.timeline.until("the watcher and the cache of each member have all changes",
                                    lambda: all(map(is_current, self.watchers, self.caches)))
        for watcher in self.watchers:
            if events := list(watcher.events):
                check(events == self.etcd.events[:len(events)], f"the {watcher.name} has the same {len(events)} events")
        invalidations = sum(cache.invalidations for cache in self.caches)
        check(invalidations > 0, f"the caches are current, after {invalidations} invalidations")
        quietest = max(self.watchers + self.caches, key=lambda stream: stream.longest_silence_s)
        note(f"the longest silence was {quietest.longest_silence_s} s, for the {quietest.name}")

    def check_writes(self, writers, where):
        writers.services = {machine.name: machine.service for machine in self.cluster.members()}
        lost = writers.violations()
        for sentence in lost[:20]:
            note(sentence)
        count = len(writers.acks())
        check(count > 0 and not lost, f"every member has the {count} acknowledged writes {where}")
        note(f"their errors: {dict(writers.errors())}")

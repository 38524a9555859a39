"""Fills the disks of three nodes, and frees them again. Checks what clients, the status and the log
report, and that everything recovers.

Each node has its own file system. Another file fills up one of them, then two, and then all of them
completely.
"""

import sys
import time
import urllib.request

from cluster import Cluster
from counters import Counters
from ext4 import Disk, require_programs
from fresh_reads import read_through
from service import Service, generate_stubs, grpc, error_code, until_answered
from harness import check, note, run_scenario
from writers import Writers

BUCKETS = [f"bucket-{number}" for number in range(8)]
WRITERS = 24
# Buckets of the counters, whose clients use sessions.
COUNTED = [f"counted-{number}" for number in range(3)]
COUNTERS = 6
DISK_BYTES = 1 << 30
# Large enough for the writes of the few seconds between two steps.
RESERVE_BYTES = 256 << 20
LOAD_S = 3
# Maximum time until leadership has moved.
LED_BY_OTHERS_WITHIN_S = 10
SERVED_WITHIN_S = 30
FULL_S = 10

# Key of the puts that test whether writes are refused.
ASKED = b"one more"


def script(cleanup, directory):
    require_programs()
    disks = {}
    for name in ("n1", "n2", "n3"):
        disk = disks[name] = Disk(directory / f"{name}.img", directory / name, DISK_BYTES)
        cleanup.callback(disk.unmount)
        disk.mount()
    stubs = directory / "stubs"
    stubs.mkdir()
    generate_stubs(stubs)

    data_dirs = [directory / name / "data" for name in disks]
    cluster = Cluster(directory, data_dirs, ["--min-free-disk", str(RESERVE_BYTES), "--engine", engine()])
    note(f"engine {engine()}")
    cleanup.callback(cluster.kill)
    cluster.start()
    services = {node.name: Service(node.address) for node in cluster.nodes}
    for bucket in BUCKETS + COUNTED:
        until_answered(lambda: services["n1"].create(bucket), 30, "a bucket is created", cluster.must_run)
    writers, counters = Writers(services, BUCKETS, WRITERS), Counters(services, COUNTED, COUNTERS)
    cleanup.callback(writers.stop)
    begun_at = time.monotonic()
    writers.start(large=False)
    counters.start()
    served_again(writers, begun_at, "from the start")
    time.sleep(LOAD_S)

    fill_one(cluster, disks, services, writers)
    fill_two(cluster, disks, services, writers)
    fill_to_the_last_byte(cluster, disks, services, writers)
    start_on_a_full_disk(cluster)

    for disk in disks.values():
        disk.clear()
    served_again(writers, time.monotonic(), "with room again")
    time.sleep(LOAD_S)
    counters.stop()
    writers.stop()
    acks, lost = len(writers.acks()), writers.violations() + counters.violations()
    for sentence in lost[:20]:
        note(sentence)
    check(not lost, f"all {acks} acknowledged writes exist and all {counters.increments()} increments count once, on every node")
    note(f"{writers.unknown()} writes have an unknown outcome; errors of the writers: {dict(writers.errors())}")
    levels = {name: service.disk_space().level for name, service in services.items()}
    check(set(levels.values()) == {"enough"}, f"every node reports enough disk space: {levels}")
    cluster.must_run()
    check(True, "no process ended")
    for node in cluster.nodes:
        again = node.log.read_text().count("starts again when there is space")
        note(f"{node.name} restarted {again} times because its disk was full")


def engine():
    return sys.argv[sys.argv.index("--engine") + 1] if "--engine" in sys.argv else "lsm"


def fill_one(cluster, disks, services, writers):
    """Fills one disk. Leadership moves to the other nodes, and no client notices."""
    leaders = leaders_of(services["n3"])
    name = max(("n1", "n2"), key=list(leaders.values()).count)
    errors = writers.errors()
    disks[name].fill(RESERVE_BYTES // 2)
    filled_at = time.monotonic()
    wait_for(lambda: name not in leaders_of(services["n3"]).values(), LED_BY_OTHERS_WITHIN_S)
    check(name not in leaders_of(services["n3"]).values(),
          f"{name}, whose disk filled up, is the leader of none of the {len(BUCKETS)} buckets after"
          f" {time.monotonic() - filled_at:.1f} s; before, it was the leader of {list(leaders.values()).count(name)}")
    served_again(writers, filled_at, f"with the disk of {name} nearly full")
    time.sleep(LOAD_S)
    space = services[name].disk_space()
    check(space.level == "low" and space.free_bytes < space.reserve_bytes == RESERVE_BYTES,
          f"{name} reports it: level {space.level}, {space.free_bytes >> 20} MiB free, {space.reserve_bytes >> 20} MiB kept")
    check((writers.errors() - errors)["quota_exceeded"] == 0, "no write was refused because of it")
    # Waits until the node accepts no more data before filling the last bytes. Otherwise its store
    # would fail on writes in progress.
    disks[name].fill(RESERVE_BYTES // 8)
    wait_for(lambda: services[name].disk_space().level == "exhausted", LED_BY_OTHERS_WITHIN_S)
    time.sleep(1)
    disks[name].fill(0)
    read_through(name, services, BUCKETS, FULL_S, f"with the disk of {name} full to the last byte")
    note(f"it is {behind(services, name)} entries behind")
    cluster.must_run()


def fill_two(cluster, disks, services, writers):
    """Fills two disks. A majority has no space, so puts are refused, while deletes and reads
    continue.
    """
    for name, disk in disks.items():
        if name != "n3":
            disk.fill(RESERVE_BYTES // 2)
    wait_for(lambda: all(disk_space_error(services["n3"], bucket) for bucket in BUCKETS), LED_BY_OTHERS_WITHIN_S)
    errors = [disk_space_error(service, bucket) for service in services.values() for bucket in BUCKETS]
    check(all(errors), "with the disks of n1 and n2 nearly full, puts are refused through every node and in every bucket")
    for bucket in BUCKETS:
        # The first probe may have succeeded, if some leaders did not know of the full disks yet.
        services["n3"].delete(bucket, ASKED)
    note(f"the error of a client: {errors[0]}")
    read = [len(service.entries(bucket)) for service in services.values() for bucket in BUCKETS]
    check(all(read), "reads continue, through every node and in every bucket")
    try:
        for number, service in enumerate(services.values()):
            for bucket in BUCKETS:
                service.delete(bucket, f"not-there-{number}".encode())
        check(True, "deletes continue")
    except grpc.RpcError as error:
        check(False, f"deletes continue: {error_code(error)}: {error.details()}")
    cluster.must_run()


def fill_to_the_last_byte(cluster, disks, services, writers):
    """Fills all disks completely. No node may end, and reads continue."""
    for disk in disks.values():
        disk.fill(0)
    acked = len(writers.acks())
    until = time.monotonic() + FULL_S
    read, failed = 0, []
    while time.monotonic() < until:
        for name, service in services.items():
            for bucket in BUCKETS:
                try:
                    read += bool(service.entries(bucket))
                except grpc.RpcError as error:
                    failed.append(f"{name}: {error_code(error)}: {error.details()}")
    check(read and not failed, f"with all disks full to the last byte for {FULL_S} s, all {read} reads are answered")
    for sentence in failed[:5]:
        note(sentence)
    note(f"{len(writers.acks()) - acked} puts were acknowledged meanwhile")
    levels = {name: service.disk_space().level for name, service in services.items()}
    check(set(levels.values()) == {"exhausted"}, f"every node reports it: {levels}")
    cluster.must_run()


def start_on_a_full_disk(cluster):
    """Restarts a killed node on a full disk. It must continue, or wait for space."""
    node = cluster.nodes[0]
    node.kill()
    node.wait()
    node.start(cluster.members)
    time.sleep(LOAD_S)
    check(node.process.poll() is None, f"{node.name} was killed and restarted on a full disk, and continues or waits")
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{node.address}/livez", timeout=5) as live:
        check(live.status == 200, "it answers /livez")


def behind(services, name):
    """Returns how many entries the node has not applied that others have, over all groups."""
    applied = {other: service.applied() for other, service in services.items()}
    return sum(max(found[group] for found in applied.values()) - applied[name][group] for group in applied[name])


def leaders_of(service):
    return {bucket: service.leader(bucket) for bucket in BUCKETS}


def disk_space_error(service, bucket):
    """Returns the error if a put is refused for lack of disk space, or None."""
    try:
        service.put(bucket, ASKED, b"value", 5)
    except grpc.RpcError as error:
        return error.details() if error_code(error) == "quota_exceeded" else None
    return None


def wait_for(condition, seconds_max):
    deadline = time.monotonic() + seconds_max
    while time.monotonic() < deadline and not condition():
        time.sleep(0.1)


def served_again(writers, moment, when):
    """Waits for acknowledgements through every node and in every bucket."""
    seconds = writers.wait_until_served(moment, SERVED_WITHIN_S)
    acks = writers.acks(begun_after=moment)
    first = f"the first after {acks[0].ended - moment:.2f} s" if acks else "none"
    check(seconds is not None, f"{when}, puts are acknowledged through every node and in every bucket:"
                               f" {first}, all after {seconds or SERVED_WITHIN_S:.2f} s")


if __name__ == "__main__":
    run_scenario(script, seconds_max=170)

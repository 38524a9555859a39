"""Checks that acknowledged writes survive a power cut on all nodes at the same time.

The disks of three nodes lose unsynced data at a power cut. With a seed, they keep a random part of
it. `power_cut.py --engine btree --cuts 100` tests another engine, or more cuts.
"""

import argparse
import os
import pathlib
import shutil
import subprocess
import sys
import time

from cluster import Cluster
from mounts import is_mounted, unmount
from service import Service, generate_stubs, until_answered
from harness import Failed, check, note, run_scenario, skip
from writers import Writers

LOSSY_DISK = pathlib.Path(__file__).resolve().parent.parent / "lossy-disk"
BUCKETS = [f"bucket-{number}" for number in range(8)]
WRITERS = 32
CUTS = 6
# Maximum duration of a cut, with the load before it and the restart after it.
CUT_S_MAX = 60
LOAD_S = 5
# Time during which clients write after the power is cut. Such writes reach no disk, so none may be
# acknowledged.
DARK_S = 1
# Includes reading the logs, elections and reconnecting clients.
SERVED_WITHIN_S = 30


class Disk:
    """A directory behind .ci/lossy-disk. Each mount simulates a machine that is switched on."""

    def __init__(self, directory, name):
        self.backing = directory / f"{name}.backing"
        self.mount_point = directory / name
        self.log = directory / f"{name}.disk.log"
        self.process = None
        self.backing.mkdir()
        self.mount_point.mkdir()

    def mount(self, seed):
        """Mounts the disk. Returns the reason if that fails, or None."""
        command = [sys.executable, "-B", LOSSY_DISK, self.backing, self.mount_point]
        # A separate session: signals of the terminal reach only the script.
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command + ([] if seed is None else [str(seed)]), stdin=subprocess.DEVNULL,
                                            stdout=log, stderr=log, start_new_session=True)
        deadline = time.monotonic() + 10
        while not is_mounted(self.mount_point):
            if self.process.poll() is not None or time.monotonic() > deadline:
                return (self.log.read_text(errors="replace").strip().splitlines() or ["the mount fails"])[-1]
            time.sleep(0.05)
        return None

    def cut(self):
        pathlib.Path(f"{self.backing}.cut").touch()

    def lost_blocks(self):
        """Waits for the end of the cut, and returns the number of lost blocks."""
        deadline = time.monotonic() + 20
        while time.monotonic() < deadline:
            for line in self.log.read_text().splitlines(keepends=True):
                # The line may still be incomplete.
                if line.startswith("power cut: ") and line.endswith("\n"):
                    return int(line.split()[2])
            time.sleep(0.02)
        raise Failed(f"{self.mount_point.name}: the lossy disk does not cut the power")

    def unmount(self):
        unmount(self.mount_point, ["fusermount", "-u"])
        if self.process is not None:
            try:
                self.process.wait(timeout=5)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()


def cut_of(number):
    """Returns the seed of a cut, and whether the values are large.

    Without a seed, no unsynced data is kept. With a seed, writes are torn, and later ones are kept
    without earlier ones. With small values, the stores have much to lose; with large ones, the logs
    are truncated.
    """
    return None if number % 3 == 0 else number, number % 6 >= 3


def script(cleanup, directory, cuts):
    if not pathlib.Path("/dev/fuse").exists() or not shutil.which("fusermount"):
        skip("FUSE is not available")
    disks = [Disk(directory, name) for name in ("n1", "n2", "n3")]
    for disk in disks:
        cleanup.callback(disk.unmount)
    mount(disks, cut_of(0)[0], otherwise=skip)
    stubs = directory / "stubs"
    stubs.mkdir()
    generate_stubs(stubs)

    cluster = Cluster(directory, [disk.mount_point / "data" for disk in disks])
    cleanup.callback(cluster.kill)
    services = {node.name: Service(node.address) for node in cluster.nodes}
    writers = Writers(services, BUCKETS, WRITERS)
    cleanup.callback(writers.stop)
    cluster.start()
    for bucket in BUCKETS + ["probe"]:
        until_answered(lambda: services["n1"].create(bucket), SERVED_WITHIN_S, "a bucket is created", cluster.must_run)

    lost_blocks = 0
    for number in range(cuts):
        seed, large = cut_of(number)
        kept = "nothing unsynced is kept" if seed is None else f"seed {seed}"
        name = f"cut {number + 1} ({kept}, {'large' if large else 'small'} values)"
        lost_blocks += write_until_the_cut(name, cluster, disks, writers, large)
        mount(disks, cut_of(number + 1)[0], otherwise=fail)
        restart(name, cluster, services, writers)
    check(lost_blocks > 0, f"the disks lost unsynced data: {lost_blocks} blocks in total")
    note(f"errors of the writers: {dict(writers.errors())}")


def mount(disks, seed, otherwise):
    for number, disk in enumerate(disks):
        # Each disk has its own seed. Otherwise, all would keep the same blocks.
        why = disk.mount(None if seed is None else 10 * seed + number)
        if why:
            otherwise(f"the lossy disk does not work here: {why}")


def fail(why):
    raise Failed(why)


def write_until_the_cut(name, cluster, disks, writers, large):
    """Writes, and cuts the power of all disks. Stops the nodes, unmounts the disks, and returns the
    number of lost blocks.
    """
    acked, begun_at = len(writers.acks()), time.monotonic()
    writers.start(large)
    seconds = writers.wait_until_served(begun_at, SERVED_WITHIN_S)
    check(seconds is not None, f"{name}: before the cut, writes are acknowledged through every node and in every bucket")
    time.sleep(LOAD_S)
    cluster.must_run()
    for disk in disks:
        disk.cut()
    lost = [disk.lost_blocks() for disk in disks]
    dark_at = time.monotonic()
    time.sleep(DARK_S)
    ended = sum(node.process.poll() is not None for node in cluster.nodes)
    cluster.kill()
    writers.stop()
    for disk in disks:
        disk.unmount()
    late = writers.acks(begun_after=dark_at)
    check(not late, f"{name}: {len(late)} of the writes that began after the cut are acknowledged")
    note(f"{len(writers.acks()) - acked} writes acknowledged before the cut, {writers.unknown()} with an unknown outcome,"
         f" lost blocks {lost}; {ended} of 3 nodes ended by themselves")
    return sum(lost)


def restart(name, cluster, services, writers):
    """Starts the nodes, and checks them before the writers continue: later writes would hide lost
    ones.
    """
    begun_at = time.monotonic()
    cluster.start()
    until_answered(lambda: services["n1"].put("probe", b"key", b"value", timeout=2), SERVED_WITHIN_S,
                   f"{name}: a write after the cut", cluster.must_run)
    cluster.must_run()
    note(f"the first write after the restart is acknowledged after {time.monotonic() - begun_at:.2f} s")
    violations = writers.violations()
    for sentence in violations[:20]:
        note(sentence)
    check(not violations, f"{name}: all {len(writers.acks())} acknowledged writes exist, on every node")
    if violations:
        raise Failed("acknowledged writes are lost")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--engine", choices=["lsm", "btree"], default="lsm")
    parser.add_argument("--cuts", type=int, default=CUTS)
    arguments = parser.parse_args()
    # The nodes inherit the variable.
    os.environ["DREY_ENGINE"] = arguments.engine
    print(f"engine {arguments.engine}, {arguments.cuts} cuts", flush=True)
    run_scenario(lambda cleanup, directory: script(cleanup, directory, arguments.cuts), seconds_max=CUT_S_MAX * arguments.cuts)

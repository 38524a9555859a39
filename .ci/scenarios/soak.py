"""Draws overlapping procedures and faults on a large, busy cluster. Whenever drey says ready, safe or
done, that must be true. The seed decides the data and the draws, but not the timing of the nodes.
"""

import argparse
import functools
import os
import pathlib
import random
import shlex
import shutil
import subprocess
import sys
import threading
import time

from cluster import PROGRAM
from ext4 import require_programs
from harness import FAILED, Failed, check, note, run_scenario
from service import generate_stubs
from soak_backup import Backup
from soak_claims import verify_health
from soak_clients import Clients
from soak_cluster import SoakCluster
from soak_data import Data
from soak_faults import Faults
from soak_hostile import HostileTenant
from soak_network import NetworkFaults
from soak_procedures import Procedures
from soak_quorum import Quorums
from soak_rotation import Rotations
from soak_schedule import Schedule
from soak_timeline import Cancelled, Timeline

CLAIMS = ("ready", "healthy", "safe", "removed", "revoked", "permitted")


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--seed", type=int, default=1, help="decides the data and the draws")
    parser.add_argument("--minutes", type=float, default=20, help="the least time for which steps are drawn")
    parser.add_argument("--mib", type=int, default=2048, help="the least size of the data")
    parser.add_argument("--rate", type=float, default=20, help="the most writes per second of each client")
    parser.add_argument("--snapshot-rate", default="64MiB", help="a low rate lets little data stand for much")
    parser.add_argument("--engine", default="lsm", choices=["lsm", "btree"], help="the storage engine")
    parser.add_argument("--earlier", metavar="PROGRAM|COMMIT", help="what the founders run until their upgrade")
    parser.add_argument("--patience", type=int, default=900, metavar="SECONDS", help="the limit of each wait")
    parser.add_argument("--logs", type=pathlib.Path, default="target/full", help="where a failure leaves its logs")
    return parser.parse_args()


def program_of_founders(earlier):
    if earlier is None:
        return PROGRAM
    if os.path.isfile(earlier):
        return os.path.abspath(earlier)
    return subprocess.check_output([".ci/earlier-program", earlier], text=True).strip()


def report_failure(options, directory, timeline):
    if not FAILED:
        return
    kept = options.logs / f"soak-{options.seed}-{time.strftime('%Y%m%d-%H%M%S')}"
    kept.mkdir(parents=True)
    for log in directory.glob("*.log"):
        shutil.copy(log, kept)
    lines = "\n".join(timeline.lines)
    (kept / "timeline.log").write_text(f"{lines}\n")
    print(f"-- the timeline\n{lines}")
    print(f"FAILED: seed {options.seed} ({shlex.join(['.ci/acceptance/soak', *sys.argv[1:]])}); logs are in {kept}")


def soak(options, cleanup, directory, timeline):
    cluster = SoakCluster(cleanup, directory, timeline, options)
    cleanup.callback(timeline.ending.set)
    cluster.found(program_of_founders(options.earlier))
    backup = Backup(cluster, options.seed)
    data = Data(cluster, options.seed, options.mib)
    data.load()
    wait_until_settled(cluster)

    quorums = Quorums(cluster)
    clients = Clients(cluster, quorums, options.rate)
    timeline.repeat("health", functools.partial(verify_health, cluster, random.Random(options.seed)), 2)
    hostile = HostileTenant(cluster, options.seed)
    procedures = Procedures(quorums)
    faults = Faults(cluster)
    network = NetworkFaults(faults)
    kinds = [procedures.restart, procedures.replace, procedures.replace_disk, procedures.add, procedures.remove,
             procedures.upgrade, procedures.revoke, procedures.crash, Rotations(cluster).rotate,
             faults.fill_disk, faults.hang_disk, faults.freeze, faults.skew_clock,
             network.block_links, network.slow_links, network.reconnect_clients]
    schedule = Schedule(timeline, kinds, options.seed)
    cleanup.callback(schedule.cancel)
    schedule.run(60 * options.minutes)
    check(schedule.overlapping > 0,
          f"{schedule.overlapping} of {schedule.begun.total()} steps began during others: {dict(schedule.begun)}")

    wait_until_settled(cluster)
    hostile.check_neighbors()
    backup.run_staging(cleanup, procedures)
    clients.stop_and_check()
    for machine in cluster.members():
        data.check(machine)
    for claim in CLAIMS:
        check(timeline.verified[claim] > 0, f"the claim `{claim}` was true {timeline.verified[claim]} times")
    for reason, seconds in quorums.longest_s.items():
        note(f"the longest outage of a group while {reason}: {seconds:.0f} s")
    timeline.end_repetitions()
    backup.check_restores(data, quorums.writers.writers)


def wait_until_settled(cluster):
    committed = dict(cluster.committed)
    cluster.timeline.until("all members catch up",
                           lambda: all(cluster.has_applied(machine, committed) for machine in cluster.members()))
    cluster.insist("cluster", "--check")


def script(options, cleanup, directory):
    require_programs("fsfreeze", "fstrim", "unshare", "nsenter", "ip", "nft", "prlimit", "setpriv")
    stubs = directory / "stubs"
    stubs.mkdir()
    generate_stubs(stubs)
    threading.current_thread().name = f"seed {options.seed}"
    timeline = Timeline(options.patience)
    cleanup.callback(report_failure, options, directory, timeline)
    try:
        soak(options, cleanup, directory, timeline)
    except Cancelled:
        raise Failed("the test cannot continue after that failure") from None


if __name__ == "__main__":
    OPTIONS = parse_options()
    run_scenario(functools.partial(script, OPTIONS), seconds_max=int(60 * OPTIONS.minutes) + 4 * OPTIONS.patience)

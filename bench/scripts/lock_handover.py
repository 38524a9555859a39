"""Measures the handover of a lock with `drey lock` on three nodes, and with `etcdctl lock` on three members
of etcd: the time from the end of one waiter's command to the start of the next one's.

Needs etcd and etcdctl on the path. The rounds of both systems alternate.
"""

import argparse
import contextlib
import itertools
import pathlib
import statistics
import subprocess
import time

import processes

# The pause lets the next waiter settle, as it would behind any real job.
JOB = ["bash", "-c", 'began=$EPOCHREALTIME; sleep 0.05; echo "$began $EPOCHREALTIME" >>"$0"']
# The time for starting one waiter, while the first holder blocks them all.
START_S = 0.05


def handovers_ms(lock: list[str], waiters: int, turns: pathlib.Path) -> list[float]:
    """Lines up waiters with the command `lock`, lets them run, and returns the gaps between their commands."""
    turns.write_text("")
    first = subprocess.Popen([*lock, "sleep", str(1 + waiters * START_S)], stdout=subprocess.DEVNULL)
    time.sleep(0.5)
    others = [subprocess.Popen([*lock, *JOB, str(turns)], stdout=subprocess.DEVNULL) for _ in range(waiters)]
    if any([process.wait() for process in [first, *others]]):
        raise SystemExit(f"{lock[0]} has failed")
    spans = [[float(word.replace(",", ".")) for word in line.split()] for line in turns.read_text().splitlines()]
    return [1000 * (later[0] - earlier[1]) for earlier, later in itertools.pairwise(spans)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--waiters", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--directory", type=pathlib.Path, default=None)
    options = parser.parse_args()
    with contextlib.ExitStack() as cleanup:
        directory = cleanup.enter_context(processes.new_directory("locks", options.directory))
        drey = processes.drey_nodes(directory)
        etcd = processes.etcd_nodes(directory)
        for node in drey + etcd:
            cleanup.callback(node.kill)
            node.start()
        locks = {
            "drey": [str(processes.BINARIES / "drey"), "--server", processes.addresses(drey), "lock", "job", "--"],
            "etcd": ["etcdctl", "--endpoints", processes.addresses(etcd), "lock", "job", "--"],
        }
        gaps: dict[str, list[float]] = {name: [] for name in locks}
        for lock in locks.values():
            command = [*lock, "true"]
            processes.wait_until(lambda command=command: subprocess.run(command, check=True), 60, "a first lock")
        for _ in range(options.rounds):
            for name, lock in locks.items():
                gaps[name] += handovers_ms(lock, options.waiters, directory / "turns")
    print("| handover in ms | drey | etcd | ratio |\n| --- | ---: | ---: | ---: |")
    for row, percentile in [("median", 50), ("p99", 99)]:
        ours, theirs = (statistics.quantiles(gaps[name], n=100)[percentile - 1] for name in locks)
        print(f"| {row} | {ours:.1f} | {theirs:.1f} | {ours / theirs:.2f} |")


if __name__ == "__main__":
    main()

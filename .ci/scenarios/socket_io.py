"""Runs two servers of Socket.IO with its Redis adapter, each on another node."""

import subprocess
import sys

from harness import check, run_scenario
from valkey_comparison import start_cluster


def script(cleanup, directory):
    done = subprocess.run(["node", sys.argv[1], *start_cluster(cleanup, directory)[1:]], timeout=60)
    check(done.returncode == 0, "broadcasts, rooms and requests reach the other server")


if __name__ == "__main__":
    run_scenario(script, seconds_max=120)

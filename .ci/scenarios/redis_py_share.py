"""Runs all tests of redis-py for a single server on a Redis and on drey, and compares which of them pass.

Many of these tests use port 6379, and some name other hosts, so this must run in a network namespace of its own.

Usage: unshare --net sh -c 'ip link set lo up; .ci/python redis_py_share.py REDIS_SERVER DREY CLIENTS'
CLIENTS is the directory that .ci/acceptance/redis-clients creates.
"""

import collections
import pathlib
import socket
import subprocess
import sys
import tempfile
import time
from xml.etree import ElementTree

FLOOR = 0.89
PORT = 6379
MARKS = ["onlycluster", "redismod", "replica", "ssl", "cp_integration", "multidb_integration"]
# The other directories need further servers or libraries.
FILES = ["tests/test_*.py", "tests/test_asyncio/test_*.py"]


def outcomes(server: list[str], clients: pathlib.Path) -> dict[str, str]:
    """Returns an empty text for each test that passes, and the reason for each other."""
    source = next(path for path in clients.glob("redis-*") if path.is_dir())
    with tempfile.TemporaryDirectory() as directory, subprocess.Popen(
        server, cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as process:
        try:
            time.sleep(3)
            report = pathlib.Path(directory, "report.xml")
            options = ["-q", "-o", "addopts=", "-p", "no:cacheprovider", "--tb=line", "--timeout=20",
                       "--continue-on-collection-errors", f"--junitxml={report}",
                       "-m", " and ".join(f"not {mark}" for mark in MARKS)]
            files = [path.relative_to(source) for pattern in FILES for path in sorted(source.glob(pattern))
                     if not path.name.startswith("test_cluster")]
            subprocess.run([clients / "bin/python", "-B", "-m", "pytest", *options, *files], cwd=source, check=False,
                           stdout=subprocess.DEVNULL)
            cases = ElementTree.parse(report).iter("testcase")
        finally:
            process.kill()
    return {f"{case.get('classname')}::{case.get('name')}": "".join(part.get("message") or "?" for part in case)
            for case in cases}


def main() -> None:
    redis, drey, clients = (pathlib.Path(argument).absolute() for argument in sys.argv[1:])
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit(__doc__)
    on_redis = outcomes([str(redis), "--port", str(PORT), "--enable-debug-command", "yes"], clients)
    on_drey = outcomes([str(drey), "start", "--listen", f"127.0.0.1:{PORT}", "--data-dir", "data"], clients)
    passing = [name for name, reason in on_redis.items() if not reason]
    failing = {name: on_drey.get(name, "missing") for name in passing if on_drey.get(name) != ""}
    for name, reason in failing.items():
        print(f"{name}: {reason!r:.200}")
    print(dict(collections.Counter(name.split("::")[0] for name in failing)))
    share = 1 - len(failing) / len(passing)
    print(f"{len(passing) - len(failing)} of the {len(passing)} tests that pass on Redis pass on drey: {share:.1%}")
    sys.exit(share < FLOOR)


if __name__ == "__main__":
    main()

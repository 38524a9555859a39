"""Runs the tests of redis-py, a Redis client, against a node.

Tests that need commands missing in docs/redis.md are skipped, with the command as the reason. All
other tests must pass, except those in redis_py_excluded.txt, which lists a reason for each.

Usage: redis_py.py ADDRESS DIRECTORY_OF_REDIS_PY
"""

import collections
import os
import pathlib
import re
import sys

import pytest

FILES = [
    "test_commands.py",
    "test_pipeline.py",
    "test_scripting.py",
    "test_function.py",
    "test_hash.py",
    "test_lock.py",
    "test_encoding.py",
    "test_connection.py",
    "test_connection_pool.py",
    "test_asyncio/test_commands.py",
    "test_asyncio/test_pipeline.py",
    "test_asyncio/test_lock.py",
    "test_asyncio/test_scripting.py",
]
MARKS = ["onlycluster", "redismod", "replica", "ssl", "cp_integration", "multidb_integration"]
HERE = pathlib.Path(__file__).parent
DOCUMENTED = set(re.findall(r"`([A-Z]+)", (HERE / "../../docs/redis.md").read_text()))


def excluded():
    """Returns the excluded tests with their reasons."""
    lines = (HERE / "redis_py_excluded.txt").read_text().splitlines()
    return dict(line.split(None, 1) for line in lines if line and not line.startswith("#"))


class Reasons:
    """Deselects excluded tests, and skips those that need missing commands."""

    def __init__(self):
        self.excluded = excluded()
        self.unused = set(self.excluded)
        self.missing = collections.Counter()

    def pytest_collection_modifyitems(self, config, items):
        names = {item: item.nodeid.split("[")[0].removeprefix("tests/") for item in items}
        self.unused -= set(names.values())
        deselected = [item for item in items if names[item] in self.excluded]
        config.hook.pytest_deselected(items=deselected)
        items[:] = [item for item in items if names[item] not in self.excluded]

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item, call):
        report = (yield).get_result()
        if not report.failed:
            return
        error = str(call.excinfo.value)
        unknown = re.search(r"unknown (sub)?command '([^']*)'", error)
        refused = re.search(r"drey does not support ([^:]*):", error)
        if refused or (unknown and (unknown[1] or unknown[2].upper() not in DOCUMENTED)):
            name = refused[1] if refused else unknown[2].upper()
            self.missing[name] += 1
            report.outcome = "skipped"
            report.longrepr = (str(item.path), 0, f"needs {name}")

    def pytest_terminal_summary(self, terminalreporter):
        missing = ", ".join(f"{name} {count}" for name, count in self.missing.most_common())
        terminalreporter.write_line(f"tests that need other commands: {missing}")
        terminalreporter.write_line(f"tests that are excluded: {len(self.excluded)}")


def main():
    address, directory = sys.argv[1:]
    os.chdir(directory)
    sys.path.insert(0, directory)
    reasons = Reasons()
    # Uses native tracebacks, because those of pytest take a second each in such long files.
    options = ["-q", "-o", "addopts=", "-p", "no:cacheprovider", "--tb=native", "--disable-warnings"]
    url = f"redis://{address}/0"
    marks = " and ".join(f"not {mark}" for mark in MARKS)
    arguments = [*options, f"--redis-url={url}", f"--redis-mod-url={url}", "-m", marks]
    outcome = pytest.main([*arguments, *(f"tests/{file}" for file in FILES)], plugins=[reasons])
    if reasons.unused:
        sys.exit(f"redis_py_excluded.txt names tests that do not exist: {sorted(reasons.unused)}")
    sys.exit(outcome)


if __name__ == "__main__":
    main()

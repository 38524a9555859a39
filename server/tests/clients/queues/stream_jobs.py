"""A consumer group of redis-py. The producer claims and retries the failed entries. See journal.py."""

import contextlib
import os

from journal import PLAIN, ROLE, URL, perform, runs, wait_until
from redis import Redis

client = Redis.from_url(URL, decode_responses=True)


def consume(entries: list[tuple[str, dict[str, str]]]) -> None:
    for entry, fields in entries:
        with contextlib.suppress(ValueError):
            perform(fields["name"])
            assert client.xack("jobs", "workers", entry) == 1


def work() -> None:
    wait_until(lambda: client.exists("jobs"))
    while True:
        for _, entries in client.xreadgroup("workers", str(os.getpid()), {"jobs": ">"}, count=3, block=1_000):
            consume(entries)


def check() -> None:
    client.xgroup_create("jobs", "workers", mkstream=True)
    wait_until(lambda: len(client.xinfo_consumers("jobs", "workers")) == 2)
    entries = [client.xadd("jobs", {"name": name}, maxlen=1_000) for name in ["failing", "retried", *PLAIN]]
    wait_until(lambda: len(runs()) == len(entries) and client.xpending("jobs", "workers")["pending"] == 2)
    consume(client.xautoclaim("jobs", "workers", "retries", min_idle_time=0)[1])
    (pending,) = client.xpending_range("jobs", "workers", "-", "+", 10)
    assert (pending["message_id"], pending["consumer"], pending["times_delivered"]) == (entries[0], "retries", 2)
    assert client.xinfo_groups("jobs")[0]["lag"] == 0
    assert client.xtrim("jobs", maxlen=0, approximate=False) == len(entries)


{"work": work, "check": check}[ROLE]()

"""Dramatiq, with its broker and its results in the store. See journal.py."""

import signal

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend
from journal import PLAIN, ROLE, TIMEOUT_S, URL, perform, wait_until

# By default, only one call in a thousand runs the part of the script that looks for dead workers.
broker = RedisBroker(url=URL, maintenance_chance=500_000)
broker.add_middleware(Results(backend=RedisBackend(url=URL)))
dramatiq.set_broker(broker)
job = dramatiq.actor(perform, max_retries=1, min_backoff=500, store_results=True)


def work() -> None:
    broker.emit_after("process_boot")
    dramatiq.Worker(broker, worker_threads=2).start()
    signal.pause()


def check() -> None:
    job.send("failing")
    for message in [job.send_with_options(args=("delayed",), delay=2_000), *map(job.send, ["retried", *PLAIN])]:
        assert message.get_result(block=True, timeout=1_000 * TIMEOUT_S) == message.args[0].upper()
    wait_until(lambda: broker.client.zcard("dramatiq:default.XQ") == 1)
    broker.join("default", timeout=1_000 * TIMEOUT_S)


{"work": work, "check": check}[ROLE]()

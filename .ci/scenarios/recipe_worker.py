"""A program that uses the manual's recipes, for recipes.py. recipe_worker.mjs is the same in JavaScript.

    recipe_worker.py NAME NODE,... ROLE [ARGUMENT...]

The worker prints its reports as lines of JSON. Its role ends when the file NAME.stop exists.
"""

import json
import pathlib
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import drey_pb2 as drey
from lock import Lock
from mirror import mirror
from retry import Client

NAME = sys.argv[1]
CLIENT = Client(sys.argv[2].split(","))
WRITERS = 3
PAUSE_S = 0.05


def report(**fields: object) -> None:
    sys.stdout.write(json.dumps(fields) + "\n")
    sys.stdout.flush()


def must_stop() -> bool:
    return pathlib.Path(f"{NAME}.stop").exists()


def write(writer: int) -> int:
    """Increments a counter of its own, and changes the mirrored keys. Returns the number of its writes."""
    own = f"{NAME}/{writer}"
    done = 0
    while not must_stop():
        counters = [own.encode(), b"copy/first", b"copy/last"]
        ops = [drey.Op(increment=drey.IncrementOp(key=key, by=1)) for key in counters]
        ops.append(drey.Op(put=drey.PutOp(key=f"copy/kept/{own}/{done}".encode(), value=f"line\n{done}".encode())))
        ops.append(drey.Op(delete=drey.DeleteOp(key=f"copy/kept/{own}/{done - 2}".encode())))
        ops.append(drey.Op(put=drey.PutOp(key=f"copy/expiring/{own}/{done}".encode(), ttl_ms=200)))
        reply = CLIENT.txn(drey.TxnRequest(success=ops))
        stored = int(reply.results[0].entry.value)
        done += 1
        assert stored == done, f"{done} writes have counted to {stored}"
        report(writer=writer, version=reply.version)
        time.sleep(PAUSE_S)
    return done


def count() -> None:
    with ThreadPoolExecutor(WRITERS) as threads:
        report(counts=list(threads.map(write, range(WRITERS))))


def contend(key: str) -> None:
    """Takes a lock at least once, and notes each turn in the file that is named after the lock."""
    while True:
        lock = Lock(CLIENT, key.encode())
        assert lock.acquire()
        for step in ("enter", "leave"):
            with open(key, "a") as turns:
                turns.write(f"{step} {lock.token} {NAME}\n")
            time.sleep(PAUSE_S)
        assert lock.release()
        report(token=lock.token)
        if must_stop():
            return


def hold(key: str, ttl_s: str, wait_s: str) -> None:
    lock = Lock(CLIENT, key.encode(), float(ttl_s))
    acquired = lock.acquire(float(wait_s))
    report(acquired=acquired, token=lock.token)
    if not acquired:
        return
    while lock.is_held() and not must_stop():
        time.sleep(PAUSE_S)
    report(held=lock.is_held())
    while not must_stop():
        time.sleep(PAUSE_S)
    report(released=lock.release())


def follow() -> None:
    """Checks each state of a copy. Reports all its keys whenever `copy/show` has a new value."""
    known = None
    listings = 0
    highest = 0
    shown = None
    for version, copy in mirror(CLIENT, b"copy/"):
        assert version >= highest, f"version {version} follows {highest}"
        assert copy.get(b"copy/first") == copy.get(b"copy/last"), f"version {version} has a part of a write"
        highest = version
        if copy is not known:
            listings += 1
            known = copy
        report(version=version, listings=listings)
        if copy.get(b"copy/show", shown) != shown:
            shown = copy[b"copy/show"]
            report(shown=shown.decode(), keys={key.decode(): value.decode() for key, value in copy.items()})


{"count": count, "contend": contend, "hold": hold, "follow": follow}[sys.argv[3]](*sys.argv[4:])

"""Runs the code of docs/recipes.md against three nodes, and checks the guarantees that the page gives.

The holders of a lock note their turns in a file, so the check of their exclusion does not rely on the store.
"""

import contextlib
import pathlib
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from harness import check, note, run_scenario
from recipe_stage import COMMANDS, WITHIN_S, Stage, Worker
from service import Service, error_code, grpc

LEADER_KILLS = 3
# A counter has three writes in progress, whose replies may be from before a fault.
REPORTS_PER_PHASE = 4
# REST needs three pages for these keys, with `copy/first` in the first and `copy/last` in the last.
FILLER_KEYS = 2_500
KEPT_TTL_S = 15
SESSIONS_MAX = 4_096


def turns_of(stage: Stage, key: str) -> list[tuple[int, str]]:
    """Checks that the turns with a lock do not overlap. Returns the token and the holder of each."""
    steps = [line.split() for line in (stage.directory / key).read_text().splitlines()]
    turns = [(int(token), name) for step, token, name in steps if step == "enter"]
    expected = [[step, str(token), name] for token, name in turns for step in ("enter", "leave")]
    check(steps == expected, f"the lock `{key}` had one holder at a time in {len(turns)} turns")
    tokens = [token for token, _ in turns]
    check(tokens == sorted(set(tokens)), f"the fencing tokens of `{key}` rise")
    return turns


def await_places(stage: Stage, key: str, count: int) -> None:
    stage.until(f"`{key}` has {count} waiters", lambda: len(stage.keys(f"{key}\0waiter/")) == count)


def must_continue(stage: Stage, workers: dict[Worker, str], when: str) -> None:
    """Waits until each worker has made further reports with its field."""
    goals = {worker: len(worker.reports(field)) + REPORTS_PER_PHASE for worker, field in workers.items()}
    stage.until(f"all workers continue {when}",
                lambda: all(len(worker.reports(workers[worker])) >= goal for worker, goal in goals.items()))


def must_follow(stage: Stage, mirrors: list[Worker], counter: Worker, when: str) -> None:
    """Waits until the mirrors have the counter's last write. Their older changes could come from a buffer."""
    goal = max(report["version"] for report in counter.reports("writer"))
    stage.until(f"the copies follow {when}",
                lambda: all(any(one["version"] >= goal for one in worker.reports("version")) for worker in mirrors))


def compare_copies(stage: Stage, mirrors: list[Worker], when: str) -> None:
    stage.until("the short-lived keys expire", lambda: not stage.keys("copy/expiring/"))
    stage.put("copy/show", when.encode())
    for worker in mirrors:
        shown = stage.until(f"{worker.name} shows its keys",
                            lambda worker=worker: [one for one in worker.reports("shown") if one["shown"] == when])
        check(shown[0]["keys"] == stage.keys("copy/"), f"{worker.name} equals a scan {when}")


def listings_of(worker: Worker) -> int:
    return worker.reports("listings")[-1]["listings"]


def run_examples(stage: Stage) -> None:
    with stage.killed(stage.cluster.nodes[0]):
        for language, command in COMMANDS.items():
            printed = subprocess.run([*command, f"example.{language}"], cwd=stage.directory, check=True, text=True,
                                     stdout=subprocess.PIPE, timeout=WITHIN_S).stdout
            check(printed == "1\n", f"example.{language} counts one visit without its first node")


def fill(service: Service) -> None:
    drey = service.messages
    puts = [drey.Op(put=drey.PutOp(key=b"copy/g%d" % number, value=b"filler")) for number in range(FILLER_KEYS)]
    service.kv.Batch(drey.BatchRequest(ops=puts), timeout=WITHIN_S)


def work_during_faults(stage: Stage) -> list[Worker]:
    """Runs all recipes at once while nodes fail. Returns the mirrors, which still run."""
    stage.ask(fill)
    keepers = [stage.start("keeper", language, "hold", f"kept-{language}", KEPT_TTL_S, 0) for language in COMMANDS]
    check(all(keeper.awaited("acquired") for keeper in keepers), "a free lock is taken without a wait")
    kept_since = time.monotonic()
    counters = [stage.start("counter", language, "count") for language in COMMANDS]
    # The mirrors begin while the keys change, so REST's pages have different versions.
    must_continue(stage, dict.fromkeys(counters, "writer"), "at the start")
    mirrors = [stage.start("mirror", language, "follow") for language in COMMANDS]
    contenders = [stage.start("contender", language, "contend", "contest") for language in COMMANDS]
    contenders.append(stage.start_drey_lock("contender-drey", "contest"))

    def all_must_continue(when: str) -> None:
        must_continue(stage, dict.fromkeys(counters, "writer") | dict.fromkeys(contenders, "token"), when)
        must_follow(stage, mirrors, counters[0], when)

    all_must_continue("before the faults")
    listings = [listings_of(worker) for worker in mirrors]
    with stage.killed(stage.cluster.nodes[0]):
        all_must_continue("without their first node")
        check([listings_of(worker) for worker in mirrors] == listings,
              "the copies continue on another node without a new listing")
    for node in stage.cluster.nodes[1:]:
        with stage.killed(node):
            all_must_continue(f"without {node.name}")
    for _ in range(LEADER_KILLS):
        with stage.killed(stage.leader()):
            all_must_continue("without the leader")
    # A frozen node answers nothing, and passes on the old attempts when it wakes.
    for node in stage.cluster.nodes:
        with stage.frozen(node):
            all_must_continue(f"while {node.name} is frozen")
    stage.until("the kept locks are older than their TTL", lambda: time.monotonic() > kept_since + KEPT_TTL_S)
    all_must_continue("after the faults")
    stage.cluster.must_run()

    for worker in contenders + counters + keepers:
        worker.stop()
    for counter in counters:
        counts = counter.awaited("counts")
        stored = [int(value) for value in stage.keys(f"{counter.name}/").values()]
        check(stored == counts, f"each of the {sum(counts)} writes of {counter.name} was applied once")
    for keeper in keepers:
        check(keeper.awaited("held") and keeper.awaited("released"), f"{keeper.name} held its lock through all faults")
    holders = [name for _, name in turns_of(stage, "contest")]
    note(", ".join(f"{worker.name}: {holders.count(worker.name)} turns" for worker in contenders))
    compare_copies(stage, mirrors, "after the faults")
    return mirrors


def has_forgotten(service: Service, version: int) -> bool:
    try:
        next(service.kv.Watch(service.messages.WatchRequest(from_version=version), timeout=WITHIN_S))
    except grpc.RpcError as error:
        return error_code(error) == "compacted"
    return False


def miss_changes(stage: Stage, mirrors: list[Worker]) -> None:
    listings = [listings_of(worker) for worker in mirrors]
    with stage.frozen(*mirrors):
        # This ends the watches, which would otherwise fill their sockets with the next changes.
        with stage.killed(*stage.cluster.nodes):
            pass
        stage.ask(lambda service: service.delete("default", b"copy/g0"))
        missed = stage.put("copy/g1", b"missed")

        def is_forgotten() -> bool:
            stage.put("large", bytes(1 << 20))
            return all(has_forgotten(service, missed) for service in stage.services)
        stage.until("all nodes forget the changes", is_forgotten)
    compare_copies(stage, mirrors, "after `compacted`")
    check([listings_of(worker) - 1 for worker in mirrors] == listings, "the copies have listed their keys once more")

    stage.ask(lambda service: service.kv.DeleteRange(service.messages.DeleteRangeRequest(), timeout=WITHIN_S))
    compare_copies(stage, mirrors, "after the bucket was emptied")
    for worker in mirrors:
        worker.kill()


def wait_in_order(stage: Stage) -> None:
    holder = stage.start("holder", "py", "hold", "queue", 30, 0)
    holder.awaited("acquired")
    for language in COMMANDS:
        impatient = stage.start("impatient", language, "hold", "queue", 30, 0.5)
        check(not impatient.awaited("acquired") and not stage.keys("queue\0waiter/"),
              f"{impatient.name} gives up, and leaves no place")
    dead = stage.start("dead", "mjs", "contend", "queue")
    await_places(stage, "queue", 1)
    waiters: list[Worker] = []
    for number, kind in enumerate(["py", "mjs", "drey", "mjs", "py", "drey", "py"]):
        name = f"waiter{number}"
        waiter = stage.start_drey_lock(name, "queue") if kind == "drey" else stage.start(name, kind, "contend", "queue")
        waiter.ask_to_stop()
        waiters.append(waiter)
        await_places(stage, "queue", 1 + len(waiters))
    dead.kill()
    with stage.killed(stage.leader()):
        for worker in [holder, *waiters]:
            worker.stop()
    holders = [name for _, name in turns_of(stage, "queue")]
    check(holders == [waiter.name for waiter in waiters], "the waiters behind a dead one get the lock in their order")
    check(not stage.keys("queue"), "the lock leaves no keys")


def lose_locks(stage: Stage, language: str) -> None:
    key = f"lost-{language}"
    paused = stage.start("paused", language, "hold", key, 5, WITHIN_S)
    first_token = paused.awaited("token")
    with stage.frozen(paused):
        heir = stage.start("heir", language, "hold", key, 10, WITHIN_S)
        check(heir.awaited("token") > first_token, f"the lock of {paused.name} passes on, with a higher token")
    check(not paused.awaited("held"), f"{paused.name} knows that it has lost the lock")
    paused.stop()
    check(not paused.awaited("released") and key in stage.keys(key), f"{paused.name} leaves the next holder's key")
    stage.put(key, b"taken by force")
    check(not heir.awaited("held"), f"{heir.name} notices that its key was overwritten")
    heir.stop()
    check(stage.keys(key) == {key: "taken by force"}, f"{heir.name} neither renews nor deletes that key")


def lose_sessions(stage: Stage) -> None:
    """An idle client's session is evicted. A lock with a long TTL makes no write before its release."""
    holders = [stage.start("idle", language, "hold", f"idle-{language}", 3_600, 0) for language in COMMANDS]
    for holder in holders:
        holder.awaited("acquired")

    def open_session(_: int) -> int:
        return stage.ask(lambda service: service.open_session("default", WITHIN_S))
    with ThreadPoolExecutor(32) as threads:
        list(threads.map(open_session, range(SESSIONS_MAX)))
    for holder in holders:
        holder.stop()
        check(holder.awaited("released"), f"{holder.name} writes after its session was evicted")


def script(cleanup: contextlib.ExitStack, directory: pathlib.Path) -> None:
    stage = Stage(cleanup, directory)
    run_examples(stage)
    miss_changes(stage, work_during_faults(stage))
    for language in COMMANDS:
        lose_locks(stage, language)
    lose_sessions(stage)
    wait_in_order(stage)


if __name__ == "__main__":
    run_scenario(script, seconds_max=900)

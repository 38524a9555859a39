"""Waiters of `drey lock` line up and get their turns while leaders are killed. Their commands write into
one file, which shows the order and each overlap without relying on the store.
"""

import os
import subprocess
import time

from cluster import PROGRAM, Cluster
from harness import Failed, check, note, run_scenario
from service import Service, generate_stubs, until_answered

WAITERS = 100
DEAD_WAITERS = (10, 11, 60)
KILL_EVERY = 20
WITHIN_S = 120
QUEUE = b"job\0waiter/"
JOB = 'echo "begin $0 $DREY_LOCK_VERSION" >>turns; sleep 0.05; echo "end $0 $DREY_LOCK_VERSION" >>turns'


def until(what, condition):
    deadline = time.monotonic() + WITHIN_S
    while not condition():
        if time.monotonic() > deadline:
            raise Failed(f"timed out: {what}")
        time.sleep(0.02)


class Contest:
    def __init__(self, cleanup, directory):
        self.cleanup = cleanup
        self.directory = directory
        self.turns_file = directory / "turns"
        self.turns_file.touch()
        self.cluster = Cluster(directory, [directory / name for name in ("n1", "n2", "n3")])
        cleanup.callback(self.cluster.kill)
        self.cluster.start()
        generate_stubs(directory)
        self.kills = 0

    def ask(self, question):
        """Asks through a new connection, which is not waiting to reconnect to a restarted node."""
        return until_answered(lambda: question(Service(self.cluster.nodes[0].address)), WITHIN_S, "a call")

    def waiters(self):
        def count(service):
            request = service.messages.ScanRequest(range=service.messages.KeyRange(prefix=QUEUE))
            return sum(len(chunk.entries) for chunk in service.kv.Scan(request, timeout=5))
        return self.ask(count)

    def start(self, name, script=JOB, program=PROGRAM):
        servers = ",".join(node.address for node in self.cluster.nodes)
        command = [program, "--server", servers, "--timeout", "60s", "lock", "job", "--", "sh", "-c", script, name]
        with (self.directory / "waiters.log").open("ab") as log:
            process = subprocess.Popen(command, cwd=self.directory, stdin=subprocess.PIPE, stderr=log)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process

    def kill_leader(self):
        until("the bucket has a leader", lambda: self.ask(lambda service: service.leader("default")))
        name = self.ask(lambda service: service.leader("default"))
        node = next(node for node in self.cluster.nodes if node.name == name)
        node.kill()
        node.wait()
        node.start(self.cluster.members)
        self.kills += 1
        ready = ["curl", "--silent", "--fail", "--output", os.devnull, f"http://{node.address}/readyz"]
        until("the killed node is ready again", lambda: subprocess.run(ready, check=False).returncode == 0)

    def lines(self):
        return [line.split() for line in self.turns_file.read_text().splitlines()]


def script(cleanup, directory):
    contest = Contest(cleanup, directory)
    first = contest.start("first", "touch held; cat")
    until("the first holder has the lock", (directory / "held").exists)
    waiters = []
    for number in range(WAITERS):
        waiters.append(contest.start(str(number)))
        until(f"waiter {number} has a place", lambda: contest.waiters() == len(waiters))
        if number % (2 * KILL_EVERY) == KILL_EVERY:
            contest.kill_leader()
    for number in DEAD_WAITERS:
        waiters[number].kill()
    earlier_program = os.environ.get("DREY_EARLIER")
    earlier = [contest.start("earlier", program=earlier_program) for _ in range(10 if earlier_program else 0)]

    first.stdin.close()
    for turns in range(1, WAITERS - KILL_EVERY, KILL_EVERY // 2):
        until(f"{turns} turns have begun", lambda turns=turns: len(contest.lines()) >= 2 * turns - 1)
        if len(contest.lines()) < 2 * (WAITERS - len(DEAD_WAITERS)):
            contest.kill_leader()
    living = [number for number in range(WAITERS) if number not in DEAD_WAITERS]
    statuses = [process.wait(WITHIN_S) for process in [first, *(waiters[number] for number in living), *earlier]]

    lines = contest.lines()
    begins = lines[::2]
    tokens = [int(token) for _, _, token in begins]
    note(f"{len(begins)} turns, {len(earlier)} of an earlier release, and {contest.kills} killed leaders")
    check(not any(statuses), "each command has run to its end")
    check(lines[1::2] == [["end", *begin[1:]] for begin in begins], "the lock never had two holders")
    check([int(name) for _, name, _ in begins if name != "earlier"] == living, "the waiters kept their order")
    check(tokens == sorted(set(tokens)), "the fencing token rose with each holder")
    check(contest.waiters() == 0, "the queue is empty")
    contest.cluster.must_run()


if __name__ == "__main__":
    run_scenario(script, seconds_max=600)

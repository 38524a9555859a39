"""Kills a forced promotion after each of its steps, and repeats it with each subset of the members. Needs strace.

A step writes or removes a file that says what a member is. strace delays each one, so that the kill follows at once.
It hits the command, the member that took the step, or all. Then all members stop, and each subset of them starts on a
copy of those files, and gets the command again. When the others have returned, all acknowledged writes must be in one
cluster.
"""

import concurrent.futures
import contextlib
import itertools
import json
import os
import shutil
import subprocess
import threading
import time
import urllib.request

from cluster import PROGRAM, free_ports
from harness import Failed, check, note, run_scenario

STANDBYS = ["w1", "w2", "w3"]
VICTIMS = ["command", "member", "all"]
STEP_FILES = {"promotion-vote.json", "recovery.json", "identity.json", "fenced.json", "joining.json", "repair.json"}
STEP_DELAY_US = 60_000
STEPS_MAX = 60
START_S = 3
FENCED = 5
PROMOTE = ["promote", "west", "--force", "--yes"]


def until(what, condition, seconds=90):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise Failed(f"timed out: {what}")
        time.sleep(0.1)
    return result


def copy_tree(source, target):
    shutil.rmtree(target, ignore_errors=True)
    subprocess.run(["cp", "-a", "--sparse=always", source, target], check=True)


class Regions:
    """The node e1 in the primary region, and three standby members."""

    def __init__(self, directory, victim, ports):
        self.directory = directory
        self.victim = victim
        self.data = directory / f"{victim}-data"
        self.addresses = {name: f"127.0.0.1:{port}" for name, port in zip(["e1", *STANDBYS], ports, strict=True)}
        self.processes = {}
        self.keys = itertools.count()
        self.acknowledged = []

    def start(self, names):
        for name in names:
            place = (
                ["--region", "east", "--groups", "1"]
                if name == "e1"
                else ["--region", "west", "--join", self.addresses["e1"]]
            )
            command = [PROGRAM, "start", "--name", name, "--listen", self.addresses[name], "--shards", "1", *place]
            with (self.directory / f"{self.victim}-{name}.log").open("a") as log:
                self.processes[name] = subprocess.Popen(
                    [*command, "--data-dir", self.data / name], stdout=log, stderr=log
                )

    def kill(self, names=None):
        ended = [self.processes.pop(name) for name in list(self.processes if names is None else names)]
        for process in ended:
            process.kill()
        for process in ended:
            process.wait()

    def command(self, name, arguments):
        line = [PROGRAM, "--server", self.addresses[name], *arguments]
        return subprocess.Popen(
            line, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )

    def run(self, name, arguments):
        process = self.command(name, arguments)
        return process.communicate()[0], process.returncode

    def http(self, name, path, body=None):
        request = urllib.request.Request(f"http://{self.addresses[name]}{path}", body, method="PUT" if body else "GET")
        try:
            with urllib.request.urlopen(request, timeout=3) as reply:
                return reply.read().decode() or "done"
        except OSError:
            return None

    def write(self, name):
        key = f"key-{next(self.keys)}"
        if self.http(name, f"/v1/buckets/default/keys/{key}", b"v"):
            self.acknowledged.append(key)
        return key in self.acknowledged

    def prepare(self):
        """Returns a copy of the files that the members have when the primary region is lost."""
        self.data.mkdir()
        self.start(["e1"])
        until("the primary region", lambda: self.run("e1", ["promote", "east"])[1] == 0)
        for name in STANDBYS:
            self.start([name])
            until(
                f"{name} is a standby",
                lambda name=name: "drey_standby_lag_seconds{" in (self.http(name, "/metrics") or ""),
            )
        until("a write", lambda: self.write("e1"))
        for name in STANDBYS:
            until("its copy", lambda name=name: self.http(name, "/v1/buckets/default/keys/" + self.acknowledged[0]))
            self.processes[name].terminate()
            self.processes[name].wait()
        return self.save("lost")

    def save(self, name):
        self.kill()
        saved = self.directory / f"{self.victim}-{name}"
        copy_tree(self.data, saved)
        return saved

    def restore(self, saved, names):
        self.kill()
        copy_tree(saved, self.data)
        del self.acknowledged[1:]
        self.start(names)

    def files(self):
        found = {}
        for name in STANDBYS:
            for entry in os.scandir(self.data / name):
                if entry.name in STEP_FILES:
                    found[name, entry.name] = entry.inode()
        return found

    def interrupt(self, lost, step):
        """Kills the victim after so many steps. Returns False if the promotion has fewer."""
        self.restore(lost, STANDBYS)
        until("the offer", lambda: "--yes" in self.run("w1", PROMOTE[:-1])[0])
        delay = ["-e", "trace=/^rename", "-e", f"inject=/^rename:delay_exit={STEP_DELAY_US}"]
        pids = [f"--attach={process.pid}" for process in self.processes.values()]
        tracer = subprocess.Popen(["strace", "-f", "-o", "/dev/null", *delay, *pids], stderr=subprocess.PIPE, text=True)
        try:
            for _ in pids:
                tracer.stderr.readline()
            threading.Thread(target=tracer.stderr.read, daemon=True).start()
            with self.command("w1", PROMOTE) as command:
                member = self.await_step(step, command)
                if self.victim != "command" and member:
                    self.kill([member] if self.victim == "member" else None)
                if self.victim == "member":
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        command.wait(START_S)
                command.kill()
        finally:
            tracer.kill()
            tracer.wait()
        # The survivors may go on without the victim.
        time.sleep(0 if self.victim == "all" else 1)
        return member is not None

    def await_step(self, step, command):
        before = self.files()
        while command.poll() is None:
            now = self.files()
            for name, file in sorted(before | now):
                step -= before.get((name, file)) != now.get((name, file))
                if step == 0:
                    return name
            before = now
            time.sleep(0.004)
        return None

    def describe(self):
        """Returns what distinguishes the state of the members' files from other ones."""

        def of_member(name):
            def load(file):
                path = self.data / name / file
                # A checksum follows the object.
                return json.JSONDecoder().raw_decode(path.read_text())[0] if path.exists() else {}

            vote = load("promotion-vote.json")
            role = {None: "-", name: "itself"}
            files = sorted(STEP_FILES & {path.name for path in (self.data / name).iterdir()})
            facts = [role.get(vote.get(field), "other") for field in ("promised_to", "voted_for")]
            return (*facts, load("identity.json").get("epoch", 0) > 0, *files)

        return tuple(sorted(map(of_member, STANDBYS)))

    def insist(self, name):
        """Repeats the command while the members may still be starting. Returns whether it has succeeded."""
        deadline = time.monotonic() + START_S
        while (code := self.run(name, PROMOTE)[1]) != 0 and time.monotonic() < deadline:
            time.sleep(0.2)
        return code == 0

    def repeat(self, interrupted, subset):
        """Returns whether the subset has accepted the command."""
        self.restore(interrupted, subset)
        is_accepted = self.insist(subset[0])
        for name in subset:
            self.write(name)
        self.start(name for name in STANDBYS if name not in subset)

        def all_serve():
            serving = [self.write(name) for name in STANDBYS]
            if not any(serving):
                self.run("w1", PROMOTE)
            return all(serving)

        until(f"all members serve after the command at {subset}", all_serve)
        self.start(["e1"])
        while self.processes["e1"].poll() is None:
            if self.write("e1"):
                raise Failed("the former region has acknowledged a write")
            time.sleep(0.02)
        if self.processes["e1"].returncode != FENCED:
            raise Failed("the former region has ended, but not as fenced")
        for name in STANDBYS:
            listed = json.loads(until("a listing", lambda name=name: self.http(name, "/v1/buckets/default/keys")))
            if missing := set(self.acknowledged) - {entry["key"] for entry in listed["entries"]}:
                raise Failed(f"after the command at {subset}, {name} lacks the acknowledged writes {sorted(missing)}")
        return is_accepted


def interrupt_each_step(regions, seen):
    subsets = [subset for size in (1, 2, 3) for subset in itertools.combinations(STANDBYS, size)]
    lost = regions.prepare()
    for step in range(1, STEPS_MAX):
        if not regions.interrupt(lost, step):
            return step - 1
        interrupted = regions.save("interrupted")
        if seen.setdefault(regions.describe(), (regions.victim, step)) == (regions.victim, step):
            accepted = ["+".join(subset) for subset in subsets if regions.repeat(interrupted, subset)]
            check(True, f"one cluster after a kill of {regions.victim} at step {step}; promoted again by: {accepted}")
    raise Failed(f"the promotion has more than {STEPS_MAX} steps")


def scenario(cleanup, directory):
    ports = free_ports(4 * len(VICTIMS))
    everyone = [Regions(directory, victim, ports[at :: len(VICTIMS)]) for at, victim in enumerate(VICTIMS)]
    seen = {}
    pool = concurrent.futures.ThreadPoolExecutor(len(everyone))
    for regions in everyone:
        cleanup.callback(regions.kill)
    for regions, steps in zip(everyone, pool.map(lambda it: interrupt_each_step(it, seen), everyone), strict=True):
        check(steps > 2 * len(STANDBYS), f"{regions.victim} was killed after each of {steps} steps")
    note(f"{len(seen)} different states")


if __name__ == "__main__":
    run_scenario(scenario, seconds_max=3_600)

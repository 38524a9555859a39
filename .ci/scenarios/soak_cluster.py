"""The cluster of the soak test: five machines, three founders, TLS, tokens, and the command line."""

import functools
import os
import subprocess
import tempfile
import threading
import time

from cluster import PROGRAM, free_ports
from credentials import Credentials
from harness import Failed
from soak_machine import Configuration, Machine

MACHINES = 5
FOUNDERS = 3
# Group 0 has the members and the tokens, and the other groups have the buckets.
GROUPS = range(17)


class SoakCluster:
    def __init__(self, cleanup, directory, timeline, options):
        self.directory = directory
        self.timeline = timeline
        # With addresses of its own, a stopped node cannot lose its port to an outgoing connection.
        hosts = [f"127.86.{os.getpid() % 256}.{number + 1}" for number in range(MACHINES)]
        port = free_ports(1)[0]
        # A log of text leaves out the changes of members in a node's first seconds.
        node_options = [*self.create_credentials(hosts), "--engine", options.engine, "--log-format", "json",
                        "--snapshot-rate", options.snapshot_rate, "--log-lines-per-minute", "10000"]
        self.admin = Credentials(directory / "ca.crt", (directory / "admin.token").read_text().strip())
        # The hostile tenant stores about 1 GiB.
        disk_bytes = (4 * (options.mib + 1024) + 2048) << 20
        self.machines = [Machine(f"n{number}", f"{host}:{port}", directory, disk_bytes, node_options, self.admin)
                         for number, host in enumerate(hosts, 1)]
        for machine in self.machines:
            for undo in (machine.disk.unmount, machine.wait, machine.kill, machine.disk.release):
                cleanup.callback(undo)
            machine.disk.mount()
        self.lock = threading.Lock()
        self.committed = dict.fromkeys(GROUPS, 0)
        self.terms = dict.fromkeys(GROUPS, 0)
        self.leaders = {}
        self.known_configurations = {}

    def create_credentials(self, hosts):
        """Writes the certificates, the secret and the first token. Returns the options that name them."""
        run = functools.partial(subprocess.run, cwd=self.directory, check=True, capture_output=True)
        run([PROGRAM, "cert", "ca"])
        run([PROGRAM, "cert", "node", "node", *hosts])
        for name in ("cluster.secret", "admin.token"):
            (self.directory / name).touch(0o600)
            (self.directory / name).write_bytes(run([PROGRAM, "secret"]).stdout)
        files = {"tls-cert": "node.crt", "tls-key": "node.key", "cluster-secret-file": "cluster.secret",
                 "admin-token-file": "admin.token"}
        return [f"--{option}={self.directory / name}" for option, name in files.items()]

    def found(self, program):
        founders = self.machines[:FOUNDERS]
        for machine in founders:
            machine.program = program
            machine.start(",".join(f"{founder.name}={founder.address}" for founder in founders))
            machine.is_member = True
            machine.must_run = True
        for machine in self.machines:
            self.timeline.repeat(machine.name, functools.partial(self.observe, machine), 0.5)
            self.timeline.repeat(machine.name, machine.trim, 20)
        self.timeline.until("the founders are ready", lambda: all(one.id and one.says_ready() for one in founders))
        self.known_configurations = dict.fromkeys(GROUPS, Configuration(frozenset(one.id for one in founders)))
        self.insist("cluster", "--check")

    def observe(self, machine):
        """Learns a node's id and the groups that it leads. Fails if the node has ended by itself."""
        process = machine.process
        if process and process.poll() is not None and machine.must_run and process is machine.process:
            raise Failed(f"{machine.name} ended by itself with {process.returncode}")
        if not machine.runs() or not (status := machine.status()):
            return
        machine.id = status.node
        with self.lock:
            for group in status.groups:
                self.committed[group.id] = max(self.committed[group.id], group.committed)
                if group.leader == status.node and group.term >= self.terms[group.id]:
                    self.terms[group.id] = group.term
                    self.leaders[group.id] = machine

    def configurations(self):
        """Returns the configuration of each group, as its last known leader has logged it."""
        with self.lock:
            for machine in self.machines:
                for group, configuration in machine.configurations().items():
                    if self.leaders.get(group) is machine:
                        self.known_configurations[group] = configuration
            return dict(self.known_configurations)

    def members(self):
        """Returns the machines whose members stay, including those that still join."""
        return [machine for machine in self.machines if machine.is_member and not machine.is_leaving]

    def serving(self):
        """Returns the machines that are most likely to answer."""
        running = [machine for machine in self.members() if machine.runs() and not machine.is_frozen()]
        return [machine for machine in running if machine.is_present()] or running or self.members()

    def has_earlier_member(self):
        return any(machine.is_member and machine.is_earlier() for machine in self.machines)

    def has_applied(self, machine, indexes):
        status = machine.status()
        applied = {group.id: group.applied for group in status.groups} if status else {}
        return all(applied.get(group, -1) >= index for group, index in indexes.items())

    def drey(self, *words, through=None, within=()):
        """Runs a command as the administrator. By default, it gets the addresses of all members."""
        servers = ",".join(machine.address for machine in through or self.members())
        command = [*within, PROGRAM, "--server", servers, "--tls-ca", "ca.crt", "--token-file", "admin.token", *words]
        begun = time.monotonic() - self.timeline.begun
        with tempfile.TemporaryFile("w+") as stdout, tempfile.TemporaryFile("w+") as stderr:
            process = subprocess.Popen(command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=stdout,
                                       stderr=stderr)
            try:
                self.timeline.until(f"`drey {' '.join(words)}` ends", lambda: process.poll() is not None, 0.05)
            finally:
                process.kill()
                stdout.seek(0)
                stderr.seek(0)
                done = subprocess.CompletedProcess(command, process.wait(), stdout.read(), stderr.read())
                with (self.directory / "commands.log").open("a") as log:
                    log.write(f"{begun:.1f} s: drey {' '.join(words)} on {servers}: {done.returncode}\n{done.stderr}")
        if done.returncode not in (0, 1, 3, 4, 5):
            raise Failed(f"`drey {' '.join(words)}` ended with {done.returncode}: {done.stderr}")
        return done

    def insist(self, *words, chance=None):
        """Repeats a command until it succeeds, and returns its output. `chance` shuffles the addresses."""
        reasons = set()

        def attempt():
            members = self.members()
            done = self.drey(*words, through=chance.sample(members, len(members)) if chance else members)
            reason = done.stderr.partition("why: ")[2].partition("\n")[0]
            if done.returncode and reason and reason not in reasons:
                reasons.add(reason)
                self.timeline.record(f"`drey {' '.join(words)}` exits with {done.returncode}: {reason}")
            return done if done.returncode == 0 else None

        return self.timeline.until(f"`drey {' '.join(words)}` succeeds", attempt, 1).stdout

    def create_token(self, name, grant):
        """Returns the credentials of a new token."""
        def attempt():
            done = self.drey("token", "create", name, "--grant", grant)
            if done.returncode:
                # The token may exist although its reply was lost.
                self.drey("token", "revoke", name)
                return None
            return Credentials(self.admin.ca_file, done.stdout.strip())

        return self.timeline.until(f"the token {name} is created", attempt, 1)

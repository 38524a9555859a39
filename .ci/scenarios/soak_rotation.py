"""A step of the soak test: the password and the grants of an application change while it runs."""

import contextlib
import itertools
import threading

from resp import Connection

DENIALS = (b"NOAUTH", b"NOPERM", b"WRONGPASS")
GRANTS = ["default/rotating/*:write", "default/rot*:write"]
ROTATIONS = 3


class Application:
    """Uses an open connection and new ones on each machine. It takes a new password once that node knows it."""

    def __init__(self, cluster, name):
        self.cluster, self.name = cluster, name
        self.password = None
        self.sessions = {}
        self.denials = []
        self.served = 0
        self.stopped = threading.Event()

    def log_in(self, machine, password):
        connection = Connection(machine.address, 2, self.cluster.admin.tls)
        return connection, connection.call("AUTH", self.name, password)

    def use(self, machine):
        password, connection = self.sessions.get(machine, (None, None))
        if connection:
            replies = [connection.call("SET", "rotating/key", 1), self.log_in(machine, password)[1]]
            self.denials += [f"{machine.name}: {text}" for _, text in replies if text.startswith(DENIALS)]
            self.served += replies[0][0] == "+"
        if password != (newest := self.password):
            connection, (kind, _) = self.log_in(machine, newest)
            if kind == "+":
                self.sessions[machine] = newest, connection

    def run(self):
        while not self.stopped.is_set():
            self.cluster.timeline.sleep(0.05)
            for machine in self.cluster.machines:
                with contextlib.suppress(OSError):
                    self.use(machine)
                    continue
                self.sessions.pop(machine, None)

    def uses_only_newest(self):
        return self.served and {password for password, _ in list(self.sessions.values())} == {self.password}


class Rotations:
    def __init__(self, cluster):
        self.cluster, self.timeline = cluster, cluster.timeline
        self.names = (f"rotating-{number}" for number in itertools.count())

    def change(self, *words):
        # Exit code 1 says that a grant is gone already, as after an attempt whose reply was lost.
        self.timeline.until(f"token {words[0]}", lambda: self.cluster.drey("token", *words).returncode in (0, 1), 1)

    def rotate(self, _):
        if any(machine.is_earlier() for machine in self.cluster.members()):
            return
        yield
        name = next(self.names)
        self.cluster.create_token(name, GRANTS[0])
        application = Application(self.cluster, name)
        thread = self.timeline.spawn(name, application.run)
        for turn in range(ROTATIONS):
            (self.cluster.directory / name).write_text(f"password {turn}")
            self.change("rotate", name, "--password-file", name)
            application.password = f"password {turn}"
            self.timeline.until("the application has the new password", application.uses_only_newest)
            self.change("rotate", name, "--finish")
            self.change("update", name, "--remove-grant", GRANTS[turn % 2], "--grant", GRANTS[1 - turn % 2])
            self.timeline.sleep(2)
        application.stopped.set()
        thread.join()
        self.timeline.judge("permitted", f"{name} keeps its rights in {application.served} calls", application.denials)

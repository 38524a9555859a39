"""Starts the applications of server/tests/clients/queues, whose journal.py describes their roles."""

import itertools
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from harness import note

SOURCES = Path("server/tests/clients/queues").resolve()
COMMANDS = {
    **{name: [sys.executable, "-B", SOURCES / f"{name}_jobs.py"]
       for name in ("celery", "rq", "dramatiq", "stream", "channels")},
    "sidekiq": ["ruby", SOURCES / "sidekiq_jobs.rb"],
    "bullmq": ["node", Path("target/bullmq/bullmq_jobs.mjs").resolve()],
}
# With any store, this ends a worker of Celery 5.7 whose job outlasts its connection, if it acknowledges late.
CELERY_BUG = b"AttributeError: 'NoneType' object has no attribute 'hostname'"
WORKER_NUMBERS = itertools.count(1)


class Application:
    """The processes of an application, with their logs and their record of runs in one directory."""

    def __init__(self, cleanup: ExitStack, directory: Path, name: str) -> None:
        self.cleanup, self.directory, self.name = cleanup, directory, name
        (directory / "runs").touch()

    def start(self, role: str, address: str, log_path: Path | None = None) -> subprocess.Popen[bytes]:
        stem = self.directory / f"{self.name}-{role}-{address}"
        with open(log_path or f"{stem}.log", "ab") as log, open(f"{stem}.acknowledged", "ab") as acknowledged:
            process = subprocess.Popen([*COMMANDS[self.name], role, address], cwd=self.directory, bufsize=0,
                                       stdin=subprocess.PIPE, stdout=acknowledged if role == "produce" else log,
                                       stderr=log, start_new_session=True)
        self.cleanup.callback(kill_with_children, process)
        return process

    def runs(self) -> list[str]:
        return (self.directory / "runs").read_text().split()

    def acknowledged(self, address: str = "*") -> list[str]:
        return [name for file in self.directory.glob(f"*-{address}.acknowledged") for name in file.read_text().split()]


class Worker:
    """A worker that starts again as under a supervisor, but only after Celery's own bug."""

    def __init__(self, application: Application, address: str) -> None:
        self.application, self.address = application, address
        self.start()

    def start(self) -> None:
        # With a shared log, another worker's error would count for this one.
        self.log = self.application.directory / f"{self.application.name}-work-{next(WORKER_NUMBERS)}.log"
        self.process = self.application.start("work", self.address, self.log)

    def supervise(self) -> None:
        if self.process.poll() is not None and CELERY_BUG in self.log.read_bytes():
            note("a worker of Celery has ended by its own bug, and starts again")
            self.start()


def kill_with_children(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()

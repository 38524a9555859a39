"""Starts the applications of server/tests/clients/queues, whose journal.py describes their roles."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

SOURCES = Path("server/tests/clients/queues").resolve()
COMMANDS = {
    **{name: [sys.executable, "-B", SOURCES / f"{name}_jobs.py"]
       for name in ("celery", "rq", "dramatiq", "stream", "channels")},
    "sidekiq": ["ruby", SOURCES / "sidekiq_jobs.rb"],
    "bullmq": ["node", Path("target/bullmq/bullmq_jobs.mjs").resolve()],
}


class Application:
    """The processes of an application, with their logs and their record of runs in one directory."""

    def __init__(self, cleanup: ExitStack, directory: Path, name: str) -> None:
        self.cleanup, self.directory, self.name = cleanup, directory, name
        (directory / "runs").touch()

    def start(self, role: str, address: str) -> subprocess.Popen[bytes]:
        stem = self.directory / f"{self.name}-{role}-{address}"
        with open(f"{stem}.log", "ab") as log, open(f"{stem}.acknowledged", "ab") as acknowledged:
            process = subprocess.Popen([*COMMANDS[self.name], role, address], cwd=self.directory, bufsize=0,
                                       stdin=subprocess.PIPE, stdout=acknowledged if role == "produce" else log,
                                       stderr=log, start_new_session=True)
        self.cleanup.callback(kill_with_children, process)
        return process

    def runs(self) -> list[str]:
        return (self.directory / "runs").read_text().split()

    def acknowledged(self, address: str = "*") -> list[str]:
        return [name for file in self.directory.glob(f"*-{address}.acknowledged") for name in file.read_text().split()]


def kill_with_children(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()

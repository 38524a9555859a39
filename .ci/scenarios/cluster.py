"""Clusters of nodes, each a process with default settings."""

import os
import pathlib
import socket
import subprocess

from harness import Failed

PROGRAM = os.path.abspath(os.environ.get("DREY", "target/release/drey"))
# Two shards, so that writes cross from one to the other. A fixed number avoids large logs on small
# disks.
SHARDS = 2


class Node:
    """A node: its address, its data directory, and its process while it runs."""

    def __init__(self, name, address, data_dir, log, options=(), within=()):
        self.name = name
        self.address = address
        self.data_dir = data_dir
        self.log = log
        self.options = list(options)
        self.program = PROGRAM
        self.shards = SHARDS
        # A command that runs the node's command, for instance in a network namespace.
        self.within = list(within)
        self.process = None

    def start(self, members, *more):
        """Starts the node as one of these initial members. Without them, it restarts, or joins by
        further options.
        """
        founding = ["--initial-members", members] if members else []
        command = [*self.within, self.program, "start", "--name", self.name, "--listen", self.address,
                   "--data-dir", str(self.data_dir),
                   *founding, "--shards", str(self.shards), *self.options, *more]
        with self.log.open("ab") as log:
            # A separate session: signals of the terminal reach only the script, which then ends the
            # node.
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            start_new_session=True)

    def kill(self):
        """Sends SIGKILL. The process may remain until a disk that it waits for responds."""
        if self.process is not None:
            self.process.kill()

    def wait(self):
        if self.process is not None:
            self.process.wait(timeout=20)


class Cluster:
    """The nodes n1, n2 and so on, with these data directories, on loopback or in a network."""

    def __init__(self, directory, data_dirs, options=(), network=None):
        names = [f"n{number}" for number in range(1, len(data_dirs) + 1)]
        addresses = ([network.address(name) for name in names] if network else
                     [f"127.0.0.1:{port}" for port in free_ports(len(data_dirs))])
        self.members = ",".join(f"{name}={address}" for name, address in zip(names, addresses))
        self.nodes = [Node(name, address, data_dir, directory / f"{name}.log", options,
                           network.command(name) if network else ())
                      for name, address, data_dir in zip(names, addresses, data_dirs)]

    def start(self):
        for node in self.nodes:
            node.start(self.members)

    def kill(self):
        """Kills all nodes, and waits for them."""
        for node in self.nodes:
            node.kill()
        for node in self.nodes:
            node.wait()

    def cpu_s(self) -> float:
        """Returns the total CPU time of all nodes."""
        stats = [pathlib.Path(f"/proc/{node.process.pid}/stat").read_text() for node in self.nodes]
        return sum(int(ticks) for stat in stats for ticks in stat.rsplit(")", 1)[1].split()[11:13]) / 100

    def must_run(self):
        """Fails if a node has ended by itself."""
        ended = [f"{node.name} ended with {node.process.returncode}" for node in self.nodes
                 if node.process.poll() is not None]
        if ended:
            raise Failed(", ".join(ended))


def free_ports(count):
    """Returns unused ports. All stay open until the last one is found, so that they differ."""
    listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [listener.getsockname()[1] for listener in listeners]
    for listener in listeners:
        listener.close()
    return ports

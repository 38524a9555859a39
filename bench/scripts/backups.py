#!/usr/bin/env python3
"""Compares backups of drey and etcd: duration, size, and the latency of concurrent writes.

usage: bench/scripts/backups.py [--systems drey,etcd] [--keys 1000000] [--rate 2000]
       [--directory DIR]
(after cargo build --release --workspace; etcd and etcdctl from Debian's etcd-server and etcd-client)

Runs three nodes of each system on one machine, one system at a time, with values of 256 B. Puts
arrive at a constant rate, first without a backup and then during one. The backup is then restored
into one new node. The benchmark needs both cores; run nothing else.
"""

import argparse
import json
import os
import pathlib
import subprocess
import threading
import time

import processes
from processes import MIB

LOAD_S = 15


class Drey:
    name = "drey"
    nodes = staticmethod(processes.drey_nodes)
    reads = staticmethod(processes.drey_reads)

    @staticmethod
    def save(node, file):
        processes.drey(node, "backup", "save", file)

    @staticmethod
    def restore(directory, file):
        """Restores into a running node, which serves reads as soon as the command ends."""
        node, = processes.drey_nodes(directory, 1)
        node.start()
        processes.wait_until(lambda: processes.drey_reads(node), 60, "a new node of drey serves")
        began = time.monotonic()
        processes.drey(node, "backup", "restore", file, "--replace")
        taken_s = time.monotonic() - began
        node.kill()
        return taken_s


class Etcd:
    name = "etcd"
    nodes = staticmethod(processes.etcd_nodes)

    @staticmethod
    def ctl(*words):
        environment = {**os.environ, "ETCDCTL_API": "3"}
        return subprocess.run(["etcdctl", *words], capture_output=True, text=True, env=environment)

    @classmethod
    def reads(cls, node):
        return cls.ctl("--endpoints", node.address, "get", "no such key").returncode == 0

    @classmethod
    def save(cls, node, file):
        cls.ctl("--endpoints", node.address, "--command-timeout", "60s", "snapshot", "save", file).check_returncode()

    @classmethod
    def restore(cls, directory, file):
        """Restores into a new data directory, and starts a node on it."""
        node, = processes.etcd_nodes(directory, 1)
        node.directory.rmdir()
        peer = next(str(word) for word in node.command if str(word).startswith(f"{node.name}=http://"))
        began = time.monotonic()
        cls.ctl("snapshot", "restore", file, "--data-dir", node.directory, "--name", node.name,
                "--initial-cluster", peer, "--initial-advertise-peer-urls", peer.partition("=")[2]).check_returncode()
        node.start()
        processes.wait_until(lambda: cls.reads(node), 60, "a restored node of etcd serves")
        taken_s = time.monotonic() - began
        node.kill()
        return taken_s


def measure(system, directory, options):
    nodes = system.nodes(directory)
    load = ["--key-count", str(options.keys), "--value-size", "256"]
    try:
        for node in nodes:
            node.start()
        processes.wait_until(lambda: all(system.reads(node) for node in nodes), 60, f"three nodes of {system.name} serve")
        time.sleep(3)
        processes.load(nodes, *load, "--clients", "64", "--preload", "--operations", "1", target=system.name)
        time.sleep(10)
        steady = [*load, "--clients", "16", "--rate", str(options.rate), "--duration", f"{LOAD_S}s"]
        before = processes.load(nodes, *steady, target=system.name)
        memory = max(node.resident_bytes() for node in nodes)
        during = {}
        loading = threading.Thread(target=lambda: during.update(processes.load(nodes, *steady, target=system.name)))
        loading.start()
        time.sleep(1)
        file = directory / "backup"
        began = time.monotonic()
        system.save(nodes[1], file)
        saved_s = time.monotonic() - began
        added = max(node.resident_bytes() for node in nodes) - memory
        loading.join()
    finally:
        for node in nodes:
            node.kill()
    restored = directory / "restored"
    restored.mkdir()
    restored_s = system.restore(restored, file)
    milliseconds = lambda run, name: f"{run[name] / 1000:.1f} ms"
    return {
        "time to save": f"{saved_s:.1f} s",
        "size": f"{file.stat().st_size / MIB:.0f} MiB",
        "put p50 without and with a backup": f"{milliseconds(before, 'p50_us')}, {milliseconds(during, 'p50_us')}",
        "put p99 without and with a backup": f"{milliseconds(before, 'p99_us')}, {milliseconds(during, 'p99_us')}",
        "additional memory of a node after the backup": f"{added / MIB:.0f} MiB",
        "time to restore into one node": f"{restored_s:.1f} s",
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--systems", default="drey,etcd")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=2_000)
    parser.add_argument("--directory", type=pathlib.Path)
    options = parser.parse_args()
    found = {}
    for system in (Drey, Etcd):
        if system.name in options.systems.split(","):
            with processes.new_directory(system.name, options.directory) as directory:
                found[system.name] = measure(system, directory, options)
                print(json.dumps({system.name: found[system.name]}), flush=True)
    print("| | " + " | ".join(found) + " |\n| --- |" + " ---: |" * len(found))
    for row in next(iter(found.values())):
        print(f"| {row} | " + " | ".join(system[row] for system in found.values()) + " |")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures Consul's API on three nodes of drey, beside three Consul servers with their data on disk.

usage: .ci/with-consul bench/scripts/consul_api.py [--rounds 5] [--seconds 5] [SECTION ...]
(after cargo build --release --workspace; wrk must be on the PATH)

sections:
  rates     puts and consistent gets of 64 clients, at the leader
  blocking  drey's puts alone, and beside 5,000 idle blocking queries on other keys

speed.py describes the method and the options.
"""

import base64
import contextlib
import http.client
import json
import os
import pathlib
import re
import resource
import select
import socket
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial

import processes
import speed
from processes import Node
from speed import run, table

KEYS = 10_000
VALUE_BYTES = 256
QUERIES = 5_000
# Both stores skip a put of the present value, so each has another one.
REQUESTS = {
    "puts": f'wrk.format("PUT", path, nil, string.rep("x", {VALUE_BYTES - 10}) .. math.random(1e9, 2e9))',
    "consistent gets": 'wrk.format("GET", path .. "?consistent")',
}


def send(address: str, method: str, path: str, body: str = "") -> tuple[str, str]:
    """Returns the body of the reply, and its index."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=30)) as connection:
        connection.request(method, f"/v1/{path}", body)
        response = connection.getresponse()
        if response.status not in (200, 404):
            raise OSError(response.read().decode())
        return response.read().decode(), response.headers.get("X-Consul-Index", "")


def leader_of(nodes: list[Node]) -> str:
    """Returns the HTTP address of the leader. Each Consul has a host of its own, with the usual ports."""
    return str(json.loads(send(nodes[0].address, "GET", "status/leader")[0])).replace(":8300", ":8500")


def has_leader(nodes: list[Node]) -> bool:
    try:
        return bool(leader_of(nodes))
    except OSError:
        return False


def fill(nodes: list[Node]) -> None:
    value = base64.b64encode(b"x" * VALUE_BYTES).decode()
    for first in range(0, KEYS, 50):
        ops = [{"KV": {"Verb": "set", "Key": f"key/{first + at}", "Value": value}} for at in range(50)]
        send(nodes[0].address, "PUT", "txn", json.dumps(ops))


def consul_node(directory: pathlib.Path, number: int) -> Node:
    host = f"127.0.0.{number}"
    options = f"-server -bootstrap-expect=3 -node=c{number} -bind={host} -client={host} -retry-join=127.0.0.1".split()
    settings = ["-retry-interval=1s", "-hcl=disable_update_check = true", "-hcl=performance { raft_multiplier = 1 }"]
    data = directory / f"c{number}"
    return Node(data.name, f"{host}:8500", data, ["consul", "agent", f"-data-dir={data}", *options, *settings])


def admit_queries(nodes: list[Node]) -> None:
    for node in nodes:
        node.command.append(f"--max-connections={QUERIES + 1_000}")


class ConsulApi(speed.Benchmark):
    @contextlib.contextmanager
    def consul(self) -> Iterator[list[Node]]:
        with processes.new_directory("consul", self.options.directory) as directory, contextlib.ExitStack() as cleanup:
            nodes = [consul_node(directory, number) for number in (1, 2, 3)]
            for node in nodes:
                cleanup.callback(node.kill)
                node.start()
            processes.wait_until(partial(has_leader, nodes), 60, "the start of Consul")
            yield nodes

    def rate(self, nodes: list[Node], row: str) -> float:
        with tempfile.NamedTemporaryFile("w") as script:
            path = f'"/v1/kv/key/" .. math.random(0, {KEYS - 1})'
            script.write(f"math.randomseed({time.time()}) function request() path = {path} return {REQUESTS[row]} end")
            script.flush()
            options = f"-t1 -c64 -d{self.options.seconds}s --timeout 10s -s {script.name}".split()
            said = run("wrk", *options, f"http://{leader_of(nodes)}")
        if "Non-2xx" in said or "errors" in said:
            sys.exit(f"calls have failed: {said}")
        return float(re.findall(r"Requests/sec: *([0-9.]+)", said)[0])

    def rates(self) -> None:
        with self.consul() as peer, self.running("drey", 3) as drey:
            for nodes in (peer, drey.nodes):
                fill(nodes)
                self.rate(nodes, "puts")
            table("a second, 64 clients", "Consul", "drey")
            for row in REQUESTS:
                self.compare(row, *(partial(self.rate, nodes, row) for nodes in (peer, drey.nodes)))

    def beside_queries(self, nodes: list[Node]) -> float:
        address = leader_of(nodes)
        host, port = address.split(":")
        _, index = send(address, "GET", "kv/idle")
        replies = select.poll()
        with contextlib.ExitStack() as cleanup:
            for number in range(QUERIES):
                query = cleanup.enter_context(socket.create_connection((host, int(port))))
                shape = "recurse&" if number % 2 else ""
                query.sendall(f"GET /v1/kv/idle/{number}/?{shape}index={index} HTTP/1.1\r\nhost: drey\r\n\r\n".encode())
                replies.register(query, select.POLLIN)
                # A node closes new connections if too many wait for it to read their first bytes.
                time.sleep(0.0004)
            time.sleep(1)
            rate = self.rate(nodes, "puts")
            if ended := replies.poll(0):
                sys.exit(f"{len(ended)} queries have not waited: {os.read(ended[0][0], 1_000)!r}")
        time.sleep(1)
        return rate

    def blocking(self) -> None:
        files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
        with self.running("drey", 3, admit_queries) as drey:
            fill(drey.nodes)
            self.rate(drey.nodes, "puts")
            table("a second, 64 clients", "alone", f"beside {QUERIES:,} blocking queries")
            self.compare("puts", partial(self.rate, drey.nodes, "puts"), partial(self.beside_queries, drey.nodes))


if __name__ == "__main__":
    speed.main(ConsulApi, __doc__, ["rates", "blocking"], seconds=5)

"""Records the answers of Valkey and etcd to seeded requests, which `cargo test` replays to drey.

usage: .ci/with-valkey .ci/python .ci/scenarios/record_answers.py

A line for Valkey has the words of a request, a tab, and the reply, all encoded as in a URL. `?` stands
for a reply that the full tier does not expect byte for byte. A line for etcd has the path and the body
of a request to its gateway, and the status and the body of the response.
"""

import contextlib
import json
import pathlib
import subprocess
import urllib.parse
from collections.abc import Iterator
from typing import IO

from cluster import free_ports
from etcd_calls import Calls
from etcd_differences import IGNORED
from etcd_gateway import Gateway, spell
from etcd_peer import start_etcd
from etcd_requests import Requests
from harness import run_scenario
from resp import Connection
from script_failover import wait_until
from valkey_comparison import answers
from valkey_requests import Grammar
from valkey_tolerances import is_left_out, normalized

RECORDED = pathlib.Path("server/tests/recorded")
SEED = 1


def line(request: list[bytes], answer: bytes) -> str:
    words = [urllib.parse.quote(word, safe="$*+:(>,?") for word in [*request, answer]]
    return " ".join(words[:-1]) + "\t" + words[-1] + "\n"


class Recorder:
    """Reads from a file, and keeps the bytes."""

    def __init__(self, file: IO[bytes]) -> None:
        self.file, self.kept = file, b""

    def readline(self) -> bytes:
        return self.keep(self.file.readline())

    def read(self, count: int) -> bytes:
        return self.keep(self.file.read(count))

    def keep(self, data: bytes) -> bytes:
        self.kept += data
        return data


def of_valkey(address: str) -> Iterator[str]:
    valkey, grammar = Connection(address), Grammar(SEED)
    valkey.input = recorder = Recorder(valkey.input)
    for _ in range(8):
        filling = [command for batch in grammar.fill(is_large=False) for command in batch.commands]
        batches = (grammar.batch() for _ in range(60))
        plain = [batch for batch in batches if not batch.script and not batch.is_transaction]
        for command in [[b"FLUSHDB"], *filling, *(command for batch in plain for command in batch.commands)]:
            if not is_left_out(command):
                recorder.kept = b""
                reply = valkey.call(*command)
                yield line(command, recorder.kept if normalized(command, reply, False) == reply else b"?")


def without_ids(value: object) -> object:
    if isinstance(value, dict):
        return {name: without_ids(inner) for name, inner in value.items() if name not in IGNORED}
    return [without_ids(item) for item in value] if isinstance(value, list) else value


def of_etcd(address: str) -> Iterator[str]:
    gateway, random = Gateway(Calls(address)), Requests(SEED)
    steps = [("Put", random.put), ("Range", random.range), ("Txn", random.txn), ("DeleteRange", random.delete_range)]
    steps = steps * 6 + [("LeaseGrant", random.grant), ("LeaseRevoke", random.lease), ("Compact", random.compact)]
    for name, make_fields in random.choices(steps, k=400):
        fields = make_fields()
        path, request = spell(random, name, fields)
        response = gateway.post(path, request)
        if response["status"] == 200:
            random.revision = max(random.revision, int(response["body"]["header"]["revision"]))
            random.compacted = fields["revision"] if name == "Compact" else random.compacted
        row = [path, json.loads(request), response["status"], without_ids(response["body"])]
        yield json.dumps(row, separators=(",", ":")) + "\n"


def record(cleanup: contextlib.ExitStack, directory: pathlib.Path) -> None:
    (port,) = free_ports(1)
    options = ["--port", str(port), "--bind", "127.0.0.1", "--save", "", "--hz", "500", "--locale-collate", "C"]
    valkey = subprocess.Popen(["valkey-server", *options], cwd=directory, stdout=subprocess.DEVNULL)
    cleanup.callback(cleanup.enter_context(valkey).kill)
    wait_until(lambda: answers(f"127.0.0.1:{port}"), "Valkey answers")
    (RECORDED / "valkey.txt").write_text("".join(of_valkey(f"127.0.0.1:{port}")))
    (RECORDED / "etcd.jsonl").write_text("".join(of_etcd(start_etcd(cleanup, directory).address)))


if __name__ == "__main__":
    run_scenario(record, seconds_max=300)

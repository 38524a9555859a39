"""Sends the same seeded commands and scripts to Valkey and to three nodes of drey, and compares the
replies, in RESP2 and RESP3. It leaves out what docs/redis.md lists as different.
valkey_collections.py does the same for collections.
"""

import argparse
import pathlib
import random
import subprocess

from cluster import Cluster, free_ports
from harness import check, note, run_scenario
from resp import Connection
from script_failover import NEEDS_EXECUTOR, wait_until
from valkey_collections import compare_collections
from valkey_table import compare_functions, compare_sketches, compare_table

# A word in braces stands for one of these.
CHOICES = {
    "key": ["a", "b", "c", "d:1", "d:2"],
    "value": ["", "1", "-7", "10.5", "text", "007", "café", " 1"],
    "integer": ["0", "1", "-1", "3", "-100", "17", "x", "1.5"],
    "float": ["1", "-0.25", "1e2", "0.5", "x", "inf"],
    "seconds": ["100000", "0", "-1", "x"],
    "set": ["NX", "XX", "GET", "KEEPTTL", "nonsense"],
    "when": ["NX", "XX", "nonsense"],
}
COMMANDS = """
GET {key}|SET {key} {value}|SET {key} {value} {set}|SET {key} {value} {set} {set}|SET {key} {value} EX {seconds}
GETDEL {key}|GETEX {key} PERSIST|GETEX {key} EX 100000|GETSET {key} {value}|MGET {key} {key}|SETNX {key} {value}
MSET {key} {value} {key} {value}|MSETNX {key} {value} {key} {value}|SETEX {key} {seconds} {value}|INCR {key}|DECR {key}
INCRBY {key} {integer}|DECRBY {key} {integer}|INCRBYFLOAT f {float}|APPEND {key} {value}|STRLEN {key}|PERSIST {key}
GETRANGE {key} {integer} {integer}|SETRANGE {key} {integer} {value}|DEL {key} {key}|UNLINK {key}|EXISTS {key} {key}
TYPE {key}|RENAME {key} {key}|RENAMENX {key} {key}|COPY {key} {key}|COPY {key} {key} REPLACE|EXPIRE {key} {seconds}
EXPIRE {key} {seconds} {when}|PUBLISH {key} {value}|ECHO {value}|GET|MSET {key}
""".strip().replace("\n", "|").split("|")
SCRIPTS = (pathlib.Path(__file__).parent / "valkey_comparison.txt").read_text().split("\n\n", 1)[1].splitlines()


class Requests(random.Random):
    def command(self):
        words = self.choice(COMMANDS).split()
        return [self.choice(CHOICES[word[1:-1]]) if word[0] == "{" else word for word in words]

    def number(self):
        return repr(self.choice([
            self.randint(-300, 300),
            self.randint(-(2 ** self.randint(8, 50)), 2 ** self.randint(8, 50)),
            float(f"{self.uniform(-10, 10):.{self.randint(0, 9)}f}e{self.randint(-12, 14)}"),
        ]))

    def lua_value(self, depth=0):
        """Returns Lua source. A table has at most one name, because the order of names differs."""
        kind = self.randrange(6 if depth < 3 else 3)
        if kind == 0:
            return self.number()
        if kind == 1:
            return "'" + "".join(f"\\{self.randrange(256):03}" for _ in range(self.choice([0, 3, 40, 300]))) + "'"
        if kind == 2:
            return self.choice(["true", "false", "cjson.null", "'a/b'"])
        if kind == 3:
            return f"{{{self.choice(['name', '[3]', '[0]', '[1.5]'])} = {self.lua_value(depth + 1)}}}"
        return "{" + ", ".join(self.lua_value(depth + 1) for _ in range(self.choice([0, 1, 2, 3]))) + "}"

    def script(self, source):
        source = source.replace("$value", self.lua_value()).replace("$newline", "\n")
        while "$number" in source:
            source = source.replace("$number", f"tonumber('{self.number()}')", 1)
        return [self.choice(["EVAL", "EVAL", "EVAL_RO"]), source, 0, *self.command()]

    def pipeline(self):
        commands = [self.choice([self.command(), self.script(self.choice(SCRIPTS))]) for _ in range(self.randint(1, 5))]
        if self.random() < 0.3:
            commands = [["MULTI"], *commands, [self.choice(["EXEC", "EXEC", "DISCARD"])]]
        return [*commands, ["MGET", *CHOICES["key"]]]


def comparable(reply):
    """Keeps only the code of an error: its wording differs."""
    kind, content = reply
    if kind == "*" and isinstance(content, list):
        return kind, [comparable(item) for item in content]
    return kind, content.split()[:1] if kind == "-" else content


def answers(address):
    try:
        return Connection(address).call("EVAL", NEEDS_EXECUTOR, 0)[0] == "+"
    except OSError:
        return False


def start_cluster(cleanup, directory):
    cluster = Cluster(directory, [directory / name for name in ("n1", "n2", "n3")], ["--min-free-disk", "0"])
    cleanup.callback(cluster.kill)
    cluster.start()
    wait_until(lambda: all(answers(node.address) for node in cluster.nodes), "drey runs scripts")
    return [node.address for node in cluster.nodes]


def script(cleanup, directory, arguments):
    addresses, (port,) = start_cluster(cleanup, directory), free_ports(1)
    command = ["valkey-server", "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", directory]
    # Short timeouts end on time, and SORT compares bytes.
    command += ["--hz", "500", "--locale-collate", "C"]
    cleanup.callback(cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL)).kill)
    wait_until(lambda: answers(f"127.0.0.1:{port}"), "Valkey runs scripts")
    requests = Requests(arguments.seed)
    for version in (2, 3):
        valkey, *nodes = [Connection(address) for address in [f"127.0.0.1:{port}", *addresses]]
        for connection in (valkey, *nodes):
            connection.call("HELLO", version)
        count, differences = 0, []
        for commands in [[requests.script(one)] for one in SCRIPTS] + [requests.pipeline() for _ in range(1_500)]:
            replies = zip(commands, valkey.pipeline(commands), requests.choice(nodes).pipeline(commands), strict=True)
            count += len(commands)
            if differing := [one for one in replies if comparable(one[1]) != comparable(one[2])]:
                differences.append(differing[0] if differing[0][0] != ["EXEC"] else (commands, *differing[0][1:]))
                for connection in (valkey, nodes[0]):
                    connection.call("FLUSHDB")
        for request, of_valkey, of_drey in differences[:25]:
            note(f"{request!r:.500}\n  Valkey: {of_valkey!r:.300}\n  drey:   {of_drey!r:.300}")
        check(not differences, f"RESP{version}: {len(differences)} of {count} replies differ")
    for compare in (compare_table, compare_sketches, compare_functions):
        compare(Connection(f"127.0.0.1:{port}"), Connection(addresses[0]))
    compare_collections([f"127.0.0.1:{port}", *addresses], arguments.seed)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    run_scenario(lambda cleanup, directory: script(cleanup, directory, arguments), seconds_max=600)

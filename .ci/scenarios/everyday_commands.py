"""Imports from a real Redis, uses certificates of openssl, and answers the shell's questions in a
terminal.
"""

import contextlib
import json
import os
import pathlib
import socket
import subprocess
import tempfile
import time

import redis

from cluster import PROGRAM, free_ports
from harness import check
from screen import Terminal

DREY = str(pathlib.Path(PROGRAM).resolve())
PROMPT = ">"


def run(line):
    words = [DREY if word == "drey" else word for word in line.split()]
    return subprocess.run(words, capture_output=True, text=True, timeout=120, check=False)


@contextlib.contextmanager
def serving(program, options):
    """Runs a server until the end of the block. `options` has `{port}` for its port."""
    (port,) = free_ports(1)
    command = [program, *options.format(port=port).split()]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            for _ in range(600):
                with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                    break
                time.sleep(0.05)
            yield port
        finally:
            server.kill()


def node(options=""):
    return serving(DREY, f"start --listen :{{port}} --data-dir {{port}} {options}")


def import_from_redis(target):
    with serving("redis-server", "--port {port} --bind 127.0.0.1 --requirepass p@ss") as port:
        source, copy = redis.Redis(port=port, password="p@ss"), redis.Redis(port=target)
        strings = {b"k%d" % number: b"%d\r\n" % number for number in range(3_000)}
        strings |= {b"\xff\n\x00": bytes(range(256)), b"empty": b"", b"largest": b"x" * (1 << 20)}
        source.mset(strings | {b"huge": b"x" * (2 << 20), b"": b"no key"})
        source.pexpire("k7", 600_000)
        source.hset("hash", mapping={number: number for number in range(1_000)})
        source.xadd("stream", {"a": "b"})
        source.xgroup_create("stream", "workers", 0)
        source.xreadgroup("workers", "one", {"stream": ">"})
        source.copy("k1", "k1", destination_db=2)
        refused = run(f"drey import redis://:wrong@127.0.0.1:{port} --server {target}").stderr
        check("WRONGPASS" in refused and "wrong@" not in refused, "a wrong password is named, and not shown")
        command = f"drey import redis://:p%40ss@127.0.0.1:{port} --server {target}"
        lossy = run(command)
        check(lossy.returncode == 5 and "``: its name is empty" in lossy.stderr, "a key that is left out fails it")
        accepted = run(f"{command} --accept-losses")
        summary = json.loads(accepted.stdout)
        check(accepted.returncode == 0 and summary["left_out"]["count"] == 1, "unless that is accepted")
        check(redis.Redis(port=target, db=2).keys() == [b"k1"], "each database is where SELECT finds it")
        check((copy.dbsize(), summary["expiring"]) == (len(strings) + 3, 1), f"all keys are copied: {summary}")
        for read in ("HGETALL hash", "XRANGE stream - +", "XPENDING stream workers", "GET huge"):
            check(copy.execute_command(*read.split()) == source.execute_command(*read.split()), f"{read} is the same")
        check(copy.mget(list(strings)) == list(strings.values()), "they have their exact bytes")
        check(500_000 < copy.pttl("k7") <= 600_000 and copy.pttl("k8") == -1, "and their times to live")
        check("database 2, for bucket `db2`: 1" in str(summary["notes"]), "the other database is named")
        source.save()
        check("``: its name is empty" in run("drey import dump.rdb --dry-run").stderr, "a dry run checks its RDB file")


def questions_of_the_shell(port):
    def count():
        return run(f"drey scan fruits --count --server {port}").stdout.strip()

    shell = Terminal([DREY, "shell", "--server", str(port)], 100, 60, {"XDG_STATE_HOME": str(pathlib.Path.cwd())})
    # The line editor asks the terminal where the cursor is.
    shell.screen.write_process_input = lambda reply: os.write(shell.master, reply.encode())

    def type_line(line, after):
        shell.until(lambda _: shell.text().rstrip().endswith(after), f"the prompt for {line}")
        shell.press(f"{line}\r")
        shell.read(0.3)

    with contextlib.closing(shell):
        for line in ["create fruits", "select fruits", "drey set apple red --ttl 1h", "drey watch"]:
            type_line(line, PROMPT)
        shell.press("\x03")
        for line in ["flushdb", "FLUSHALL", "delete --all", "drey drop fruits"]:
            type_line(line, PROMPT)
            type_line("", "[y/N]")
            check(count() == "1", f"`{line}` asks, and does nothing without a yes")
        type_line("delete --all", PROMPT)
        type_line("y", "[y/N]")
        shell.until(lambda _: count() == "0", "the end of the delete")


def certificates_of_openssl():
    new = "-newkey rsa:2048 -nodes -subj /CN=node -addext subjectAltName=IP:127.0.0.1"
    run(f"openssl req -x509 {new} -keyout ca.key -out ca.crt")
    run(f"openssl req -x509 {new} -keyout own.key -out own.crt -addext basicConstraints=CA:FALSE")
    for name, said in [("ca", "CA:FALSE"), ("own", "does not exist")]:
        with node(f"--tls-cert {name}.crt --tls-key {name}.key") as port:
            error = run(f"drey get k --server {port} --tls-ca {name}.crt").stderr
            check(said in error, f"a self-signed certificate works, or the error says how to make one: {error}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory), node() as node_port:
        import_from_redis(node_port)
        questions_of_the_shell(node_port)
        certificates_of_openssl()

"""Imports from an etcd that makes it hard: with logins that end, keys that do not fit, and a twin of the same id.

The arguments select parts.
"""

import base64
import contextlib
import json
import re
import shutil
import signal
import sys
import time
import urllib.request
from pathlib import Path
from typing import Any

from etcd_peer import Etcd, start_etcd
from harness import check, run_scenario
from moves import Drey, Following, until

LOGIN = {"name": "root", "password": "pw"}
TOKEN_TTL_S = 2


def encoded(key: str) -> str:
    return base64.b64encode(key.encode()).decode()


def call(etcd: Etcd, path: str, body: dict[str, Any], token: str = "") -> Any:
    headers = {"Authorization": token} if token else {}
    request = urllib.request.Request(f"{etcd.url}/v3/{path}", json.dumps(body).encode(), headers)
    with urllib.request.urlopen(request, timeout=60) as answer:
        return json.load(answer)


def put(etcd: Etcd, key: str, token: str = "") -> int:
    """Returns the revision of the put."""
    return int(call(etcd, "kv/put", {"key": encoded(key)}, token)["header"]["revision"])


def reach(following: Following, revision: int) -> None:
    line = f"caught up at revision {revision}"
    until(line, lambda: following.process.poll() is not None or line in following.said())


def ending_logins(cleanup: contextlib.ExitStack, directory: Path) -> None:
    """A JWT ends after a fixed time, and with each change of a user or a role."""
    key = directory / "jwt.key"
    key.write_text("k" * 32)
    tokens = f"--auth-token=jwt,priv-key={key},sign-method=HS256,ttl={TOKEN_TTL_S}s"
    etcd = start_etcd(cleanup, directory, [tokens, "--bcrypt-cost=4"])
    call(etcd, "auth/user/add", LOGIN)
    call(etcd, "auth/role/add", {"name": "root"})
    call(etcd, "auth/user/grant", {"user": "root", "role": "root"})
    call(etcd, "auth/enable", {})

    def log_in() -> str:
        return str(call(etcd, "auth/authenticate", LOGIN)["token"])

    def outlast_token() -> None:
        time.sleep(TOKEN_TTL_S + 1)

    def add_role() -> None:
        call(etcd, "auth/role/add", {"name": "other"}, log_in())

    following = Following(cleanup, Drey(cleanup, directory), f"etcd://root:pw@{etcd.address}")
    following.catch_up()
    for end_login in (outlast_token, add_role):
        following.process.send_signal(signal.SIGSTOP)
        end_login()
        revision = put(etcd, end_login.__name__, log_in())
        following.process.send_signal(signal.SIGCONT)
        reach(following, revision)
        # An attempt that fails says so, and during a first copy it would lose time with each token.
        is_unbroken = following.process.poll() is None and "waiting for etcd" not in following.said()
        check(is_unbroken, f"the import logs in again without a new attempt: {end_login.__name__}")


def oversized_key(cleanup: contextlib.ExitStack, directory: Path) -> None:
    etcd = start_etcd(cleanup, directory)
    drey = Drey(cleanup, directory)
    url = f"etcd://{etcd.address}"
    key = "/huge/" + "k" * 5_000
    put(etcd, key)
    done = drey.run("import", "present", url, "--once")
    check(done.returncode == 5 and "/huge/" in done.stderr, f"a key that does not fit is named: {done.stderr[:100]!r}")

    revision = call(etcd, "kv/deleterange", {"key": encoded(key)})["header"]["revision"]
    done = drey.run("import", "past", url, "--once")
    check(done.returncode == 5 and "compact" in done.stderr, "while the past has it, a compaction is advised")
    call(etcd, "kv/compaction", {"revision": revision})
    check(drey.run("import", "compacted", url, "--once").returncode == 0, "and that advice helps")


def rebuilt_source(cleanup: contextlib.ExitStack, directory: Path) -> None:
    """etcd derives the id of its cluster from its settings, so a rebuilt one has the id of the former."""
    etcd = start_etcd(cleanup, directory)
    drey = Drey(cleanup, directory)
    url = f"etcd://{etcd.address}"
    put(etcd, "rehearsed")
    rehearsal = Following(cleanup, drey, url)
    rehearsal.catch_up()
    rehearsal.kill()

    etcd.kill()
    shutil.rmtree(etcd.data_dir)
    etcd.start()
    for key in ("first", "second"):
        put(etcd, key)
    done = drey.run("import", url, "--once")
    check(done.returncode == 5 and "not the etcd that was copied" in done.stderr, "another etcd is not mixed in")


def watch_responses(etcd: Etcd) -> int:
    with urllib.request.urlopen(f"{etcd.url}/metrics", timeout=60) as answer:
        (count,) = re.findall(r'grpc_server_msg_sent_total\{.*"etcdserverpb.Watch".*\} (\d+)', answer.read().decode())
    return int(count)


def large_delete(cleanup: contextlib.ExitStack, directory: Path) -> None:
    """To split a response into fragments, etcd needs a time that grows with the square of its events."""
    etcd = start_etcd(cleanup, directory)
    # The names alone are larger than a fragment.
    for part in range(10):
        puts = [{"request_put": {"key": encoded(f"{part}/{number}".ljust(4_000))}} for number in range(100)]
        call(etcd, "kv/txn", {"success": puts})
    following = Following(cleanup, Drey(cleanup, directory), f"etcd://{etcd.address}")
    following.catch_up()
    before = watch_responses(etcd)
    reach(following, call(etcd, "kv/deleterange", {"key": "AA==", "range_end": "AA=="})["header"]["revision"])
    until("etcd counts its response", lambda: watch_responses(etcd) > before)
    check(watch_responses(etcd) == before + 1, "the import takes a large delete in one response")


def script(_cleanup: contextlib.ExitStack, directory: Path) -> None:
    parts = {part.__name__: part for part in (ending_logins, oversized_key, rebuilt_source, large_delete)}
    for name in sys.argv[1:] or parts:
        own = directory / name
        own.mkdir()
        with contextlib.ExitStack() as cleanup:
            parts[name](cleanup, own)


if __name__ == "__main__":
    run_scenario(script, seconds_max=600)

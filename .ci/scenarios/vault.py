"""Lets Vault's database engine issue, rotate and revoke Redis credentials."""

import json
import os
import subprocess
import urllib.request

from cluster import free_ports
from harness import check, run_scenario
from polling import poll
from resp import Connection
from valkey_comparison import start_cluster


def has_ended(connection):
    try:
        connection.call("GET", "app:1")
    except ConnectionError:
        return True
    return False


def script(cleanup, directory):
    nodes, (port,) = start_cluster(cleanup, directory), free_ports(1)
    Connection(nodes[0]).pipeline([["SET", "app:1", "own"], ["ACL", "SETUSER", "default", ">first"]])
    command = ["vault", "server", "-dev", "-dev-root-token-id=root", f"-dev-listen-address=127.0.0.1:{port}"]
    with (directory / "vault.log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, env={**os.environ, "HOME": str(directory)})
    cleanup.callback(cleanup.enter_context(process).kill)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def vault(path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://127.0.0.1:{port}/v1/{path}", data, {"X-Vault-Token": "root"})
        with opener.open(request, timeout=60) as response:
            return json.loads(response.read() or "true")

    poll("Vault is ready", lambda: vault("sys/mounts/database", {"type": "database"}), 60, errors=(OSError,))
    host, node_port = nodes[0].split(":")
    vault("database/config/drey", {"plugin_name": "redis-database-plugin", "host": host, "port": int(node_port),
                                   "username": "default", "password": "first", "allowed_roles": "*"})
    vault("database/roles/app", {"db_name": "drey", "creation_statements": ['["~app:*", "+@read"]']})
    for when in ("with its first password", "after it has rotated its own"):
        issued = vault("database/creds/app")
        login = ["AUTH", issued["data"]["username"], issued["data"]["password"]]
        user = Connection(nodes[1])
        replies = [text[:6] for _, text in user.pipeline([login, ["GET", "app:1"], ["GET", "x"], ["DEL", "app:1"]])]
        check(replies == [b"OK", b"own", b"NOPERM", b"NOPERM"], f"Vault issues credentials {when}")
        vault("sys/leases/revoke", {"lease_id": issued["lease_id"], "sync": True})
        check(has_ended(user), "their connection ends when Vault revokes them, as in Redis")
        check(Connection(nodes[2]).call(*login)[0] == "-", "they no longer log in")
        vault("database/rotate-root/drey", {})
    check(Connection(nodes[2]).call("AUTH", "first")[0] == "-", "the first password has ended")


if __name__ == "__main__":
    run_scenario(script, seconds_max=180)

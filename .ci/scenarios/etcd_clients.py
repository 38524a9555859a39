"""Runs etcdctl without tokens. Then checks grants and keyspaces, and runs the libraries with a token."""

import asyncio
import subprocess
import sys

from etcd_endpoints import WITHIN_S, Endpoints, Etcdctl, read_lines, until
from etcd_libraries import use_aetcd, use_etcd3gw
from etcdctl_commands import STEPS, check_equal, check_refused
from harness import check, run_scenario


def grants(cluster):
    check_equal(Etcdctl(cluster.nodes, "wrong")("put k 1"), "OK", "a password is ignored until there is a token")
    reader, writer = (Etcdctl(cluster.nodes, cluster.create_token(name, f"etcd:{name}")) for name in ("read", "write"))
    check("Status: true" in cluster.etcdctl("auth status"), "auth status with tokens")
    check_refused(Etcdctl(cluster.nodes), "get k", "user name is empty")
    check_refused(Etcdctl(cluster.nodes, "wrong"), "get k", "authentication failed")
    lease = writer("lease grant 600").split()[1]
    revision = writer.json(f"put k 2 --lease={lease}")["header"]["revision"]
    for command in ("put k 3", "del k", f"lease revoke {lease}", "lock door true"):
        check_refused(reader, command, "permission denied")
    check("granted" in reader("lease grant 5"), "a reader may have a lease of its own")
    check_refused(reader, "txn", "permission denied", "\nget k\n\ndel k\n\n")
    check_refused(writer, f"compaction {revision}", "permission denied")
    check_equal((reader("get k"), reader("txn", "\nget k\n\n\n")), ("k 2", "SUCCESS k 2"), "a reader reads")
    with reader.running(f"watch k --rev={revision}") as watch:
        check_equal(read_lines(watch, 3), ["PUT", "k", "2"], "a reader watches")
    cluster.drey("token revoke read")
    check(until("the token ends", lambda: "authentication failed" in reader.run("get k").stderr), "a token is revoked")


def keyspaces(cluster):
    red, blue = (Etcdctl(cluster.nodes, cluster.create_token(name, f"{name}:admin")) for name in ("red", "blue"))
    with blue.running("watch k --rev=1") as watch:
        lease = red("lease grant 600").split()[1]
        puts = [red.json("put k red"), red.json(f"put leased red --lease={lease}"), blue.json("put k blue")]
        check_equal([put["header"]["revision"] for put in puts], [2, 3, 2], "each keyspace has its own revisions")
        check_equal(read_lines(watch, 3), ["PUT", "k", "blue"], "each keyspace has its own events")
    check_equal(blue("lease list"), "found 0 leases", "each keyspace has its own leases")
    check_refused(blue, f"lease revoke {lease}", "requested lease not found")
    red("compaction 3")
    check_equal(blue("get a --from-key --rev=2"), "k blue", "each keyspace has its own history")
    check_equal((blue("del a --from-key"), red("get a --from-key")), ("1", "k red leased red"), "and its own keys")


def libraries(cluster):
    token = cluster.create_token("libraries", "etcd:write")
    asyncio.run(use_aetcd(cluster.addresses[0], token))
    use_etcd3gw(cluster.addresses[1], token)
    done = subprocess.run(["node", sys.argv[1], token, *cluster.addresses], timeout=WITHIN_S)
    check(done.returncode == 0, "etcd3 for Node.js: keys, transactions, watches, leases, locks and elections")


def script(cleanup, directory):
    cluster = Endpoints(cleanup, directory)
    for step in STEPS:
        step(cluster, cluster.etcdctl)
    grants(cluster)
    keyspaces(cluster)
    libraries(cluster)
    cluster.must_run()


if __name__ == "__main__":
    run_scenario(script, seconds_max=400)

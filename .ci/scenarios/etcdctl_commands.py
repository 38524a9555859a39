"""The commands of etcdctl, in the order of `STEPS`, on a keyspace that starts empty."""

import signal

from etcd_endpoints import Etcdctl, read_lines, until
from harness import check

# Each command with its whole output. The puts take the revisions 2 to 6.
KEY_COMMANDS = [
    ("get a", ""),
    ("put a 1", "OK"),
    ("put b/1 z", "OK"),
    ("put b/2 y", "OK"),
    ("put a 2 --prev-kv", "OK a 1"),
    ("put c 3", "OK"),
    ("get a --rev=2", "a 1"),
    ("get a b/2", "a 2 b/1 z"),
    ("get b/ --prefix --sort-by=VALUE", "b/2 y b/1 z"),
    ("get b/2 --from-key --keys-only", "b/2 c"),
    ("get a --from-key --sort-by=MODIFY --order=DESCEND --limit=2", "c 3 a 2"),
    ("get missing --consistency=s", ""),
    ("del missing", "0"),
    ("del b/ --prefix --prev-kv", "2 b/1 z b/2 y"),
    ("compaction 3 --physical", "compacted revision 3"),
    ("get b/1 --rev=3", "b/1 z"),
]
KEY_ERRORS = {
    "get a --rev=2": "required revision has been compacted",
    "watch a --rev=2": "required revision has been compacted",
    "compaction 3": "required revision has been compacted",
    "get a --rev=99": "required revision is a future revision",
    "put missing --ignore-value": "key not found",
    "put a 1 --lease=1234": "requested lease not found",
}
OWN_WAYS = {
    "member add n4 --peer-urls=http://127.0.0.1:1": "drey start --join",
    "member promote 1": "drey start --join",
    "member update 1 --peer-urls=http://127.0.0.1:1": "drey start",
    "member remove 1": "drey remove",
}


def check_equal(found, expected, name):
    check(found == expected, name if found == expected else f"{name}: {found!r} instead of {expected!r}")


def check_refused(etcdctl, command, text, given=""):
    done = etcdctl.run(command, given)
    held = done.returncode != 0 and text in done.stderr
    check(held, f"{command} is refused: {text}" + ("" if held else f"; it printed {done.stdout}{done.stderr}"))


def keys(_cluster, etcdctl):
    for command, output in KEY_COMMANDS:
        check_equal(etcdctl(command), output, command)
    for command, text in KEY_ERRORS.items():
        check_refused(etcdctl, command, text)
    page = etcdctl.json("get a --from-key --limit=1")
    check_equal((page["header"]["revision"], page["count"], page["more"]), (7, 2, True), "a page counts all keys")
    transaction = 'value("a") = "2"\nmod("a") = "5"\n\nput a 3\ndel c\n\nget a\n\n'
    check_equal([etcdctl("txn", transaction) for _ in range(2)], ["SUCCESS OK 1", "FAILURE a 3"], "txn")
    etcdctl("put large", 1_500_000 * "x")
    check_equal(len(etcdctl("get large --print-value-only")), 1_500_000, "a value of 1.5 MB")
    check_refused(etcdctl, "put large", "request is too large", 1_600_000 * "x")


def watches(_cluster, etcdctl):
    revision = etcdctl.json("put w/1 old")["header"]["revision"]
    with etcdctl.running("watch --interactive") as watch:
        watch.stdin.write(f"watch w/ --prefix --prev-kv --rev={revision}\n".encode())
        check_equal(read_lines(watch, 3), ["PUT", "w/1", "old"], "watch replays the past")
        etcdctl("del w/1")
        check_equal(read_lines(watch, 5), ["DELETE", "w/1", "old", "w/1", ""], "watch follows, with previous values")
        watch.stdin.write(b"progress\n")
        check_equal(read_lines(watch, 1), [f"progress notify: {revision + 1}"], "watch reports its progress")


def leases(_cluster, etcdctl):
    lease = etcdctl("lease grant 600").split()[1]
    etcdctl(f"put leased 1 --lease={lease}")
    etcdctl("put leased 2 --ignore-lease")
    check_equal(etcdctl("lease list"), f"found 1 leases {lease}", "lease list")
    check("attached keys([leased])" in etcdctl(f"lease timetolive {lease} --keys"), "lease timetolive")
    check("TTL(600)" in etcdctl(f"lease keep-alive {lease} --once"), "lease keep-alive --once")
    etcdctl(f"lease revoke {lease}")
    check_equal(etcdctl("get leased"), "", "lease revoke deletes the key")
    lease = etcdctl("lease grant 4").split()[1]
    with etcdctl.running(f"lease keep-alive {lease}") as keeper:
        etcdctl(f"put leased 3 --lease={lease}")
        read_lines(keeper, 5)
        check_equal(etcdctl("get leased"), "leased 3", "lease keep-alive keeps a key beyond its TTL")
    until("the key expires", lambda: not etcdctl("get leased"))
    check("already expired" in etcdctl(f"lease timetolive {lease}"), "the lease expires with its key")


def recipes(cluster, etcdctl):
    check_equal(etcdctl("lock door echo inside"), "inside", "lock runs a command")
    with etcdctl.running("elect --listen chair") as listener, etcdctl.running("elect chair first") as first:
        check_equal(read_lines(listener, 2), read_lines(first, 2), "elect --listen names the winner")
        with etcdctl.running("elect chair second"):
            first.send_signal(signal.SIGINT)
            check_equal(read_lines(listener, 2)[1], "second", "the next candidate follows one that resigns")
    etcdctl("put from/1 1")
    with etcdctl.running(f"make-mirror --prefix=from/ --dest-prefix=to/ {cluster.addresses[0]}"):
        until("the mirror copies", lambda: etcdctl("get to/1"))
        etcdctl("put from/2 2")
        check_equal(until("the mirror follows", lambda: etcdctl("get to/2")), "to/2 2", "make-mirror")


def maintenance(cluster, etcdctl):
    members = {member["name"]: member for member in etcdctl.json("member list")["members"]}
    check_equal({name: member["clientURLs"] for name, member in members.items()},
                {node.name: [f"http://{node.address}"] for node in cluster.nodes}, "member list")
    check_equal([one["health"] for one in etcdctl.json("endpoint health --cluster")], 3 * [True], "endpoint health")
    check_equal({one["Status"]["header"]["member_id"] for one in etcdctl.json("endpoint status --cluster")},
                {member["ID"] for member in members.values()}, "endpoint status")
    revision = min(Etcdctl([node]).json("get a")["header"]["revision"] for node in cluster.nodes)
    hashes = [one["HashKV"]["hash"] for one in etcdctl.json(f"endpoint hashkv --rev={revision}")]
    check_equal(hashes, 3 * hashes[:1], "endpoint hashkv is the same on all nodes")
    check_equal(etcdctl("alarm list") + etcdctl("alarm disarm"), "", "alarm list and alarm disarm")
    check_equal(etcdctl("defrag").count("Finished"), 3, "defrag")
    check("PASS" in etcdctl("check datascale"), "check datascale")
    check("Status: false" in etcdctl("auth status"), "auth status without tokens")
    follower = cluster.nodes[cluster.nodes.index(cluster.leader()) - 1]
    etcdctl(f"move-leader {members[follower.name]['ID']:x}")
    check_equal(cluster.leader().name, follower.name, "move-leader")


def own_ways(cluster, etcdctl):
    for command, way in OWN_WAYS.items():
        check_refused(etcdctl, command, way)
    cluster.drey("set etcd native 1")
    check_equal((etcdctl("get native"), cluster.drey("get etcd a")), ("native 1", "3"), "drey sees the same keys")


STEPS = [keys, watches, leases, recipes, maintenance, own_ways]

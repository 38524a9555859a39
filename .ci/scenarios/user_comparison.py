"""Compares users and permissions with those of etcd and Valkey, by seeded requests, and imports them."""

import argparse
import random
import subprocess
from contextlib import ExitStack
from functools import partial

from cluster import PROGRAM, free_ports
from etcd_calls import Calls
from etcd_peer import start_etcd
from harness import check, note, run_scenario
from polling import poll
from resp import Connection
from service import grpc
from valkey_comparison import start_cluster

USERS = ["ann", "bob", "cy"]
RULES = """on on on off ~a* ~b %R~b* %W~c* %RW~c %R~* allkeys resetkeys resetkeys &a* &b allchannels resetchannels +@all
    +@all +@all -@all +@read +@write -@write -@dangerous -@fast +@slow -@string +@pubsub +@scripting -@keyspace +get
    -set +eval -client|getname +client +nonsense -@nonsense nonsense %X~a"""
COMMANDS = ["GET K", "SET K 1", "SET K 2 NX", "SET K 3 GET", "INCR K", "APPEND K 1", "MGET K K", "MSET K 1 K 2",
            "DEL K K", "EXISTS K", "STRLEN K", "TYPE K", "TTL K", "GETDEL K", "RENAME K K", "COPY K K", "LPUSH K 1",
            "RPOP K", "LLEN K", "LMOVE K K LEFT LEFT", "SADD K 1", "SUNIONSTORE K K", "HSET K f 1", "HGETALL K",
            "PUBLISH K m", "PING", "CLIENT GETNAME", "ACL WHOAMI", "EVAL return(1) 1 K",
            "EVAL return(redis.pcall('GET',ARGV[1])) 0 K", "EVAL return(redis.pcall('DEL',ARGV[1])) 0 K"]
KEYS = ["a", "a1", "b", "b1", "c", "c1", "d"]


def report(what, results):
    differences = [one for one in results if one[1] != one[2]]
    for request, of_peer, of_drey in differences[:12]:
        note(f"{request!r:.300}\n  peer: {of_peer!r:.400}\n  drey: {of_drey!r:.400}")
    check(not differences, f"{what}: {len(differences)} of {len(results)} replies differ")


def import_users(cleanup, directory, url):
    directory.mkdir()
    address = start_cluster(cleanup, directory)[0]
    done = subprocess.run([PROGRAM, "--server", address, "import", "--users", url], capture_output=True, text=True)
    return address, done


def etcd_reply(calls, name, fields):
    try:
        response = calls(name, **fields)
    except grpc.RpcError as error:
        return error.code(), error.details()
    if name == "Authenticate":
        calls.metadata = [("token", response.token)]
        return "a token"
    response.ClearField("header")
    # etcd keeps permissions with the same first key in any order.
    return sorted(map(str, response.perm)) if name == "RoleGet" else name == "Txn" or str(response)


def etcd_request(chance, is_administration):
    user, role = chance.choice(USERS), chance.choice(["one", "two"])
    key, end = chance.choice([(b"a", b"b"), (b"b", b""), (b"b1", b"c1"), (b"c", b"\0"), (b"a1", b""), (b"d", b"a")])
    keys = {"key": key, "range_end": end}
    put = {"key": chance.choice(KEYS).encode(), "value": b"1", "prev_kv": chance.random() < 0.3}
    if not is_administration:
        keys = {"key": key, "range_end": b"" if end == b"a" else end}
        return chance.choice([
            ("Range", keys), ("Put", put), ("DeleteRange", {**keys, "prev_kv": put["prev_kv"]}),
            ("Txn", {"compare": [keys], "failure": [{"request_put": put}]}),
            ("UserGet", {"name": user}), ("RoleGet", {"role": role}), ("UserList", {}), ("RoleAdd", {"name": "mine"})])
    return chance.choice([
        *[("UserAdd", {"name": user, "password": user}), ("RoleAdd", {"name": role}),
          ("UserGrantRole", {"user": user, "role": role})] * 4,
        *[("RoleGrantPermission", {"name": role, "perm": {"permType": chance.randrange(3), **keys}})] * 8,
        ("RoleRevokePermission", {"role": role, **keys}), ("UserRevokeRole", {"name": user, "role": role}),
        ("UserChangePassword", {"name": user, "password": user}), ("UserDelete", {"name": user}),
        ("RoleDelete", {"role": role}), ("UserGet", {"name": user}), ("RoleGet", {"role": role}), ("UserList", {}),
        ("RoleList", {}), ("UserAdd", {}), ("RoleAdd", {}), ("RoleGrantPermission", {"name": role})])


def compare_etcd(cleanup, directory, chance):
    etcd, nodes = start_etcd(cleanup, directory, ["--bcrypt-cost=4"]), start_cluster(cleanup, directory)
    roots, users = ([Calls(etcd.address), Calls(node)] for node in nodes[:2])
    results = []

    def ask(pair, name, fields):
        results.append(((name, fields), *(etcd_reply(calls, name, fields) for calls in pair)))
        return results[-1][1]

    root = {"name": "root", "password": "secret"}
    for request in [*(etcd_request(chance, True) for _ in range(40)), ("Put", {"key": b"a"}), ("AuthEnable", {}),
                    ("UserAdd", root), ("AuthEnable", {}), ("UserGrantRole", {"user": "root", "role": "root"}),
                    ("Authenticate", root), ("AuthEnable", {}), ("Range", {"key": b"a"}), ("Authenticate", root),
                    ("UserDelete", {"name": "root"}), ("UserRevokeRole", {"name": "root", "role": "root"})]:
        ask(roots, *request)
    for _ in range(300):
        ask(roots, *etcd_request(chance, True))
        user = chance.choice(USERS)
        if ask(users, "Authenticate", {"name": user, "password": user}) == "a token":
            for _ in range(8):
                ask(users, *etcd_request(chance, False))
    address, done = import_users(cleanup, directory / "imported", f"etcd://root:secret@{etcd.address}")
    check(done.returncode == 0, f"the users of etcd are imported {done.stderr}")
    for request in [("UserList", {}), ("RoleGet", {"role": "one"}), *(("UserGet", {"name": user}) for user in USERS)]:
        ask([roots[0], Calls(address)], *request)
    report("etcd", results)


def compare_valkey(cleanup, directory, chance):
    nodes, (port,) = start_cluster(cleanup, directory), free_ports(1)
    command = ["valkey-server", "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", directory]
    cleanup.callback(cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL)).kill)
    valkey = f"127.0.0.1:{port}"
    admins = [poll("Valkey listens", partial(Connection, valkey), 30, errors=(OSError,)), Connection(nodes[0])]
    results = []

    def ask(pair, *words, view=lambda reply: reply):
        results.append((words, *(view(connection.call(*words)) for connection in pair)))
        return results[-1][1]

    def rules_of(reply):
        """drey stores other hashes of passwords."""
        return reply[1][4:10]

    ask(admins, "ACL", "SETUSER", "default", ">secret")
    for _ in range(300):
        user = chance.choice(USERS)
        if chance.random() < 0.05:
            ask(admins, "ACL", "DELUSER", user, "nobody")
        ask(admins, "ACL", "SETUSER", user, f">{user}", *chance.choices(RULES.split(), k=3))
        ask(admins, "ACL", "GETUSER", user, view=rules_of)
        ask(admins, "ACL", "USERS")
        users = [Connection(valkey), Connection(chance.choice(nodes))]
        is_logged_in = ask(users, "AUTH", user, user)[0] == "+"
        for line in chance.choices(COMMANDS, k=12):
            words = [chance.choice(KEYS) if word == "K" else word for word in line.split()]
            ask(admins, "ACL", "DRYRUN", user, *words)
            if is_logged_in:
                ask(users, *words)
    known = [{info[0]: info for _, info in connection.call("COMMAND")[1]} for connection in admins]
    for name in known[0].keys() & known[1].keys():
        if not known[0][name][9][1]:
            results.append((name, *(sorted(table[name][6][1]) for table in known)))

    admins[0].pipeline([["ACL", "SETUSER", "wide", "on", "~*:x"], ["ACL", "SETUSER", "ann", "on", ">ann"]])
    address, done = import_users(cleanup, directory / "imported", f"redis://:secret@{valkey}")
    check(done.returncode != 0 and "the user wide" in done.stdout, "an import names the user that it cannot carry")
    for user in USERS:
        ask([admins[0], Connection(address)], "ACL", "GETUSER", user, view=rules_of)
    ask([Connection(valkey), Connection(address)], "AUTH", "ann", "ann")
    ask([admins[0], Connection(address)], "ACL", "SETUSER", "default", ">secret")
    check(Connection(address).call("PING")[0] == "-", "the imported default user can close the cluster")
    report("Valkey", results)


def script(seed, _, directory):
    for compare in (compare_etcd, compare_valkey):
        (directory / compare.__name__).mkdir()
        with ExitStack() as cleanup:
            compare(cleanup, directory / compare.__name__, random.Random(seed))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    run_scenario(partial(script, parser.parse_args().seed), seconds_max=600)

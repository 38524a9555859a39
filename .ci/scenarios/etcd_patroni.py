"""Two servers of PostgreSQL under Patroni keep their roles while nodes of drey are killed, and swap
them when the primary is killed.
"""

import json
import subprocess
import sys

from cluster import free_ports
from etcd_endpoints import WITHIN_S, Endpoints, Etcdctl, until
from harness import check, run_scenario

# PostgreSQL refuses to run as root. The namespaces also let one signal end Patroni with all of
# PostgreSQL, as the failure of a machine would.
OWN_MACHINE = ["unshare", "--map-user=nobody", "--pid", "--ipc", "--mount-proc", "--kill-child"]


class Server:
    def __init__(self, name, directory, settings, store="etcd3"):
        self.name, self.log, self.file = name, directory / f"{name}.log", directory / f"{name}.yaml"
        self.address, api = (f"127.0.0.1:{port}" for port in free_ports(2))
        self.file.write_text(json.dumps({
            "scope": "shop", "name": name, store: settings,
            "restapi": {"listen": api, "connect_address": api},
            # Patroni accepts no shorter TTL.
            "bootstrap": {"dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 9},
                          "initdb": ["no-sync", "data-checksums", {"auth": "trust"}]},
            "watchdog": {"mode": "off"},
            "postgresql": {
                "listen": self.address, "connect_address": self.address, "data_dir": str(directory / name),
                "pgpass": str(directory / f"{name}.pgpass"), "use_pg_rewind": True,
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "parameters": {"unix_socket_directories": "", "fsync": "off", "dynamic_shared_memory_type": "sysv"}}}))
        self.process = None

    def start(self, cleanup):
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([*OWN_MACHINE, sys.executable, "-m", "patroni", self.file], stdout=log,
                                            stderr=log, start_new_session=True)
        cleanup.callback(self.kill)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def sql(self, statement):
        """Returns the output of a statement, which is empty after an error."""
        command = ["psql", f"postgresql://postgres@{self.address}", "-XAt", "--command", statement]
        return subprocess.run(command, capture_output=True, text=True, timeout=WITHIN_S).stdout.strip()

    def patronictl(self, *words):
        command = [sys.executable, "-c", "from patroni.ctl import ctl; ctl()", "--config-file", self.file, *words]
        return subprocess.check_output(command, timeout=WITHIN_S)

    def until_leading(self, cycles):
        """Waits until Patroni has confirmed its lock this many more times."""
        def count():
            return self.log.read_text().count("the leader with the lock")
        goal = count() + cycles
        until(f"{self.name} confirms its lock", lambda: count() >= goal)


def check_replication(primary, replica, event):
    until(f"{primary.name} writes after {event}", lambda: primary.sql(f"INSERT INTO events VALUES ('{event}')"))
    until(f"{replica.name} follows after {event}", lambda: event in replica.sql("TABLE events"))
    check(replica.sql("SELECT pg_is_in_recovery()") == "t", f"{replica.name} follows {primary.name} after {event}")


def script(cleanup, directory):
    cluster = Endpoints(cleanup, directory)
    token = cluster.create_token("patroni", "patroni:write")
    etcdctl = Etcdctl(cluster.nodes, token)
    etcd3 = {"hosts": cluster.addresses, "username": "patroni", "password": token}
    first = Server("pg1", directory, etcd3)
    first.start(cleanup)
    first.until_leading(1)
    first.sql("CREATE TABLE events (name text)")
    second = Server("pg2", directory, etcd3)
    second.start(cleanup)
    check_replication(first, second, "the start")

    lock = etcdctl.json("get /service/shop/leader")["kvs"]
    # This hits the keyspace's leader and the node that Patroni uses, and lasts longer than the TTL.
    for node in cluster.nodes:
        with cluster.without(node):
            first.until_leading(4)
            check_replication(first, second, f"the kill of {node.name}")
    check(etcdctl.json("get /service/shop/leader")["kvs"] == lock, "pg1 still has its first lock and lease")
    check("demot" not in first.log.read_text().lower(), "pg1 was never demoted")
    first.patronictl("edit-config", "--force", "--pg", "work_mem=7MB")
    check(until("pg2 reloads", lambda: second.sql("SHOW work_mem") == "7MB"), "patronictl changes a setting")

    events = first.sql("TABLE events")
    first.kill()
    until("pg2 is promoted", lambda: second.sql("SELECT pg_is_in_recovery()") == "f")
    check(second.sql("TABLE events") == events, "pg2 takes over with all rows after the kill of pg1")
    first.start(cleanup)
    check_replication(second, first, "the failover")
    roles = {member["Member"]: member["Role"] for member in json.loads(second.patronictl("list", "--format=json"))}
    check(roles == {"pg1": "Replica", "pg2": "Leader"}, f"patronictl lists {roles}")
    cluster.must_run()


if __name__ == "__main__":
    run_scenario(script, seconds_max=500)

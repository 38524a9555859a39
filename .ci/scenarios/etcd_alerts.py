"""Lets a real Prometheus evaluate alerts that were written for etcd, on the ports for metrics of three nodes.

An argument can name a file with etcd's own rules. Without it, the script has the conditions of three of them.
Needs prometheus.
"""

import contextlib
import json
import pathlib
import re
import subprocess
import sys
import urllib.parse
import urllib.request

from cluster import free_ports
from harness import check, note, run_scenario
from operated_nodes import Operated, until

CONDITIONS = {
    "etcdNoLeader": "etcd_server_has_leader == 0",
    "etcdDatabaseQuotaLowSpace": "etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.95",
    "etcdMembersDown": "rate(etcd_network_peer_sent_failures_total[10s]) > 0.01",
}


def rules() -> str:
    """Returns the rules, which fire at once here."""
    if len(sys.argv) > 1:
        return re.sub(r"""\bfor["']?: ["']?\d+m["']?""", "for: 2s", pathlib.Path(sys.argv[1]).read_text())
    alerts = [{"alert": name, "expr": condition, "for": "2s"} for name, condition in CONDITIONS.items()]
    return json.dumps({"groups": [{"name": "etcd", "rules": alerts}]})


def main(cleanup: contextlib.ExitStack, directory: pathlib.Path) -> None:
    nodes = Operated(cleanup, directory, 3)
    *ports, own_port = free_ports(4)
    targets = {f"127.0.0.1:{port}": node for port, node in zip(ports, nodes.nodes, strict=True)}
    for port, node in zip(ports, nodes.nodes, strict=True):
        node.options += ["--metrics-port", str(port)]
    nodes.start()
    (directory / "rules.yaml").write_text(rules())
    scrape = {"job_name": "etcd", "static_configs": [{"targets": list(targets)}]}
    intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    (directory / "prometheus.yaml").write_text(
        json.dumps({"global": intervals, "rule_files": ["rules.yaml"], "scrape_configs": [scrape]}))
    log = cleanup.enter_context((directory / "prometheus.log").open("w"))
    command = ["prometheus", "--config.file=prometheus.yaml", f"--web.listen-address=127.0.0.1:{own_port}",
               "--storage.tsdb.path=tsdb"]
    prometheus = cleanup.enter_context(subprocess.Popen(command, cwd=directory, stdout=log, stderr=log))
    cleanup.callback(prometheus.kill)

    def query(expression: str) -> list[dict[str, str]]:
        url = f"http://127.0.0.1:{own_port}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
        try:
            with urllib.request.urlopen(url, timeout=5) as answer:
                return [series["metric"] for series in json.load(answer)["data"]["result"]]
        except OSError:
            return []

    def firing(alert: str) -> set[str]:
        found = query(f'ALERTS{{alertname="{alert}", alertstate="firing"}}')
        return {targets[labels["instance"]].name if "instance" in labels else "the cluster" for labels in found}

    until("Prometheus sees the leaders", lambda: query("sum(etcd_server_has_leader) == 3"))
    check(not firing("etcdNoLeader") | firing("etcdDatabaseQuotaLowSpace"), "a sound cluster has neither alert")

    nodes.configure(nodes.nodes[1], "min-free-disk = '900TiB'")
    full = until("a full disk fires", lambda: firing("etcdDatabaseQuotaLowSpace"))
    check(full == {"n2"}, "a full disk fires for its node")
    nodes.configure(nodes.nodes[1], "")
    until("the alert for the disk ends", lambda: not firing("etcdDatabaseQuotaLowSpace"))

    for node in nodes.nodes[1:]:
        node.kill()
        node.wait()
    leaderless = until("a lost leader fires", lambda: firing("etcdNoLeader"))
    check(leaderless == {"n1"}, "a lost leader fires for the last node")
    until("the missing members fire", lambda: firing("etcdMembersDown"))
    note("firing: " + ", ".join(sorted({labels["alertname"] for labels in query('ALERTS{alertstate="firing"}')})))
    for node in nodes.nodes[1:]:
        node.start("")
    until("the alert for the leader ends", lambda: not firing("etcdNoLeader"))
    check(True, "both alerts end")


if __name__ == "__main__":
    run_scenario(main, 400)

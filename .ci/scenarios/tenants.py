"""Runs Celery, Patroni and OpenTofu for many tenants in every mix, with the settings that `drey tenant create` prints.

All programs use the same names for their keys, so only their homes keep them apart. Their grants change meanwhile.

usage: tenants.py [COUNT]
"""

import contextlib
import json
import os
import random
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from etcd_endpoints import Endpoints
from etcd_patroni import Server
from harness import Failed, check, note, run_scenario
from job_applications import kill_with_children
from resp import Connection

QUOTA_BYTES = 1 << 20
WITHIN_S = 600
MIXES = [["celery"], ["tofu"], ["patroni"], ["celery", "tofu"], ["tofu"], ["celery"], ["celery", "patroni", "tofu"],
         ["tofu"], ["patroni", "tofu"], ["celery", "patroni"]]
# Before homes, a grant for one of these moved a program.
SHARED = ["etcd:read", "consul:read", "shared:write", "default:read"]
HERE = Path(__file__).parent


class Tenant:
    def __init__(self, cleanup: contextlib.ExitStack, cluster: Endpoints, directory: Path, number: int) -> None:
        self.cleanup, self.cluster, self.name = cleanup, cluster, f"team-{number}"
        self.programs = MIXES[number % len(MIXES)]
        self.directory = directory / self.name
        self.directory.mkdir()
        second = f"--redis-bucket {self.name}-jobs" if "celery" in self.programs and len(self.programs) > 1 else ""
        self.created = json.loads(cluster.drey(f"tenant create {self.name} --max-bytes 1MiB {second} --output json"))
        self.environment = {**os.environ, **self.created["settings"], "TENANT": self.name, "PYTHONPATH": str(HERE),
                            "HOME": str(self.directory), "C_FORCE_ROOT": "yes"}
        self.patroni: Server | None = None

    def run(self, *words: str) -> str:
        done = subprocess.run(words, cwd=self.directory, env=self.environment, capture_output=True, text=True,
                              timeout=WITHIN_S, check=False)
        if done.returncode:
            raise Failed(f"{self.name}: {words} has exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def start(self) -> None:
        if "celery" in self.programs:
            command = [sys.executable, "-m", "celery", "--app", "tenant_tasks", "worker", "--pool", "solo"]
            with (self.directory / "celery.log").open("ab") as log:
                worker = subprocess.Popen(command, env=self.environment, stdout=log, stderr=log, start_new_session=True)
            self.cleanup.callback(kill_with_children, worker)
        if "tofu" in self.programs:
            (self.directory / "main.tf.json").write_text(json.dumps({
                "terraform": {"backend": {"consul": {"path": "tofu/state"}}},
                "resource": {"terraform_data": {"one": {"input": self.name}}}}))
            self.run("tofu", "init")
            self.run("tofu", "apply", "-auto-approve")
        if "patroni" in self.programs:
            settings = {"hosts": self.cluster.addresses, "username": self.name, "password": self.created["token"]}
            self.patroni = Server("pg1", self.directory, settings)
            self.patroni.start(self.cleanup)
            self.patroni.until_leading(1)

    def sees_its_data(self) -> bool:
        seen = []
        if "celery" in self.programs:
            seen.append(self.run(sys.executable, "-m", "tenant_tasks") == self.name)
        if "tofu" in self.programs:
            seen.append("No changes" in self.run("tofu", "plan"))
        if self.patroni:
            self.patroni.until_leading(1)
            seen.append(self.patroni.log.read_text().count("initialized a new cluster") == 1)
        return all(seen)

    def is_stopped_at_quota(self) -> bool:
        redis = Connection(self.cluster.addresses[0])
        redis.call("AUTH", self.created["token"])
        is_accepted = redis.call("SELECT", 1)[0] != "-" or redis.call("SET", "large", "x" * (QUOTA_BYTES + 1))[0] != "-"
        value_bytes = QUOTA_BYTES // 8
        written = sum(redis.call("SET", f"filler-{number}", "x" * value_bytes)[0] != "-" for number in range(40))
        return not is_accepted and 0 < written * value_bytes <= QUOTA_BYTES + value_bytes


def change_grants(cluster: Endpoints, tenants: list[Tenant], stopped: threading.Event) -> int:
    """Adds and removes grants and roles at random. Returns the number of changes."""
    chance = random.Random(1)
    granted: set[tuple[str, str]] = set()
    changes = 0
    while not stopped.wait(0.2):
        change = (chance.choice(tenants).name, chance.choice([*(f"grant {grant}" for grant in SHARED), "role shared"]))
        cluster.drey(f"token update {change[0]} --{'remove-' if change in granted else ''}{change[1]}")
        granted ^= {change}
        changes += 1
    return changes


def script(cleanup: contextlib.ExitStack, directory: Path) -> None:
    cluster = Endpoints(cleanup, directory)
    cluster.create_token("probe", "etcd:read")
    cluster.drey("role create shared --grant etcd:write --grant consul:write")
    tenants = [Tenant(cleanup, cluster, directory, number) for number in range(int((sys.argv[1:] or [50])[0]))]
    stopped = threading.Event()
    with ThreadPoolExecutor(3) as pool:
        changing = pool.submit(change_grants, cluster, tenants, stopped)
        try:
            list(pool.map(Tenant.start, tenants))
            note(f"{sum(len(tenant.programs) for tenant in tenants)} programs have started")
            for tenant in tenants:
                cluster.drey(f"token update {tenant.name} --grant etcd/shared:read --grant consul/shared:read")
            lost = [tenant.name for tenant, sees in zip(tenants, pool.map(Tenant.sees_its_data, tenants), strict=True)
                    if not sees]
        finally:
            stopped.set()
        check(not lost, f"{len(tenants)} tenants see their data after {changing.result()} changes; exceptions: {lost}")
    buckets = [json.loads(line) for line in cluster.drey("ls").splitlines()]
    strays = [one["name"] for one in buckets if one["keys_estimate"] and not one["name"].startswith("team-")]
    check(not strays, f"no program has written to a shared bucket; exceptions: {strays}")
    for tenant in tenants:
        # For an identity without a home, this grant covers 16 buckets.
        cluster.drey(f"token update {tenant.name} --grant @redis:write")
    check(all(tenant.is_stopped_at_quota() for tenant in tenants), "each tenant is stopped at its quota")
    cluster.must_run()


if __name__ == "__main__":
    run_scenario(script, seconds_max=2_400)

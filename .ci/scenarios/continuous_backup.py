"""Continuous backups to a real server of S3: a disaster, a flushed queue, errors, and archives.

The arguments select parts. `cost` and `size` only run when they are named, and need an optimized program.
"""

import contextlib
import datetime
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import time

from cluster import PROGRAM, Cluster
from etcd_kubernetes import API_SERVER_TLS, DREY_TLS, output_of
from harness import Failed, check, note, run_scenario
from job_applications import Application
from kubernetes_features import CONFIG_MAPS
from kubernetes_plane import CALL_ERRORS, ApiServer, create_credentials, name_of, version_of
from kubernetes_plane import until as until_served
from moves import Drey, until
from redis_move import repeating
from resp import Connection
from s3_server import BUCKET, KEY_ID, SECRET, S3Server

URL = f"s3://{BUCKET}/drey"
PLANE = "plane"
MISSING_S_MAX = 10
JOBS_PER_S = 50
# Long enough for the backup to count as late.
OUTAGE_S = 35


def time_text(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).isoformat(timespec="milliseconds")


def until_shipped(must):
    began_ms = time.time() * 1_000
    until("the backup has all writes", lambda: (must("cluster")["backup"]["latest_ms"] or 0) > began_ms)


class Site:
    """Three nodes with TLS, a control plane of Kubernetes with a certificate, and BullMQ with a token."""

    def __init__(self, cleanup, directory):
        self.cleanup, self.directory = cleanup, directory
        names = ("n1", "n2", "n3")
        for words in [("ca",), *(("node", name, "127.0.0.1") for name in names), ("client", PLANE)]:
            output_of(PROGRAM, "cert", *words, "--dir", directory)
        create_credentials(directory)
        options = ["--min-free-disk", "0", "--allow-plaintext"]
        self.cluster = Cluster(directory, [directory / name for name in names], options)
        cleanup.callback(self.cluster.kill)
        for node in self.cluster.nodes:
            node.options += self.tls(DREY_TLS, node.name)
        self.servers = ",".join(node.address for node in self.cluster.nodes)
        self.said = []

    def tls(self, flags, holder):
        files = ("ca.crt", f"{holder}.crt", f"{holder}.key")
        return [f"{flag}={self.directory / file}" for flag, file in zip(flags, files, strict=True)]

    def run(self, *words):
        command = [PROGRAM, "--server", self.servers, "--timeout", "60s", *self.tls(DREY_TLS, "n1"), *map(str, words)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)
        self.said.append(done.stdout + done.stderr)
        return done

    def must(self, *words):
        done = self.run("--output", "json", *words)
        if done.returncode:
            raise Failed(f"drey {words}: {done.stderr}")
        return json.loads(done.stdout)

    def until_healthy(self):
        until("the cluster is healthy", lambda: self.run("cluster", "--check").returncode == 0)
        until("the cluster has its format", lambda: self.must("cluster").get("next_format") is None)

    def start_api_server(self, name):
        urls = ",".join(f"https://{node.address}" for node in self.cluster.nodes)
        server = ApiServer(
            self.cleanup, self.directory, name, f"--etcd-servers={urls}", *self.tls(API_SERVER_TLS, PLANE)
        )
        server.until_ready()
        return server

    def ask(self, *words):
        connection = Connection(self.cluster.nodes[0].address)
        with connection.socket, connection.input:
            return connection.pipeline([("AUTH", os.environ["PASSWORD"]), words])[1][1]


class Writers:
    """Adds jobs and objects, and notes when each was acknowledged."""

    def __init__(self, application, server):
        self.application, self.server = application, server
        self.producer = application.start("produce", "sentinel")
        self.sent, self.jobs, self.objects, self.tried = 0, {}, {}, 0

    def add_job(self):
        self.producer.stdin.write(b"%d\n" % self.sent)
        self.sent += 1

    def note_jobs(self):
        now = time.time()
        for name in self.application.acknowledged():
            self.jobs.setdefault(name, now)

    def add_object(self):
        self.tried += 1
        with contextlib.suppress(*CALL_ERRORS):
            created = self.server.create(CONFIG_MAPS, f"map-{self.tried}", data={"number": str(self.tried)})
            self.objects[name_of(created)] = (time.time(), version_of(created))

    @contextlib.contextmanager
    def running(self):
        with repeating(self.add_job, 1 / JOBS_PER_S), repeating(self.note_jobs, 0.1), repeating(self.add_object, 0.1):
            yield


def disturb(site, s3):
    for node in site.cluster.nodes:
        node.kill()
        node.wait()
        time.sleep(5)
        node.start(site.cluster.members)
        site.until_healthy()
    until_shipped(site.must)
    check(not site.must("backup", "status")["gaps"], "the backup has no gap after each leader was killed")

    s3.stop()
    site.cluster.nodes[0].kill()
    site.cluster.nodes[0].wait()
    site.cluster.nodes[0].start(site.cluster.members)
    time.sleep(OUTAGE_S)
    late = site.run("--output", "text", "backup", "status")
    check(
        late.returncode == 3 and "only up to" in late.stdout and "cannot reach S3" in late.stdout,
        late.stdout.splitlines()[-1],
    )
    check("LATE" in site.run("--output", "text", "cluster").stdout, "`drey cluster` says so, too")
    s3.start()
    until_shipped(site.must)
    status = until("the problem ends", lambda: (status := site.must("backup", "status"))["problem"] is None and status)
    check(not status["gaps"] and not status["is_late"], "the backup has caught up, without a gap")


def flush(site, key):
    """The producer is idle, so the queue is known."""
    time.sleep(1.5)
    waiting = site.ask("LRANGE", "bull:jobs:wait", 0, -1)
    flushed = time.time()
    site.ask("FLUSHALL")
    site.must("backup", "restore", URL, "--key-file", key, "--at", time_text(flushed - 1), "default", "--replace")
    check(
        waiting and site.ask("LRANGE", "bull:jobs:wait", 0, -1) == waiting,
        f"a flushed queue is back as of a second before, with {len(waiting)} jobs, after {time.time() - flushed:.1f} s",
    )


def disaster(cleanup, directory):
    s3, site, key = S3Server(cleanup, directory), Site(cleanup, directory), directory / "key"
    site.cluster.start()
    site.until_healthy()
    site.must("token", "create", "root", "--admin")
    site.must("token", "create", PLANE, "--certificate", "--grant", f"{PLANE}:admin")
    token = site.must("token", "create", "jobs", "--grant", "*:write")["token"]
    os.environ.update(SENTINELS=site.servers, PASSWORD=token)
    site.must("backup", "to", URL, "--encrypt-to", site.must("backup", "key", key)["public_key"])
    server, application = site.start_api_server("before"), Application(cleanup, directory, "bullmq")
    server.start_controllers()
    writers, worker = Writers(application, server), application.start("work", "sentinel")
    with writers.running():
        disturb(site, s3)
        worker.terminate()
        worker.wait(60)
        time.sleep(2)
    until("all jobs are added", lambda: len(application.acknowledged()) == writers.sent)
    flush(site, key)
    with writers.running():
        time.sleep(MISSING_S_MAX + 2)
        site.cluster.kill()
        lost = time.time()
        server.process.kill()
        writers.producer.kill()
    for node in site.cluster.nodes:
        shutil.rmtree(node.data_dir)

    site.cluster.start()
    site.until_healthy()
    restored = site.must("backup", "restore", URL, "--key-file", key)
    check(restored["identities"] == 3, f"one command fills new nodes: {restored}")
    server = site.start_api_server("after")
    found = {name_of(item): item for item in until_served("the list", lambda: server.get(CONFIG_MAPS))["items"]}
    missing = [at for name, (at, _) in writers.objects.items() if name not in found]
    check(
        lost - min(missing, default=lost) <= MISSING_S_MAX,
        f"Kubernetes has {len(found)} objects, and lacks those of the last {lost - min(missing, default=lost):.1f} s",
    )
    highest = max(version for _, version in writers.objects.values())
    check(version_of(server.create(CONFIG_MAPS, "new")) > highest, "its revisions go on above the lost ones")
    application.start("work", "sentinel")
    until("the queue is empty", lambda: site.ask("EXISTS", "bull:jobs:wait", "bull:jobs:active") == b"0")
    runs = set(application.runs())
    missing = [at for name, at in writers.jobs.items() if name not in runs]
    check(
        lost - min(missing, default=lost) <= MISSING_S_MAX,
        f"BullMQ has run {len(runs)} jobs, and lacks those of the last {lost - min(missing, default=lost):.1f} s",
    )
    check(site.run("backup", "verify", URL, "--key-file", key).returncode == 0, "all objects are undamaged")
    texts = [*site.said, *(node.log.read_text() for node in site.cluster.nodes)]
    secrets = [KEY_ID, SECRET, key.read_text().split()[-1]]
    check(not any(secret in text for secret in secrets for text in texts), "no log, status or error has a secret")


@contextlib.contextmanager
def variable(name, value):
    before, os.environ[name] = os.environ[name], value
    try:
        yield
    finally:
        os.environ[name] = before


def check_refusal(done, expected):
    why = re.search("why: (.*)", done.stderr)
    check(done.returncode and expected in done.stderr and SECRET not in done.stderr, f"refused: {why and why[1]}")


def errors(cleanup, directory):
    s3, drey = S3Server(cleanup, directory), Drey(cleanup, directory)
    check_refusal(drey.run("backup", "to", "s3://company/drey?secret=1"), "takes no credentials")
    check_refusal(drey.run("backup", "verify", "s3://nowhere/drey"), "no bucket nowhere")
    check_refusal(drey.run("backup", "verify", URL), "neither an archive nor a continuous backup")
    for name, value, expected in [
        ("AWS_ACCESS_KEY_ID", "", "there are no credentials"),
        ("AWS_SECRET_ACCESS_KEY", "wrong", "does not accept the credentials"),
    ]:
        with variable(name, value):
            check_refusal(drey.run("backup", "verify", URL), expected)
            check_refusal(Drey(cleanup, directory).run("backup", "to", URL), expected)

    drey.must("backup", "to", URL)
    until_shipped(drey.must)
    for number in range(3):
        drey.ask("SET", number, "value")
        until_shipped(drey.must)
    group = drey.must("ls")["group"]
    listed = s3.call("GET", "?list-type=2").decode()
    segments = re.findall(rf"<Key>([^<]*/group-{group}-of[^<]*/log-[^<]*)</Key>", listed)
    # Other objects come first in each list, and fill more than a page.
    folder = segments[0].rsplit("/", 1)[0]
    s3.call("PUT", f"/{folder}/foreign-[1-1100]", "--data", "1")
    check(drey.must("backup", "restore", URL, "default=paged")["keys"] == 3, "a restore reads all pages of a list")
    drey.must("backup", "to", "none")
    object_bytes = bytearray(s3.call("GET", f"/{segments[1]}"))
    object_bytes[20] ^= 1
    (directory / "flipped").write_bytes(object_bytes)
    s3.call("PUT", f"/{segments[1]}", "--upload-file", directory / "flipped")
    check_refusal(drey.run("backup", "restore", URL, "default=flipped"), "its checksum is wrong")
    s3.call("DELETE", f"/{segments[1]}")
    check_refusal(drey.run("backup", "restore", URL, "default=holed"), "is missing")

    drey.must("backup", "to", URL, "--keep", "1s")
    until("retention", lambda: s3.call("GET", f"/{segments[0]}") is None)
    check(s3.call("GET", f"/{folder}/foreign-1") == b"1", "retention removes old objects, and leaves others")
    check(drey.must("backup", "restore", URL, "default=mended")["keys"] == 3, "a new base has replaced the hole")


def fill(drey, keys, value_bytes, first=0):
    for begin in range(first, first + keys, 100):
        drey.ask_all([("SET", f"key:{number}", os.urandom(value_bytes)) for number in range(begin, begin + 100)])


def archives(cleanup, directory):
    S3Server(cleanup, directory)
    drey, key = Drey(cleanup, directory), directory / "key"
    # More than one part of an upload.
    fill(drey, 400, 100_000)
    public = drey.must("--output", "json", "backup", "key", key)["public_key"]
    saved = drey.must("backup", "save", f"s3://{BUCKET}/archives/", "--encrypt-to", public)["file"]
    check_refusal(drey.run("backup", "verify", f"s3://{BUCKET}/archives"), saved)
    check_refusal(drey.run("backup", "verify", saved), "is encrypted")
    check(
        drey.must("backup", "restore", saved, "--key-file", key, "default=copy")["keys"] == 400, f"{saved} is restored"
    )


class Nodes(Drey):
    """Runs commands on a cluster."""

    def __init__(self, cluster):
        self.address = ",".join(node.address for node in cluster.nodes)


def cost(cleanup, directory):
    """Alternates runs of `drey bench` with and without an encrypted backup. S3 shares the cores."""
    S3Server(cleanup, directory)
    cluster = Cluster(directory, [directory / name for name in ("n1", "n2", "n3")])
    cleanup.callback(cluster.kill)
    cluster.start()
    drey = Nodes(cluster)
    until("the cluster is healthy", lambda: drey.run("cluster", "--check").returncode == 0)
    public = drey.must("--output", "json", "backup", "key", directory / "key")["public_key"]
    rates = {"none": [], URL: []}
    for _ in range(int(os.environ.get("PAIRS", "7"))):
        for place, found in rates.items():
            until(
                "the setting",
                lambda place=place: drey.run("backup", "to", place, "--encrypt-to", public).returncode == 0,
            )
            if place != "none":
                until_shipped(drey.must)
            found.append(put_rate(drey))
    note(f"puts a second: {rates}")
    ratio = statistics.median(on / off for off, on in zip(*rates.values(), strict=True))
    check(ratio >= 0.9, f"with the backup, writers have {ratio:.2f} of their rate")


def put_rate(drey):
    report = drey.must("bench", "--duration", "10s", "--warmup", "1s", "--output", "json")
    return round(report["ops_per_second"])


def size(cleanup, directory):
    """Restores GIB GiB, 10 by default, and watches the memory of the command and of the node."""
    S3Server(cleanup, directory)
    old, gib = Drey(cleanup, directory), float(os.environ.get("GIB", "10"))
    value_bytes = 10_000
    keys = int(gib * 2**30 / value_bytes) // 100 * 100
    fill(old, keys, value_bytes)
    began = time.monotonic()
    old.must("backup", "to", URL)
    while not old.must("cluster")["backup"]["latest_ms"]:
        time.sleep(1)
    note(f"the first base takes {time.monotonic() - began:.0f} s")
    until_shipped(old.must)
    old.node.kill()
    old.node.wait()
    shutil.rmtree(old.node.data_dir)
    new, began, samples = Drey(cleanup, directory), time.monotonic(), []
    restore = subprocess.Popen(new.command("backup", "restore", URL), stdout=subprocess.PIPE)
    cleanup.callback(restore.kill)
    with repeating(lambda: samples.append([resident_mib(restore), resident_mib(new.node.process)]), 0.5):
        restored = json.loads(restore.communicate()[0])
    check(restored["keys"] == keys, f"{gib} GiB are restored in {time.monotonic() - began:.0f} s")
    for name, series in zip(("the command", "the node"), zip(*samples, strict=True), strict=True):
        tenth = len(series) // 10 + 1
        note(
            f"most MiB of {name} in each tenth: {[max(series[at : at + tenth]) for at in range(0, len(series), tenth)]}"
        )


def resident_mib(process):
    with open(f"/proc/{process.pid}/statm") as statm:
        return int(statm.read().split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20


def script(_cleanup, directory):
    parts = {part.__name__: part for part in (errors, archives, disaster, cost, size)}
    for name in sys.argv[1:] or ("errors", "archives", "disaster"):
        with contextlib.ExitStack() as cleanup:
            parts[name](cleanup, directory)
        shutil.rmtree(directory / "s3")
        (directory / "key").unlink(missing_ok=True)


if __name__ == "__main__":
    run_scenario(script, seconds_max=3_000)

"""Moves keys and a control plane of Kubernetes between etcd and drey, as snapshots and directories."""

import json
import random
import subprocess
import time
import zipfile

from etcd_calls import Calls
from etcd_import import EVERYTHING, check_equal, events_of, leases_of, put_leased, records_of, revision_of
from etcd_peer import Etcd, programs, start_etcd
from harness import check, run_scenario
from kubernetes_plane import CORE, ApiServer, create_credentials
from moves import Drey


def tool(name, *words):
    return subprocess.run([programs() / name, *map(str, words)], check=True, capture_output=True, text=True).stdout


def save(address, file):
    tool("etcdctl", "--endpoints", address, "snapshot", "save", file)
    return file


def restore(cleanup, directory, file, name, *options):
    etcd = Etcd(directory, name=name)
    cluster = [option for option in etcd.options if option.startswith(("--name", "--initial-"))]
    tool("etcdutl", "snapshot", "restore", file, "--data-dir", etcd.data_dir, *cluster, *options)
    cleanup.callback(etcd.kill)
    etcd.start()
    return etcd


def fill(etcd):
    """Returns the compacted revision."""
    chosen = random.Random(1)
    for first in range(0, 25_000, 100):
        puts = [{"key": b"row/%05d" % number, "value": chosen.randbytes(100)} for number in range(first, first + 100)]
        etcd("Txn", success=[{"request_put": put} for put in puts])
    etcd("Put", key=b"large", value=chosen.randbytes(1_400_000))
    put_leased(etcd, b"old", 3_600)
    compacted = etcd("DeleteRange", key=b"row/00001", range_end=b"row/00005").header.revision
    etcd("Compact", revision=compacted, physical=True)
    etcd("LeaseRevoke", ID=put_leased(etcd, b"revoked", 3_600))
    etcd("LeaseGrant", TTL=900, ID=-1)
    etcd("DeleteRange", key=b"row/01", range_end=b"row/03")
    for number in range(300):
        etcd("Put", key=b"row/%05d" % (number % 7), value=b"%d" % number, lease=-(number % 2))
    return compacted


def check_same(expected, actual, what):
    def state(calls):
        return {"revision": revision_of(calls), "records": records_of(calls), "leases": leases_of(calls)}

    check_equal(state(expected), state(actual), what)


def refuse_bad_files(drey, file):
    whole = file.read_bytes()
    for data, words in (
        (whole[:-100], "cut off"),
        (whole[:40_960], "cut off"),
        (whole[:50_000] + bytes([whole[50_000] ^ 1]) + whole[50_001:], "checksum"),
    ):
        file.with_name("bad").write_bytes(data)
        done = drey.run("import", file.with_name("bad"))
        check(
            done.returncode == 2 and words in done.stderr and "etcd" not in drey.run("ls").stdout, f"{words}: no change"
        )


def keys(cleanup, directory):
    server = start_etcd(cleanup, directory)
    etcd, drey = Calls(server.address), Drey(cleanup, directory)
    compacted = fill(etcd)
    file, url = save(server.address, directory / "etcd.db"), f"etcd://{server.address}"
    refuse_bad_files(drey, file)
    for source in (file, url):
        survey = drey.must("import", source, "--dry-run")
        check((survey["keys"], survey["leases"]) == (len(records_of(etcd)), 2), f"a dry run counts: {survey}")
    for pause_s in (0.1, 0.3, 0.5, 0.7):
        with subprocess.Popen(drey.command("import", file), stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            time.sleep(pause_s)
            process.kill()
    done = drey.run("import", file)
    check(done.returncode == 0 or "in use" in done.stderr, "the same command continues after kills, unless it was done")
    copy, last = Calls(drey.address), revision_of(etcd)
    check_same(etcd, copy, "a snapshot arrives with its revisions and leases")
    check_equal(*(events_of(calls, compacted + 1, last) for calls in (etcd, copy)), "and with its changes")
    check(all(drey.run("compare", source).returncode == 0 for source in (file, url)), "drey compare agrees")
    shown = json.loads(drey.run("scan", "etcd", "--prefix", "old/1").stdout)
    check(3_000_000 < shown["ttl_ms"] <= 3_600_000, "a lease shows as a time to live")

    saved = save(drey.address, directory / "drey.db")
    check(
        json.loads(tool("etcdutl", "snapshot", "status", saved, "-w", "json"))["revision"] == last,
        "etcdutl reads drey's",
    )
    back = Calls(restore(cleanup, directory, saved, "back").address)
    check_same(etcd, back, "etcd starts from drey's snapshot")
    for calls in (etcd, back):
        calls("Put", key=b"row/00003", value=b"later")
        calls("LeaseRevoke", ID=-1)
        calls(
            "Compact", revision=calls("DeleteRange", key=b"row/1", range_end=b"row/24").header.revision, physical=True
        )
    check_same(etcd, back, "and goes on like the original, also through a compaction")
    done = drey.run("compare", url, "--output", "text")
    check(done.returncode == 3 and "`row/10000` is only in drey" in done.stdout, "drey compare names differences")
    again = Drey(cleanup, directory)
    with zipfile.ZipFile(directory / "k3s.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.write(saved, "on-demand-server-1700000000")
    again.must("import", archive.filename)
    check_same(copy, Calls(again.address), "drey reads its own snapshot, zipped as by k3s")
    bumped = restore(cleanup, directory, saved, "bumped", "--bump-revision", 1_000, "--mark-compacted")
    again.must("import", "bumped", save(bumped.address, directory / "bumped.db"))
    check(again.run("compare", "bumped", f"etcd://{bumped.address}").returncode == 0, "and one with a raised revision")
    directories(server, again)


def directories(server, drey):
    check(
        "etcd runs on it" in drey.run("import", "stopped", server.data_dir).stderr, "a running etcd's files are refused"
    )
    server.kill()
    server.options.append("--backend-batch-interval=1h")
    server.start()
    etcd = Calls(server.address)
    etcd("Put", key=b"only in the log")
    server.kill()
    check("did not stop cleanly" in drey.run("import", "stopped", server.data_dir).stderr, "so are a crashed one's")
    server.start()
    count = Calls(server.address)("Range", **EVERYTHING, count_only=True).count
    server.process.terminate()
    server.process.wait()
    drey.must("import", "stopped", server.data_dir)
    check(drey.run("scan", "stopped", "--count").stdout.strip() == str(count), "a stopped one's arrive")


def objects_of(api):
    paths = [f"/api/v1/{kind}" for kind in ("configmaps", "secrets", "namespaces", "events")]
    paths += ["/apis/rbac.authorization.k8s.io/v1/clusterroles", "/apis/apps/v1/deployments"]
    return {path: api.get(path)["items"] for path in paths}


def control_plane(cleanup, directory):
    def serve(name, address, expected):
        api = ApiServer(cleanup, directory, f"api-{name}", f"--etcd-servers=http://{address}")
        api.until_ready()
        if expected:
            found = objects_of(api)
            lost = [
                item["metadata"]["name"]
                for path, items in expected.items()
                for item in items
                if item not in found[path]
            ]
            check(not lost, f"on {name}, all {sum(map(len, expected.values()))} objects are the same {lost or ''}")
        for number in range(100):
            api.create(f"{CORE}/configmaps", f"{name}-{number}", data={"a": "x" * number})
        api.create(f"{CORE}/secrets", name, stringData={"a": name})
        api.create(f"{CORE}/events", name, involvedObject={"namespace": "default"})
        api.call("DELETE", f"{CORE}/configmaps/{name}-7")
        found = objects_of(api)
        api.process.kill()
        api.process.wait()
        return found

    create_credentials(directory)
    etcd, drey = start_etcd(cleanup, directory, name="plane"), Drey(cleanup, directory)
    objects = serve("etcd", etcd.address, None)
    drey.must("import", save(etcd.address, directory / "plane.db"))
    objects = serve("drey", drey.address, objects)
    serve("back", restore(cleanup, directory, save(drey.address, directory / "back.db"), "plane-back").address, objects)


def script(cleanup, directory):
    keys(cleanup, directory)
    control_plane(cleanup, directory)


if __name__ == "__main__":
    run_scenario(script, seconds_max=900)

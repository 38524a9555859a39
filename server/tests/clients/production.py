"""Follows docs/production.md: runs every block of the page in order.

Commands that start a node run in the background. All others must succeed. A local directory stands in for the
shared one of the backup.
"""

import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile
import time

import grpc_tools
from grpc_tools import protoc

REPOSITORY = pathlib.Path.cwd()
PAGE = REPOSITORY / "docs/production.md"
SHARED_DIRECTORY = "/mnt/backups"
WITHIN_S = 60

nodes = []


def fail(why):
    for log in sorted(pathlib.Path().glob("log-*")):
        print(log, *log.read_text().splitlines()[-5:], sep="\n  ", file=sys.stderr)
    sys.exit(f"FAILED: {why}")


def shell(text):
    """Runs commands in a shell with the variables that earlier ones exported."""
    script = f"set -eo pipefail\n{text}\nexport -p > environment\n"
    return subprocess.run(["bash", "-c", f"[ ! -e environment ] || . ./environment\n{script}"], capture_output=True, text=True)


def type_shell(block):
    starts = [line for line in block.splitlines() if line.startswith("drey start")]
    for line in starts:
        log = open(f"log-{len(nodes) + 1}", "w")
        nodes.append(subprocess.Popen(shlex.split(line), stdout=log, stderr=log))
    if starts:
        return wait_for_cluster()
    # The first full backup takes a moment.
    may_wait = block.startswith("drey backup verify")
    deadline = time.monotonic() + WITHIN_S
    while (done := shell(block)).returncode:
        if not may_wait or time.monotonic() > deadline:
            fail(f"{block}{done.stdout}{done.stderr}")
        time.sleep(1)
    print(f"ok    {block.splitlines()[0]} …")
    return done.stdout


def wait_for_cluster():
    """Waits until the three nodes form a cluster."""
    deadline = time.monotonic() + WITHIN_S
    ask = "drey cluster --server 10.0.0.1:9000 --tls-ca ca.crt --tls-cert app.crt --tls-key app.key --token-file admin.token"
    while (found := shell(ask)).returncode:
        if time.monotonic() > deadline:
            fail(f"no cluster: {found.stderr}")
        time.sleep(0.1)
    print("ok    three nodes form a cluster, and have their first administrator")


def type_python(block):
    wellknown = pathlib.Path(grpc_tools.__file__).parent / "_proto"
    source = REPOSITORY / "server/proto"
    protoc.main(["", f"-I{source}", f"-I{wellknown}", "--python_out=.", "--grpc_python_out=.", f"{source}/drey.proto"])
    done = subprocess.run([sys.executable, "-B", "-c", block], capture_output=True, text=True, env=os.environ | {"PYTHONPATH": "."})
    if done.returncode:
        fail(f"Python: {done.stderr}")
    return done.stdout


def refuse(command, *reasons):
    """Runs a command whose output must contain one of these reasons."""
    done = shell(command)
    output = done.stdout + done.stderr
    if not any(reason in output for reason in reasons):
        fail(f"{command}\nprints none of {reasons}: {output}")
    print(f"ok    {reasons[0]!r}: {command[:90]}")


def check_refusals():
    shell("mkdir other && cd other && drey cert ca && drey cert client app")
    key = "https://10.0.0.1:9000/v1/buckets/orders/keys/1"
    curl = f"curl --silent --show-error --cacert ca.crt {key}"
    own = "--cert app.crt --key app.key"
    token = '-H "Authorization: Bearer $(cat app.token)"'
    redis = "redis-cli -h 10.0.0.2 -p 9000 --no-auth-warning"
    # Certificates
    refuse(f"{curl} {token}", "only clients with a certificate")
    refuse(f"{curl} {token} --cert other/app.crt --key other/app.key", "alert", "reset")
    refuse(f"curl --silent --show-error --cacert other/ca.crt {key}", "certificate")
    refuse(f"curl --silent --show-error --cacert ca.crt --resolve n9:9000:10.0.0.1 https://n9:9000/livez", "n9")
    refuse("drey get orders 1 --tls-ca other/ca.crt", "its certificate is not from a CA in --tls-ca")
    # Protocols
    refuse("curl --silent http://10.0.0.1:9000/kv/a", "only under TLS")
    refuse(f"{redis} GET a", "only under TLS")
    refuse("drey get orders 1 --context none --server 10.0.0.1:9000", "only under TLS")
    # Tokens and grants
    refuse(f"{curl} {own}", "unauthenticated")
    refuse(f"{curl} {own} -H 'Authorization: Bearer wrong'", "unknown or revoked")
    refuse(f"{curl.replace('orders', 'default')} {own} {token}", "default:read")
    refuse(f"{redis} --tls --cacert ca.crt {own} GET a", "NOAUTH")
    refuse(f"{redis} --tls --cacert ca.crt {own} -a wrong GET a", "WRONGPASS", "NOAUTH")
    refuse(f'{redis} --tls --cacert ca.crt {own} -a "$(cat app.token)" SET a 1', "NOPERM")
    refuse("drey token ls --token-file app.token", "app is no administrator")
    refuse("drey start --data-dir other --listen 10.0.0.1:9009 --tls-cert app.crt", "--tls-key")
    # Probes only need TLS.
    assert "ok" in shell("curl --silent --cacert ca.crt https://10.0.0.3:9000/readyz").stdout
    # Revoked tokens
    shell("drey token revoke app")
    time.sleep(1)
    refuse(f"{curl} {own} {token}", "unknown or revoked")


def main(drey):
    os.chdir(tempfile.mkdtemp(prefix="drey-production-"))
    pathlib.Path("bin").mkdir()
    os.symlink(drey, "bin/drey")
    os.environ["PATH"] = f"{os.getcwd()}/bin:{os.environ['PATH']}"
    os.environ["XDG_CONFIG_HOME"] = os.getcwd()
    pathlib.Path("backups").mkdir()
    page = PAGE.read_text().replace(SHARED_DIRECTORY, f"{os.getcwd()}/backups")
    outputs = []
    for language, block in re.findall(r"^```(\w+)\n(.*?)^```", page, re.DOTALL | re.MULTILINE):
        match language:
            case "sh":
                outputs.append(type_shell(block) or "")
            case "yaml":
                pathlib.Path("drey.yaml").write_text(block)
                type_shell("drey config check drey.yaml")
            case "python":
                outputs.append(type_python(block))
    # The page writes a value with curl, and reads it in four ways.
    read = "".join(outputs).count("two apples")
    if read != 4:
        fail(f"redis-cli, drey, gRPC and a Sentinel client read the value of curl only {read} of 4 times: {outputs}")
    print("ok    curl writes, and redis-cli, drey, gRPC and a Sentinel client read it")
    check_refusals()


try:
    main(sys.argv[1])
finally:
    for node in nodes:
        node.terminate()
    for node in nodes:
        node.wait()

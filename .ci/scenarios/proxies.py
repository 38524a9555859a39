"""Runs nginx and HAProxy with the lines of docs/proxies.md in front of three nodes. Uses REST,
streams of events, gRPC, the Redis protocol, the command line and the dashboard through them, and
checks that silent streams outlast the default timeouts of the proxies.
"""

import contextlib
import http.client
import json
import os
import pathlib
import queue
import re
import signal
import socket
import subprocess
import time
import urllib.parse
from collections.abc import Callable, Iterator
from typing import Any

import browser
from browser import User, expect
from cluster import PROGRAM, Cluster, free_ports
from harness import check, run_scenario
from polling import poll
from service import CHANNEL_OPTIONS, Service, generate_stubs, grpc

PAGE = pathlib.Path("docs/proxies.md")
WITHIN_S = 30
# The proxies end a silent stream after 50 or 60 seconds, unless they are told otherwise.
SILENCE_S = 65
# nginx would hold an event back until its buffer is full, or the next one follows after 20 s.
EVENT_WITHIN_S = 10
LARGEST_VALUE = os.urandom(1 << 20)
DOMAIN = "drey.example"

# What surrounds the documented lines in Debian's files, with paths of this run.
NGINX = """load_module /usr/lib/nginx/modules/ngx_stream_module.so;
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    gzip on; access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    {0}
}}
{1}"""
HAPROXY = """defaults
    mode http
    timeout connect 5000
    timeout client 50000
    timeout server 50000
{0}"""

# Checks a stream once its key was written.
Later = Callable[[], None]


def wait_until(holds: Callable[[], bool], what: str) -> None:
    poll(what, holds, WITHIN_S, errors=(OSError, http.client.HTTPException))


def start_proxy(name: str, nodes: list[str], directory: pathlib.Path, cleanup: contextlib.ExitStack) -> dict[str, str]:
    """Starts a proxy on loopback. Returns the address for each documented port."""
    blocks = re.findall(rf"```{name}\n(.*?)```", PAGE.read_text(), re.DOTALL)
    text = {"nginx": NGINX, "haproxy": HAPROXY}[name].format(*blocks)
    documented = re.findall(r"(?:listen |bind :)(\d+)", text)
    ports = zip(documented, free_ports(len(documented)), strict=True)
    addresses = {port: f"127.0.0.1:{free}" for port, free in ports}
    text = re.sub(r"(listen |bind ):?(\d+)", lambda found: found[1] + addresses[found[2]], text)
    text = re.sub(r"10\.0\.0\.(\d):9000", lambda found: nodes[int(found[1]) - 1], text)
    file = directory / f"{name}.conf"
    file.write_text(text)
    options = ["-e", "stderr", "-p", str(directory), "-c"] if name == "nginx" else ["-db", "-f"]
    with (directory / f"{name}.log").open("wb") as log:
        process = subprocess.Popen([name, *options, str(file)], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    cleanup.callback(process.wait)
    cleanup.callback(process.kill)
    wait_until(lambda: ask(addresses["8080"], "GET", "/readyz").status == 200, f"{name} answers")
    return addresses


def ask(address: str, method: str, path: str, body: bytes | None = None, **headers: str) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection(address, timeout=EVENT_WITHIN_S)
    connection.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
    return connection.getresponse()


def rest(name: str, address: str) -> Later:
    keys = "/v1/buckets/default/keys/"
    odd = "a//b/../c d?%"
    for key in (odd, "ä" * 2048):
        path = keys + urllib.parse.quote(key)
        tag = ask(address, "PUT", path, LARGEST_VALUE).headers["ETag"]
        check(ask(address, "GET", path).read() == LARGEST_VALUE, f"{name}: REST carries 1 MiB under {key[:14]}")
        check(ask(address, "GET", path, If_None_Match=tag).status == 304, f"{name}: conditions reach the node")
    listed = json.load(ask(address, "GET", keys[:-1] + "?prefix=a&keys_only=true"))
    check([entry["key"] for entry in listed["entries"]] == [odd], f"{name}: the key is stored as it was sent")
    tail = ask(address, "GET", "/v1/tail?recent=1")
    check(tail.readline().startswith(b"data: "), f"{name}: the log arrives at once")
    tail.close()
    watch = ask(address, "GET", "/v1/buckets/default/watch?prefix=late", Accept_Encoding="gzip")
    check(watch.readline().startswith(b"id: "), f"{name}: the first event arrives at once")
    return lambda: check(any(b'"key":"late"' in line for line in watch), f"{name}: the stream of events goes on")


def grpc_calls(name: str, address: str) -> Later:
    from grpc_health.v1 import health_pb2, health_pb2_grpc

    service = Service(address)
    messages = service.messages
    service.put("default", b"large", LARGEST_VALUE, WITHIN_S)
    check(service.entries("default")[b"large"][0] == LARGEST_VALUE, f"{name}: gRPC writes and scans 1 MiB")
    try:
        service.get("missing", b"key")
        check(False, f"{name}: a missing bucket is an error")
    except grpc.RpcError as error:
        check(("drey-error", "bucket_not_found") in error.trailing_metadata(), f"{name}: errors keep their names")
    watch = service.kv.Watch(messages.WatchRequest(range=messages.KeyRange(prefix=b"late")), timeout=3600)
    health = health_pb2_grpc.HealthStub(grpc.insecure_channel(address, CHANNEL_OPTIONS))
    liveness = health.Watch(health_pb2.HealthCheckRequest(service="liveness"))
    requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
    pipeline = service.kv.Pipeline(iter(requests.get, None))

    def pipelined(key: bytes) -> Any:
        requests.put(messages.PipelineRequest(tag=1, get=messages.GetRequest(key=key)))
        return next(pipeline).get

    for stream in (watch, liveness):
        next(stream)
    check(not pipelined(b"late").HasField("entry"), f"{name}: gRPC streams begin")

    def later() -> None:
        event = next(event for message in watch for event in message.events)
        check(event.entry.key == b"late", f"{name}: the gRPC watch goes on")
        check(pipelined(b"late").HasField("entry"), f"{name}: the pipeline goes on")
        check(liveness.is_active(), f"{name}: the watch of the health goes on")
        requests.put(None)

    return later


def redis(name: str, address: str) -> Later:
    host, port = address.split(":")
    stream = socket.create_connection((host, int(port)), EVENT_WITHIN_S).makefile("rwb")
    stream.write(b"SET small value\r\nGET small\r\nSUBSCRIBE __keyspace@0__:late\r\n")
    stream.flush()
    replies = b"".join(stream.readline() for _ in range(9))
    check(replies.startswith(b"+OK\r\n$5\r\nvalue\r\n") and b"subscribe" in replies, f"{name}: Redis commands work")
    return lambda: check(b"message\r\n" in stream, f"{name}: the Redis subscription goes on")


def command_line(name: str, address: str, directory: pathlib.Path, cleanup: contextlib.ExitStack) -> Later:
    command = [PROGRAM, "--server", address, "--timeout", f"{WITHIN_S}s"]
    lines = ["set greeting hello", "get greeting", "scan --keys-only", "cluster", "stat --count 1", "tail --no-follow",
             "lock job -- true", "backup save saved.drey default", "backup restore saved.drey default=copy",
             "drop copy"]
    for line in lines:
        done = subprocess.run([*command, *line.split()], cwd=directory, stdin=subprocess.DEVNULL, capture_output=True,
                              check=False)
        check(done.returncode == 0, f"{name}: drey {line} {done.stderr.decode() if done.returncode else ''}")
    (directory / "saved.drey").unlink(missing_ok=True)
    watch = subprocess.Popen([*command, "watch", "default", "late", "--count", "1"], stdout=subprocess.PIPE)
    cleanup.callback(watch.wait)
    cleanup.callback(watch.kill)
    return lambda: check(b'"late"' in watch.communicate(timeout=WITHIN_S)[0], f"{name}: drey watch goes on")


def dashboard(name: str, address: str, chromium: Any, node: str) -> None:
    user = User(chromium, address)
    user.open()
    user.sees("All 3 nodes are alive")
    bucket = name.replace(" ", "-")
    user.go("#/data")
    user.press("New bucket")
    user.answer("Create", name=bucket)
    user.says(f"Created {bucket}")
    user.press("New key")
    user.answer("Create", key="own", value="one")
    ask(node, "PUT", f"/v1/buckets/{bucket}/keys/foreign", b"two").read()
    expect(user.page.get_by_role("treeitem", name="foreign")).to_be_visible()
    check(True, f"{name}: the dashboard writes, and shows the writes of others")
    user.leave()


def login(name: str, address: str, token: str) -> None:
    """Sends what a browser sends for the dashboard under a domain name."""
    page = {"Host": DOMAIN, "Origin": f"http://{DOMAIN}", "Drey_Dashboard": "1"}
    body = json.dumps({"token": token}).encode()
    # Not every node knows the token at once.
    wait_until(lambda: all(ask(address, "POST", "/login", body, **page).status == 200 for _ in range(3)),
               f"{name}: a login under a domain name")
    reply = ask(address, "POST", "/login", body, **page)
    cookie = reply.headers["Set-Cookie"].split(";")[0]
    page["Drey_Dashboard"] = json.load(reply)["session_key"]
    written = ask(address, "PUT", "/kv/a", b'{"value": "b"}', Cookie=cookie, **page)
    check(written.status == 200, f"{name}: the dashboard under a domain name writes after a login")
    check(ask(address, "GET", "/kv/a").status == 401, f"{name}: the next client needs its own token")


def silent_node(address: str, cluster: Cluster) -> None:
    """A client without a timeout would wait for ever at a node that neither answers nor closes its connections."""
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), WITHIN_S) as connection, connection.makefile("rwb", 0) as stream:
        stream.write(b"INFO server\r\n")
        name = next(line for line in stream if line.startswith(b"drey_node:")).partition(b":")[2].strip().decode()
        (node,) = (node for node in cluster.nodes if node.name == name)
        node.process.send_signal(signal.SIGSTOP)
        try:
            with contextlib.suppress(ConnectionResetError):
                stream.read()
            has_ended = True
        except TimeoutError:
            has_ended = False
        finally:
            node.process.send_signal(signal.SIGCONT)
    check(has_ended, "haproxy ends the connections of a silent node")
    wait_until(lambda: ask(node.address, "GET", "/readyz").status == 200, "the node is ready again")


def fronts(proxies: dict[str, dict[str, str]], ports: dict[str, list[str]]) -> Iterator[tuple[str, str]]:
    """Returns a name and the address of each of these ports, and of those for plain TCP."""
    for name, addresses in proxies.items():
        yield from ((f"{name} {port}", addresses[port]) for port in [*ports.get(name, []), "8082"])


def script(cleanup: contextlib.ExitStack, directory: pathlib.Path) -> None:
    generate_stubs(directory)
    cluster = Cluster(directory, [directory / name for name in ("n1", "n2", "n3")], ["--min-free-disk", "0"])
    cleanup.callback(cluster.kill)
    cluster.start()
    nodes = [node.address for node in cluster.nodes]
    wait_until(lambda: all(ask(node, "GET", "/readyz").status == 200 for node in nodes), "the nodes are ready")
    proxies = {name: start_proxy(name, nodes, directory, cleanup) for name in ("nginx", "haproxy")}
    for_http = list(fronts(proxies, {"nginx": ["8080"], "haproxy": ["8080"]}))
    for_grpc = list(fronts(proxies, {"nginx": ["8081"], "haproxy": ["8080"]}))

    streams = [rest(*front) for front in for_http]
    streams += [grpc_calls(*front) for front in for_grpc]
    streams += [redis(*front) for front in fronts(proxies, {})]
    streams += [command_line(*front, directory, cleanup) for front in for_grpc]
    silent_until = time.monotonic() + SILENCE_S
    chromium = browser.start(cleanup)
    for front in for_http:
        dashboard(*front, chromium, nodes[0])
    time.sleep(max(0, silent_until - time.monotonic()))
    ask(nodes[0], "PUT", "/v1/buckets/default/keys/late", b"news").read()
    for later in streams:
        later()
    silent_node(proxies["haproxy"]["8082"], cluster)

    token = json.load(ask(nodes[0], "POST", "/v1/tokens", b'{"name": "root", "admin": true}'))["token"]
    for front in for_http:
        login(*front, token)


if __name__ == "__main__":
    run_scenario(script, seconds_max=600)

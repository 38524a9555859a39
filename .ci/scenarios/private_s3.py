"""Restores a continuous backup from a private S3 that has a self-signed certificate, and an outage."""

import contextlib
import http.server
import os
import ssl
import subprocess
import threading
import time
import urllib.parse
from pathlib import Path

from harness import check, run_scenario
from moves import Drey, until

BUCKET = "company"
# The library for S3 repeats a request five times by itself.
REFUSALS = 8


class Store(http.server.ThreadingHTTPServer):
    """Lets clients of S3 read the files below `root`. It refuses the first requests for one segment of a log."""

    def __init__(self, root: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.root = root
        self.lock = threading.Lock()
        self.refused: list[Path] = []

    def refuses(self, file: Path) -> bool:
        with self.lock:
            is_chosen = file == self.refused[0] if self.refused else file.name.startswith("log-")
            if not is_chosen or len(self.refused) == REFUSALS:
                return False
            self.refused.append(file)
            return True

    def listing(self, prefix: str, has_delimiter: bool) -> str:
        rows = set()
        for file in filter(Path.is_file, self.root.rglob("*")):
            key = str(file.relative_to(self.root))
            if not key.startswith(prefix):
                continue
            folder, slash, _ = key.removeprefix(prefix).partition("/")
            if has_delimiter and slash:
                rows.add(f"<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
            else:
                modified = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(file.stat().st_mtime))
                fields = f"<Key>{key}</Key><Size>{file.stat().st_size}</Size><LastModified>{modified}</LastModified>"
                rows.add(f"<Contents>{fields}</Contents>")
        return f"<ListBucketResult>{''.join(sorted(rows))}</ListBucketResult>"


class Handler(http.server.BaseHTTPRequestHandler):
    server: Store

    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        query = dict(urllib.parse.parse_qsl(url.query))
        file = self.server.root / urllib.parse.unquote(url.path).removeprefix(f"/{BUCKET}").lstrip("/")
        if "list-type" in query:
            self.answer(200, self.server.listing(query.get("prefix", ""), "delimiter" in query).encode())
        elif not file.is_file():
            self.answer(404, b"<Error><Code>NoSuchKey</Code></Error>")
        elif self.server.refuses(file):
            self.answer(503, b"<Error><Code>SlowDown</Code></Error>")
        else:
            self.answer(200, file.read_bytes())

    do_HEAD = do_GET

    def answer(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Last-Modified", self.date_time_string())
        self.send_header("ETag", '"1"')
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def serve(cleanup: contextlib.ExitStack, directory: Path, root: Path) -> Store:
    """Starts the store, and sets the variables with which clients find it."""
    request = "req -x509 -newkey rsa:2048 -nodes -keyout s3.key -out s3.crt -subj /CN=s3"
    command = ["openssl", *request.split(), "-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run(command, cwd=directory, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(directory / "s3.crt", directory / "s3.key")
    store = cleanup.enter_context(Store(root))
    store.socket = tls.wrap_socket(store.socket, server_side=True)
    threading.Thread(target=store.serve_forever, daemon=True).start()
    cleanup.callback(store.shutdown)

    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ.update(
        HOME=str(directory),
        AWS_ENDPOINT_URL=f"https://127.0.0.1:{store.server_port}",
        AWS_CA_BUNDLE=str(directory / "s3.crt"),
        AWS_ACCESS_KEY_ID="test",
        AWS_SECRET_ACCESS_KEY="test",
        AWS_EC2_METADATA_DISABLED="true",
    )
    return store


def script(cleanup: contextlib.ExitStack, directory: Path) -> None:
    root = directory / "objects"
    root.mkdir()
    store = serve(cleanup, directory, root)
    drey = Drey(cleanup, directory, "--groups", "1")
    drey.must("backup", "to", root / "drey")
    until("the first base is shipped", lambda: drey.must("cluster")["backup"]["latest_ms"])
    drey.ask("SET", "greeting", "hello")
    drey.must("backup", "to", "none")

    done = drey.run("backup", "restore", f"s3://{BUCKET}/drey", "default=restored")
    check(bool(store.refused), "a self-signed certificate in AWS_CA_BUNDLE is accepted")
    has_waited = len(store.refused) == REFUSALS and "retrying" in done.stderr
    check(done.returncode == 0 and has_waited, f"a restore waits for a store that is busy: {done.stderr!r}")
    check(drey.run("get", "restored", "greeting").stdout == "hello", "and it has the last write")


if __name__ == "__main__":
    run_scenario(script, seconds_max=300)

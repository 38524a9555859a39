"""SeaweedFS as a server of S3 on loopback, and the variables with which programs reach it."""

import json
import os
import subprocess

from cluster import free_ports
from moves import until

BUCKET = "company"
KEY_ID, SECRET = "id-of-the-test-key", "secret-of-the-test-key"


class S3Server:
    def __init__(self, cleanup, directory):
        self.cleanup, self.directory, self.process = cleanup, directory / "s3", None
        self.directory.mkdir()
        self.log = directory / "s3.txt"
        names = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
        self.ports = dict(zip(names, free_ports(len(names)), strict=True))
        credentials = [{"accessKey": KEY_ID, "secretKey": SECRET}]
        identity = {"name": "drey", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]}
        (self.directory / "identities.json").write_text(json.dumps({"identities": [identity]}))
        # Each program that the script starts inherits these, and no others of the machine.
        for name in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
            del os.environ[name]
        os.environ.update(
            AWS_ACCESS_KEY_ID=KEY_ID,
            AWS_SECRET_ACCESS_KEY=SECRET,
            AWS_ENDPOINT_URL=f"http://127.0.0.1:{self.ports['s3.port']}",
            AWS_EC2_METADATA_DISABLED="true",
            AWS_CONFIG_FILE=os.devnull,
            AWS_SHARED_CREDENTIALS_FILE=os.devnull,
        )
        self.start()
        until("S3 has its bucket", lambda: self.call("PUT", "") is not None or self.call("GET", "") is not None)
        until("S3 takes objects", lambda: self.call("PUT", "/first", "--data", "1") is not None)

    def start(self):
        command = [
            *("weed", "server", f"-dir={self.directory}", "-ip=127.0.0.1", "-master.telemetry=false"),
            *("-volume.max=64", "-master.volumeSizeLimitMB=1024", "-volume.preStopSeconds=0"),
            *("-s3", f"-s3.config={self.directory}/identities.json", "-s3.port.iceberg=0"),
            *(f"-{name}={port}" for name, port in self.ports.items()),
        ]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.cleanup.callback(self.process.wait)
        self.cleanup.callback(self.process.kill)

    def stop(self):
        self.process.terminate()
        self.process.wait(60)

    def call(self, method, path, *options):
        """Returns the body of an answer about the bucket, or None after an error."""
        url = f"{os.environ['AWS_ENDPOINT_URL']}/{BUCKET}{path}"
        signing = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{KEY_ID}:{SECRET}"]
        unsigned = ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        command = [
            "curl",
            "--silent",
            "--fail",
            "--max-time",
            "20",
            "--request",
            method,
            *signing,
            *unsigned,
            *options,
            url,
        ]
        done = subprocess.run(command, capture_output=True, check=False)
        return None if done.returncode else done.stdout

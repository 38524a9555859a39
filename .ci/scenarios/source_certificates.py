"""Imports from a Valkey with certificates as `openssl` makes them, and refuses those that nobody has vouched for."""

import hashlib
import os
import ssl
import subprocess

from cluster import free_ports
from harness import check, run_scenario
from moves import Drey, Redis

NAMES = "subjectAltName=DNS:localhost"
# The certificate of the server, the options of the import, and a part of its error.
CASES = [
    ("usual", "--source-ca ca.crt", None),
    ("usual", "", "not from a CA of this system"),
    ("usual", "--source-ca self.crt", "not from a CA in --source-ca"),
    ("usual", "--source-ca ca.crt --source-server-name other", "is for localhost, not for other"),
    ("self", "--source-ca self.crt", None),
    ("self", "--source-ca ca.crt", "--source-fingerprint"),
    ("self", "--source-fingerprint {self}", None),
    ("self", "--source-ca self.crt --source-fingerprint {usual}", "which --source-fingerprint does not name"),
    ("self", "--source-fingerprint 12:34", "64 hexadecimal digits"),
    ("plain", "--source-ca ca.crt", None),
    ("plain", "--source-ca self.crt", "not from a CA in --source-ca"),
    ("generic", "--source-ca ca.crt", "is for Generic-cert, not for localhost; set --source-server-name"),
    ("generic", "--source-ca ca.crt --source-server-name Generic-cert", None),
    ("forged", "--source-ca usual.crt", "not from a CA in --source-ca"),
    ("expired", "--source-ca ca.crt", "has expired"),
    ("expired", "--source-fingerprint {expired}", None),
]


def make_certificates(directory):
    def openssl(line):
        # The one that comes with Valkey no longer makes certificates of version 1.
        words = ["openssl", *line.split()]
        subprocess.run(words, cwd=directory, env={"PATH": os.defpath}, check=True, capture_output=True)

    def request(name, subject, options):
        openssl(f"req -newkey rsa:2048 -nodes -keyout {name}.key -subj /CN={subject} {options}")

    request("ca", "ca", "-x509 -out ca.crt")
    request("self", "localhost", f"-x509 -out self.crt -addext {NAMES}")
    (directory / "names").write_text(NAMES)
    for name, subject, issuer, options in (
        ("expired", "localhost", "ca", "-days 0"),
        ("usual", "usual", "ca", "-extfile names"),
        ("plain", "localhost", "ca", ""),
        ("generic", "Generic-cert", "ca", ""),
        ("forged", "localhost", "usual", ""),
    ):
        request(name, subject, "-out request")
        openssl(f"x509 -req -in request -CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial -out {name}.crt {options}")
    files = directory.glob("*.crt")
    return {file.stem: hashlib.sha256(ssl.PEM_cert_to_DER_cert(file.read_text())).hexdigest() for file in files}


def script(cleanup, directory):
    fingerprints = make_certificates(directory)
    drey = Drey(cleanup, directory)

    def attempt(protocol, name, options, error, *settings):
        (port,) = free_ports(1)
        files = ["--tls-cert-file", directory / f"{name}.crt", "--tls-key-file", directory / f"{name}.key"]
        source = Redis(cleanup, directory, "--tls-port", port, "--tls-protocols", protocol, *files, *settings).start()
        command = drey.command("import", f"rediss://localhost:{port}", *options.format(**fingerprints).split())
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
        source.kill()
        held = done.returncode == 0 if error is None else done.returncode > 0 and error in done.stderr
        check(held, f"{protocol}, {name}, {options}: {error or 'accepted'} {'' if held else done.stderr}")

    mutual = ("--tls-ca-cert-file", directory / "ca.crt")
    for protocol in ("TLSv1.2", "TLSv1.3"):
        for case in CASES:
            attempt(protocol, *case, "--tls-auth-clients", "no")
        attempt(protocol, "plain", "--source-ca ca.crt --source-cert plain.crt --source-key plain.key", None, *mutual)
        attempt(protocol, "plain", "--source-ca ca.crt", "--source-cert", *mutual)


if __name__ == "__main__":
    run_scenario(script, seconds_max=300)

"""Creates an issuer whose key is in a file, and signs a token for it."""

import base64
import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

ED25519_KEY_BYTES = 32


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def create_issuer(drey: Callable[..., str], directory: Path, role: str) -> str:
    """Returns a token that has this role. `drey` runs a command of an administrator."""
    key, keys, message = directory / "issuer.key", directory / "issuer.json", directory / "issuer.message"
    subprocess.run(["openssl", "genpkey", "-algorithm", "ed25519", "-out", key], check=True)
    public = subprocess.check_output(["openssl", "pkey", "-in", key, "-pubout", "-outform", "DER"])[-ED25519_KEY_BYTES:]
    keys.write_text(json.dumps({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": encode(public)}]}))
    drey("issuer", "create", "idp", "--url", "idp", "--audience", "drey", "--keys-file", keys)
    drey("issuer", "allow", "idp", "--claim", "sub=tenant", "--role", role)
    claims = {"iss": "idp", "aud": "drey", "sub": "tenant", "exp": int(time.time()) + 3_600}
    message.write_text(".".join(encode(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, claims)))
    signature = subprocess.check_output(["openssl", "pkeyutl", "-sign", "-rawin", "-inkey", key, "-in", message])
    return f"{message.read_text()}.{encode(signature)}"

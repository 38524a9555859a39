"""Calls etcd's JSON gateway, in each spelling that it accepts."""

import base64
import contextlib
import http.client
import json

from etcd_calls import TIMEOUT_S, methods
from header_comparison import header_faults

PATHS = {
    **{name: [f"kv/{name.lower()}"] for name in ("Range", "Put", "DeleteRange", "Txn")},
    **{f"Lease{name}": [f"lease/{name.lower()}"] for name in ("Grant", "KeepAlive")},
    **{f"Lease{name}": [f"lease/{name.lower()}", f"kv/lease/{name.lower()}"]
       for name in ("Revoke", "TimeToLive", "Leases")},
    **{name: [f"lock/{name.lower()}"] for name in ("Lock", "Unlock")},
    **{name: [f"election/{name.lower()}"] for name in ("Campaign", "Proclaim", "Leader", "Observe", "Resign")},
    "Compact": ["kv/compaction"],
    "Watch": ["watch"],
}
# drey lets no web page call unless `--cors` names it, and its gateway is no proxy that would copy gRPC's metadata.
OPTIONAL_HEADERS = ["Access-Control-Allow-Headers", "Access-Control-Allow-Methods", "Access-Control-Allow-Origin",
                    "Grpc-Metadata-Content-Type"]


def spell(random, name, fields):
    """Returns the path and the body of a call."""
    path = f"/{'v3beta' if random.chance(0.05) else 'v3'}/{random.choice(PATHS[name])}"
    message = spell_message(random, methods()[name].input_type, fields)
    return path, json.dumps(message, indent=1 if random.chance(0.1) else None)


def spell_message(random, descriptor, fields):
    spelled = random.some(0.02, unknown=[{"key": 1}])
    for field in descriptor.fields:
        name, value = random.choice([field.name, field.json_name]), fields.get(field.name)
        if value is not None:
            spelled[name] = spell_value(random, field, value)
        elif random.chance(0.02):
            spelled[name] = None
    return spelled


def spell_value(random, field, value):
    match value:
        case list():
            return [spell_value(random, field, item) for item in value]
        case dict():
            return spell_message(random, field.message_type, value)
        case bytes():
            text = base64.b64encode(value, b"-_" if random.chance(0.1) else None).decode()
            return text.rstrip("=") if random.chance(0.1) else text
        case bool():
            return value
    return random.choice([value, field.enum_type.values_by_number[value].name if field.enum_type else str(value)])


def parse(text):
    try:
        return json.loads(text)
    except ValueError:
        return {"not JSON": text}


class Gateway:
    def __init__(self, calls):
        self.address, self.headers = calls.address, dict(calls.metadata)
        self.connection = http.client.HTTPConnection(self.address, timeout=TIMEOUT_S)
        self.last_headers = None

    def post(self, path, body, is_stream=False):
        """Returns the status, the type and the body of the response, or the first line of a stream."""
        self.connection.request("POST", path, body.encode(), self.headers)
        response = self.connection.getresponse()
        self.last_headers = response.headers
        answer = parse(response.readline() if is_stream else response.read())
        if is_stream:
            self.connection.close()
        # Older gateways repeat the message in `error`, and their clients read it there.
        if "error" in answer and answer["error"] == answer.get("message"):
            del answer["error"]
        return {"status": response.status, "type": response.getheader("content-type"), "body": answer}

    def lines(self, path, body):
        """Yields the messages of a stream. Some clients parse each chunk by itself, so this does the same."""
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=TIMEOUT_S)) as connection:
            connection.request("POST", path, body.encode(), self.headers)
            response = connection.getresponse()
            self.last_headers = response.headers
            while size := int(response.fp.readline(), 16):
                chunk = response.fp.read(size + len(b"\r\n"))
                # etcd sends the end of a long line in a chunk of its own.
                if chunk.strip():
                    yield parse(chunk)


def faults_of_last_headers(etcd, drey):
    """Returns how the headers of drey's last response differ from those of etcd's."""
    return header_faults(etcd.last_headers, drey.last_headers, OPTIONAL_HEADERS, ["Content-Type"])

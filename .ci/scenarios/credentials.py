"""Connects to nodes with TLS and a token, in each protocol."""

import json
import ssl
import urllib.request

from resp import Connection
from service import CHANNEL_OPTIONS, Service, grpc


class Credentials:
    """The certificate authority that a client trusts, and the client's token."""

    def __init__(self, ca_file, token, key_and_certificate=()):
        self.ca_file = ca_file
        self.token = token
        self.tls = ssl.create_default_context(cafile=ca_file)
        self.key_and_certificate = [file.read_bytes() for file in key_and_certificate]
        if key_and_certificate:
            self.tls.load_cert_chain(*reversed(key_and_certificate))
        self.opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls))

    def service(self, address):
        credentials = grpc.composite_channel_credentials(
            grpc.ssl_channel_credentials(self.ca_file.read_bytes(), *self.key_and_certificate),
            grpc.access_token_call_credentials(self.token))
        options = [*CHANNEL_OPTIONS, ("grpc.max_receive_message_length", -1)]
        # This option also limits the time of a handshake, which takes longer with TLS.
        options = {**dict(options), "grpc.min_reconnect_backoff_ms": 2000}
        return Service(address, grpc.secure_channel(address, credentials, list(options.items())))

    def redis(self, address, timeout_s):
        connection = Connection(address, timeout_s, self.tls)
        kind, text = connection.call("AUTH", self.token)
        if kind == "-":
            raise ConnectionError(text.decode())
        return connection

    def http(self, address, path, body=None, timeout_s=3):
        """Sends a GET, or a POST with a body of JSON. Returns the response, or raises an `OSError`."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://{address}/{path}", data, {"Authorization": f"Bearer {self.token}"})
        return self.opener.open(request, timeout=timeout_s)

    def etcd(self, address, path, body, timeout_s=3):
        return self.http(address, f"v3/{path}", body, timeout_s)

"""A client for the Redis protocol that keeps the type of each reply."""

import socket


class Connection:
    def __init__(self, address, timeout=30, tls=None):
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.input = self.socket.makefile("rb")

    def call(self, *words):
        return self.pipeline([words])[0]

    def pipeline(self, commands):
        data = bytearray()
        for words in commands:
            strings = [word if isinstance(word, bytes) else str(word).encode() for word in words]
            data += b"*%d\r\n" % len(strings) + b"".join(b"$%d\r\n%s\r\n" % (len(one), one) for one in strings)
        self.socket.sendall(data)
        return [self.reply() for _ in commands]

    def reply(self):
        """Returns the sign of the type, and the content. Maps and sets are sorted."""
        line = self.input.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the connection has ended")
        kind, text = chr(line[0]), line[1:-2]
        if kind not in "$=*>~%" or text == b"-1":
            return kind, text
        if kind in "$=":
            return kind, self.input.read(int(text) + 2)[:-2]
        items = [(self.reply(), self.reply()) if kind == "%" else self.reply() for _ in range(int(text))]
        return kind, sorted(items, key=repr) if kind in "~%" else items

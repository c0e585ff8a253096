"""The fast key-value server of `http_load.py`. It prints its port, and serves until its stdin closes."""

import asyncio
import sys
from typing import cast

import httptools

VALUES = {b"/": b"ready"}


class Connection(asyncio.Protocol):
    """Answers GET and PUT. httptools calls the `on_` methods."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._parser = httptools.HttpRequestParser(self)
        self._path = self._body = b""

    def data_received(self, data: bytes) -> None:
        self._parser.feed_data(data)

    def on_url(self, part: bytes) -> None:
        self._path += part

    def on_body(self, part: bytes) -> None:
        self._body += part

    def on_message_complete(self) -> None:
        if self._parser.get_method() == b"PUT":
            VALUES[self._path] = self._body
        value = VALUES.get(self._path, b"")
        status = b"200 OK" if value else b"404 Not Found"
        self._transport.write(b"HTTP/1.1 %b\r\nContent-Length: %d\r\n\r\n%b" % (status, len(value), value))
        self._path = self._body = b""


async def serve() -> None:
    server = await asyncio.get_running_loop().create_server(Connection, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(serve())

"""Tells the kind of a server from the first bytes of a connection to it, whichever side sends them."""

import re

OPENINGS = {
    # A size, and then the protocol's version 3, or the code that asks for TLS or GSSAPI.
    "postgresql": rb"\0\0..(\0\x03\0.|\x04\xd2\x16[\x2f\x30])",
    # The server's greeting: a size, the packet's number 0, the protocol's version 10, and the server's version.
    "mariadb": rb".\0\0\0\x0a\d+\.\d+",
    "redis": rb"\*\d+\r\n\$\d+\r\n",
    "rabbitmq": rb"AMQP\0\0\x09\x01",
}


def kind_that_opens_with(data: bytes) -> str | None:
    return next((kind for kind, opening in OPENINGS.items() if re.match(opening, data, re.DOTALL)), None)

"""The name server for all names outside a project. It lets the proxy tell which host a container calls.

The proxy sees only the IP address of a connection. So the containers get no real name server. Ours answers each name
with a new address from a range for tests, and remembers the name:

    the container asks for smtp.example.com     and gets 198.18.0.1
    it connects to 198.18.0.1:587               which the proxy knows as smtp.example.com:587

RFC 1035, section 4.1, describes the messages.
"""

import struct
from contextlib import suppress

import trio

from chaosctl.services.network.namespaces import node_ip_address
from chaosctl.support.text import printable

MAX_NAMES = 10_000
MAX_MESSAGE_BYTES = 512

HEADER = struct.Struct(">6H")
"""The ID, the flags, and the numbers of questions, answers and two other kinds of records."""

ANSWER_FLAGS = 0x8180
"""A response without an error, from a server that does recursion."""

IPV4_QUESTION = struct.pack(">HH", 1, 1)
"""The type A and the class IN, which follow the name."""

IPV4_RECORD = struct.pack(">H4sIH", 0xC000 | HEADER.size, IPV4_QUESTION, 60, 4)
"""A pointer to the question's name, its type and class, a lifetime in seconds, and the length of the address."""


class NameServer:
    """Gives out one address per name, for all containers of a run."""

    def __init__(self) -> None:
        self._address_by_name: dict[str, str] = {}
        self._name_by_address: dict[str, str] = {}

    def host_at(self, ip_address: str) -> str:
        """Return the name for which a container got an address, or else the address itself."""
        return self._name_by_address.get(ip_address, ip_address)

    async def answer_questions(self, listener: trio.socket.SocketType) -> None:
        """Be the name server at a UDP socket, until cancelled."""
        while True:
            with suppress(OSError, IndexError, struct.error):  # Any program in the container can send anything.
                question, sender = await listener.recvfrom(MAX_MESSAGE_BYTES)
                await listener.sendto(self._answer(question), sender)

    def _answer(self, message: bytes) -> bytes:
        """Return an address if the question asks for one of IPv4, and no records otherwise."""
        name, question = _parse_question(message)
        address = self._address_for(name) if question.endswith(IPV4_QUESTION) else None
        record = IPV4_RECORD + trio.socket.inet_aton(address) if address else b""
        message_id, *_ = HEADER.unpack_from(message)
        return HEADER.pack(message_id, ANSWER_FLAGS, 1, bool(record), 0, 0) + question + record

    def _address_for(self, name: str) -> str | None:
        """Return the address of a name. A new name gets the next one, or None after MAX_NAMES."""
        if name not in self._address_by_name and len(self._address_by_name) < MAX_NAMES:
            address = self._address_by_name[name] = node_ip_address(len(self._address_by_name) + 1)
            self._name_by_address[address] = name
        return self._address_by_name.get(name)


def _parse_question(message: bytes) -> tuple[str, bytes]:
    """Return the name that a message asks for, and the bytes of its whole question."""
    labels = []
    position = HEADER.size
    while length := message[position]:
        labels.append(message[position + 1 : position + 1 + length].decode(errors="replace"))
        position += 1 + length
    return printable(".".join(labels).lower()), message[HEADER.size : position + 1 + len(IPV4_QUESTION)]

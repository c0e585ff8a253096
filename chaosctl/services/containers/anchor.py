"""The program of an anchor, and how other processes ask it for sockets.

An anchor owns the network of one container, so the network survives when that container crashes. It changes the network
in three ways, for which it needs the capability NET_ADMIN there and nowhere else:

- Every TCP connection to another address arrives at PROXY_PORT, unless its socket has OUR_MARK.
- The routes to the outside and to the engine's machine lead back to the container, so UDP is refused too.
- Broadcasts and multicasts, which that machine would also receive, are redirected to a closed port.

The runner and the adapters cannot enter that network as an ordinary user. So the anchor creates their sockets, and
passes them over a Unix socket. A socket stays in the network in which it was created.

This file runs by itself in any image with Python 3.9 or newer, so it imports nothing of chaosctl.
"""

from __future__ import annotations

import os
import socket
import struct
import sys
from contextlib import ExitStack, suppress
from typing import NamedTuple

PROXY_PORT = 15001

NAME_SERVER = "127.0.0.53"
"""Where the engine's own name server asks for the names that it does not know."""

OUR_MARK = 1

# A request is one of these bytes. The answer is one byte, with file descriptors attached.
NEW_SOCKET = b"s"
LISTENERS = b"l"
TCP_TABLES = b"t"

ANSWER_TIMEOUT_S = 10.0


def new_socket(anchor: str) -> socket.socket:
    """Return a TCP socket in the network of the anchor at this path. Its connection is not redirected."""
    (descriptor,) = _ask(anchor, NEW_SOCKET)
    return socket.socket(fileno=descriptor)


def listeners(anchor: str) -> list[socket.socket]:
    """Return the sockets for the container's redirected connections, its DNS queries, and its refused UDP packets.

    The last is a raw socket. It gets each UDP packet that stays in the container, with the IP header.
    """
    return [socket.socket(fileno=descriptor) for descriptor in _ask(anchor, LISTENERS)]


def tcp_table(anchor: str) -> bytes:
    """Return all TCP sockets in the anchor's network, in the format of /proc/net/tcp."""
    with ExitStack() as stack:
        files = [stack.enter_context(open(descriptor, "rb")) for descriptor in _ask(anchor, TCP_TABLES)]
        return b"".join(file.read() for file in files)


def _ask(anchor: str, request: bytes) -> list[int]:
    """Return the file descriptors that an anchor sends. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as channel:
        channel.settimeout(ANSWER_TIMEOUT_S)
        channel.connect(anchor)
        channel.send(request)
        _data, descriptors, _flags, _address = socket.recv_fds(channel, bufsize=1, maxfds=3)
    if not descriptors:
        raise ConnectionError("the anchor sent no socket")
    return descriptors


# Inside the anchor.


def main() -> None:
    """Change the network, and then answer requests at the Unix socket that the argument names."""
    if sys.platform != "linux":
        raise NotImplementedError
    subnets = _subnets()
    _redirect(subnets)
    _route_to_loopback(b"")
    for subnet in subnets:
        _route_to_loopback(subnet.gateway)
    connections = socket.create_server(("127.0.0.1", PROXY_PORT), backlog=socket.SOMAXCONN)
    dns_queries = socket.socket(type=socket.SOCK_DGRAM)
    dns_queries.bind((NAME_SERVER, 53))
    udp_packets = socket.socket(type=socket.SOCK_RAW, proto=socket.IPPROTO_UDP)
    udp_packets.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")

    os.umask(0)  # The runner may belong to any user. The folder around the socket is private.
    server = socket.create_server(sys.argv[1], family=socket.AF_UNIX, backlog=socket.SOMAXCONN)
    while True:
        # A fault may kill the adapter that asks.
        with server.accept()[0] as channel, ExitStack() as stack, suppress(OSError):
            channel.settimeout(ANSWER_TIMEOUT_S)
            request = channel.recv(1)
            if request == LISTENERS:
                descriptors = [connections.fileno(), dns_queries.fileno(), udp_packets.fileno()]
            elif request == TCP_TABLES:
                paths = filter(os.path.exists, ("/proc/net/tcp", "/proc/net/tcp6"))
                descriptors = [stack.enter_context(open(path, "rb")).fileno() for path in paths]
            else:  # NEW_SOCKET
                marked = stack.enter_context(socket.socket())
                marked.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, OUR_MARK)
                descriptors = [marked.fileno()]
            socket.send_fds(channel, [b"."], descriptors)


# Changing the network. The image may lack `nft` and `ip`, so we send their messages of netlink(7) ourselves.

# From linux/netlink.h and linux/rtnetlink.h.
NETLINK_ROUTE, NETLINK_NETFILTER = 0, 12
NLM_F_REQUEST, NLM_F_ACK, NLM_F_REPLACE, NLM_F_CREATE = 0x1, 0x4, 0x100, 0x400
NLA_F_NESTED = 0x8000
RTM_NEWROUTE, RTA_DST, RTA_OIF = 24, 1, 4
RT_TABLE_MAIN, RT_SCOPE_LINK, RTN_UNICAST = 254, 253, 1

# From linux/netfilter/nfnetlink.h and nf_tables.h: the types of messages, those of attributes, and values.
BATCH_BEGIN, BATCH_END, NFNL_SUBSYS_NFTABLES = 16, 17, 10
NEW_TABLE, NEW_CHAIN, NEW_RULE = 0xA00, 0xA03, 0xA06
TABLE, CHAIN_NAME, CHAIN_HOOK, CHAIN_TYPE = 1, 3, 4, 7
RULE_CHAIN, RULE_STEPS, LIST_ITEM = 2, 4, 1
META_MARK, META_L4PROTO = 3, 16
IP_HEADER, DESTINATION_OFFSET = 1, 16
EQUAL, NOT_EQUAL, AT_LEAST = 0, 1, 5
HOOK_OUTPUT = 3
REGISTER = 1

PRIORITY = -150
"""Before the engine's own rule for its name server, which has -100."""

FIRST_BYTE_OF_LOOPBACK, FIRST_BYTE_OF_MULTICAST = bytes([127]), bytes([224])

NO_NFTABLES = (
    "The engine's kernel needs nftables with the modules nft_chain_nat and nft_redir. On WSL 2, run: wsl --update"
)


class _Subnet(NamedTuple):
    """Three addresses in one network of the container."""

    own: bytes
    gateway: bytes
    """The engine's machine. It has the first address, since our networks choose no other."""
    broadcast: bytes


def _subnets() -> list[_Subnet]:
    subnets = []
    with open("/proc/net/route", encoding="ascii") as routes:
        for row in map(str.split, list(routes)[1:]):
            first, mask = (socket.ntohl(int(row[column], 16)) for column in (1, 7))
            if mask:  # Not the default route.
                gateway = struct.pack(">I", first + 1)
                with socket.socket(type=socket.SOCK_DGRAM) as probe:
                    probe.connect((socket.inet_ntoa(gateway), PROXY_PORT))  # This sends nothing.
                    own = socket.inet_aton(probe.getsockname()[0])
                subnets.append(_Subnet(own, gateway, struct.pack(">I", first | (mask ^ 0xFFFFFFFF))))
    return subnets


def _redirect(subnets: list[_Subnet]) -> None:
    """Add these rules of nft(8). `fib daddr type` would be shorter, but some kernels lack it, as older WSL 2 does.

        meta l4proto tcp  meta mark != 1  ip daddr != 127.0.0.0/8  ip daddr != OWN...  redirect to :15001
        ip daddr >= 224.0.0.0  redirect to :15001
        ip daddr BROADCAST  redirect to :15001

    Each step of a rule loads a value into a register, or uses that value. A comparison that fails ends the rule.
    """
    is_connection = [
        _step("meta", META_L4PROTO),
        _step("cmp", EQUAL, _numbered(bytes([socket.IPPROTO_TCP]))),
        _step("meta", META_MARK),
        _step("cmp", NOT_EQUAL, _numbered(struct.pack("I", OUR_MARK))),
    ]
    for address in (FIRST_BYTE_OF_LOOPBACK, *(subnet.own for subnet in subnets)):
        is_connection += _destination_is(NOT_EQUAL, address)
    conditions = [is_connection, _destination_is(AT_LEAST, FIRST_BYTE_OF_MULTICAST)]
    conditions += [_destination_is(EQUAL, subnet.broadcast) for subnet in subnets]
    action = [_step("immediate", _numbered(struct.pack(">H", PROXY_PORT))), _step("redir")]

    hook = _numbered(HOOK_OUTPUT, PRIORITY)
    changes = [
        _creation(NEW_TABLE),
        _creation(NEW_CHAIN, (CHAIN_NAME, "output"), (CHAIN_HOOK, hook), (CHAIN_TYPE, "nat")),
        *(_creation(NEW_RULE, (RULE_CHAIN, "output"), (RULE_STEPS, steps + action)) for steps in conditions),
    ]
    batch = struct.pack(">BBH", 0, 0, NFNL_SUBSYS_NFTABLES)
    messages = [_message(BATCH_BEGIN, 0, batch), *changes, _message(BATCH_END, 0, batch)]
    try:
        _send_to_kernel(NETLINK_NETFILTER, b"".join(messages), len(changes))
    except OSError as error:
        sys.exit(f"cannot redirect connections: {error.strerror}. {NO_NFTABLES}")


def _destination_is(comparison: int, first_bytes: bytes) -> list[tuple[int, object]]:
    load = _step("payload", IP_HEADER, DESTINATION_OFFSET, len(first_bytes))
    return [load, _step("cmp", comparison, _numbered(first_bytes))]


def _step(name: str, *arguments: object) -> tuple[int, object]:
    return LIST_ITEM, _numbered(name, _numbered(REGISTER, *arguments))


def _numbered(*values: object) -> list[tuple[int, object]]:
    """Return the attributes of an object whose fields have the types 1, 2, 3 and so on, as most in nftables do."""
    return list(enumerate(values, start=1))


def _creation(message_type: int, *attributes: tuple[int, object]) -> bytes:
    body = struct.pack(">BBH", socket.AF_INET, 0, 0) + _encode((TABLE, "chaosctl"), *attributes)
    return _message(message_type, NLM_F_ACK | NLM_F_CREATE, body)


def _route_to_loopback(address: bytes) -> None:
    """Do `ip route replace ADDRESS dev lo`, where b"" is the default route.

    Without any route, a connection would fail before it is redirected.
    """
    route = struct.pack("8BI", socket.AF_INET, 8 * len(address), 0, 0, RT_TABLE_MAIN, 0, RT_SCOPE_LINK, RTN_UNICAST, 0)
    attributes = _encode((RTA_DST, address.ljust(4, b"\0")), (RTA_OIF, struct.pack("I", socket.if_nametoindex("lo"))))
    message = _message(RTM_NEWROUTE, NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE, route + attributes)
    _send_to_kernel(NETLINK_ROUTE, message, 1)


def _send_to_kernel(protocol: int, messages: bytes, result_count: int) -> None:
    if sys.platform != "linux":
        raise NotImplementedError
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol) as kernel:
        kernel.send(messages)
        for _ in range(result_count):
            (status,) = struct.unpack_from("i", kernel.recv(4096), 16)  # A negated errno, behind the header.
            if status:
                raise OSError(-status, os.strerror(-status))


def _message(message_type: int, flags: int, body: bytes) -> bytes:
    return struct.pack("IHHII", 16 + len(body), message_type, NLM_F_REQUEST | flags, 0, 0) + body


def _encode(*attributes: tuple[int, object]) -> bytes:
    """Encode pairs of a type and a value. A value is bytes, a number, a text, or a list of nested attributes."""
    data = b""
    for attribute_type, value in attributes:
        flags = 0
        if isinstance(value, list):
            flags, payload = NLA_F_NESTED, _encode(*value)
        elif isinstance(value, int):
            payload = struct.pack(">i", value)
        else:
            payload = value if isinstance(value, bytes) else f"{value}\0".encode()
        data += struct.pack("HH", 4 + len(payload), attribute_type | flags) + payload + bytes(-len(payload) % 4)
    return data


if __name__ == "__main__":
    main()

"""Network namespaces for nodes: each has one network device, whose other end is ours to read and write (Linux).

Devices are pairs, as of a cable (veth(4)). What a node sends comes out of a packet socket at our end (packet(7)). This
needs no file in /dev, and no rights outside of a user namespace (user_namespaces(7)), so ordinary users may do it too.

A namespace is gone with the last process in it and the last descriptor of it. Run as a program, this module says why
it cannot make any here, and nothing where it can: to try that, a process must leave its own network.
"""

import ctypes
import fcntl
import os
import socket
import struct
import subprocess
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

CLONE_NEWUSER, CLONE_NEWNET = 0x10000000, 0x40000000

DEVICE = "net0"
"""A node's network device, beside `lo`."""

NETWORK, MASK = "198.18.{}.{}", "255.255.0.0"
"""Addresses for tests of networks (RFC 2544): if a packet ever left its namespace, nobody would route it."""

HARDWARE_ADDRESS = bytes.fromhex("02c4a05c0001")
"""All nodes have the same one, so that they take every frame without asking whose address it is (ARP)."""

SIOCSIFFLAGS, SIOCSIFADDR, SIOCSIFNETMASK = 0x8914, 0x8916, 0x891C
IFF_UP, IFF_NOARP = 0x1, 0x80
SOL_PACKET, PACKET_VNET_HDR, ETH_P_IP = 263, 15, 0x0800
SO_SNDBUFFORCE, SO_RCVBUFFORCE = 32, 33

RTM_NEWLINK, RTM_SETLINK = 16, 19
NLM_F_REQUEST, NLM_F_ACK, NLM_F_EXCL, NLM_F_CREATE = 0x1, 0x4, 0x200, 0x400
IFLA_ADDRESS, IFLA_IFNAME, IFLA_LINKINFO, IFLA_NET_NS_FD, IFLA_GSO_MAX_SEGS = 1, 3, 18, 28, 40
ANY_DEVICE = bytes(16)
"""A header that leaves it to the attributes which device is meant (struct ifinfomsg)."""

MAX_SEGMENTS = 65535
"""Linux's own limit of segments that are one packet."""

SETTINGS = {"ip_unprivileged_port_start": "0", "tcp_rto_max_ms": "1000"}
"""Every program may use every port of its node. And after a partition, connections go on within a second: usually, TCP
may wait for as long as the partition lasted."""

BUFFER = 4 << 20
"""Bytes that wait at a socket at most. Ordinary users get less. The kernel drops what does not fit."""

SWITCHES = {
    "kernel.apparmor_restrict_unprivileged_userns": ("1", "0"),
    "kernel.unprivileged_userns_clone": ("0", "1"),
    "user.max_user_namespaces": ("0", "10000"),
    "user.max_net_namespaces": ("0", "10000"),
}
"""Settings of Linux that forbid namespaces: the value that does, and one that does not."""


def address_of(number: int) -> str:
    """Return the address of a node, counted from 1."""
    return NETWORK.format(*divmod(number, 256))


class End(NamedTuple):
    """Our end of a node's network: a descriptor of its namespace, and what it sends and receives in `packets`."""

    namespace: int
    packets: socket.socket
    control: socket.socket

    def limit_packets(self, segments: int) -> None:
        """Have Linux hand over so many TCP segments as one packet at most, also on connections that exist."""
        limit = _attribute(IFLA_IFNAME, DEVICE.encode() + b"\0") + _attribute(
            IFLA_GSO_MAX_SEGS, struct.pack("=I", segments)
        )
        _ask_kernel(self.control, RTM_SETLINK, 0, limit)


def make(addresses: Iterable[str]) -> list[End]:
    """Make a network namespace for each address, and return our ends.

    This process is in a network namespace of its own afterwards, and in a user namespace where it needs one. It must
    have one thread. Raises OSError where the machine does not permit it.
    """
    leave_network()
    ours = os.open("/proc/self/ns/net", os.O_RDONLY)
    made = []
    for number, address in enumerate(addresses):
        call("unshare", CLONE_NEWNET)
        theirs = os.open("/proc/self/ns/net", os.O_RDONLY)
        _create_veth_pair(DEVICE, f"node{number}", ours)
        _configure("lo", IFF_UP)
        _configure(DEVICE, IFF_UP | IFF_NOARP, address)
        control = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0)  # It stays in this namespace.
        for setting, value in SETTINGS.items():
            with suppress(OSError):  # An older Linux, or a container that may not write there.
                Path("/proc/sys/net/ipv4", setting).write_text(value)
        call("setns", ours, CLONE_NEWNET)
        _configure(f"node{number}", IFF_UP | IFF_NOARP)
        made.append(End(theirs, _packet_socket(f"node{number}"), control))
    return made


def leave_network() -> None:
    """Move this process, which has one thread, to a new network that has only `lo`; raises OSError."""
    try:
        _unshare_network()
    except PermissionError:
        _become_own_root()
        _unshare_network()


def paths_of(namespace: int) -> list[str]:
    """Return what another process must enter to be in a network namespace that this one has made."""
    return [f"/proc/{os.getpid()}/ns/user", f"/proc/{os.getpid()}/fd/{namespace}"]


def enter(paths: Iterable[str]) -> None:
    """Have this process, with one thread, and all that it starts in the namespaces of these paths."""
    descriptors = [os.open(path, os.O_RDONLY) for path in paths if not os.path.samefile(path, "/proc/self/ns/user")]
    for descriptor in descriptors:
        call("setns", descriptor, 0)
        os.close(descriptor)


def why_not() -> str:
    """Return why this machine does not permit namespaces, and what would permit them; nothing if it does."""
    tried = subprocess.run([sys.executable, "-I", __file__], capture_output=True, text=True, check=False)
    return "" if tried.returncode == 0 else tried.stderr.strip().splitlines()[-1]


def call(name: str, *arguments: object) -> None:
    """Call a function of the C library that returns 0; raises OSError with the reason where it does not."""
    library = ctypes.CDLL(None, use_errno=True)
    if getattr(library, name)(*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def _explain(error: OSError) -> str:
    """Return the reason in one sentence, with the command that removes it where there is one."""
    for name, (forbids, permits) in SWITCHES.items():
        setting = Path("/proc/sys", *name.split("."))
        with suppress(OSError):
            if setting.read_text().strip() == forbids:
                return f"this machine does not permit network namespaces. Run: sudo sysctl -w {name}={permits}"
    if Path("/.dockerenv").exists() or Path("/run/.containerenv").exists():
        return "this container does not permit network namespaces. Start it with: --cap-add SYS_ADMIN"
    advice = "" if os.geteuid() == 0 else " Run chaosctl with sudo."
    return f"this machine does not permit network namespaces ({error.strerror}).{advice}"


def _unshare_network() -> None:
    """Go to a new network namespace, and try whether we may do everything there."""
    call("unshare", CLONE_NEWNET)
    _configure("lo", IFF_UP)
    socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0).close()


def _become_own_root() -> None:
    """Go to a new user namespace, where we may do everything, under the same user id."""
    user, group = os.geteuid(), os.getegid()
    call("unshare", CLONE_NEWUSER)
    for name, text in (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1")):
        Path("/proc/self", name).write_text(text)


def _create_veth_pair(name: str, peer: str, namespace: int) -> None:
    """Make a device here, and its other end in another namespace."""
    kind, data, veth_peer = 1, 2, 1
    other_end = _attribute(IFLA_IFNAME, peer.encode() + b"\0") + _attribute(
        IFLA_NET_NS_FD, struct.pack("=i", namespace)
    )
    cable = _attribute(kind, b"veth\0") + _attribute(data, _attribute(veth_peer, ANY_DEVICE + other_end))
    device = (
        _attribute(IFLA_IFNAME, name.encode() + b"\0")
        + _attribute(IFLA_ADDRESS, HARDWARE_ADDRESS)
        + _attribute(IFLA_LINKINFO, cable)
    )
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0) as kernel:
        _ask_kernel(kernel, RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, device)


def _ask_kernel(kernel: socket.socket, kind: int, flags: int, attributes: bytes) -> None:
    """Make or change a device, and wait until that is done (rtnetlink(7))."""
    body = ANY_DEVICE + attributes
    kernel.send(struct.pack("=IHHII", 16 + len(body), kind, NLM_F_REQUEST | NLM_F_ACK | flags, 1, 0) + body)
    number = -struct.unpack_from("=i", kernel.recv(4096), 16)[0]
    if number:
        raise OSError(number, os.strerror(number))


def _attribute(kind: int, data: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(data), kind) + data + bytes(-len(data) % 4)


def _configure(device: str, flags: int, address: str = "") -> None:
    """Set a device's address, if any, and its flags (netdevice(7))."""
    name = device.encode()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        for request, value in ((SIOCSIFADDR, address), (SIOCSIFNETMASK, address and MASK)):
            if value:
                packed = struct.pack("=16sH2x4s8x", name, socket.AF_INET, socket.inet_aton(value))
                fcntl.ioctl(any_socket, request, packed)
        fcntl.ioctl(any_socket, SIOCSIFFLAGS, struct.pack("=16sH14x", name, flags))


def _packet_socket(device: str) -> socket.socket:
    """Return a socket that has the frames of a device, each after a header that allows for parts still to be computed.

    So a sender may leave checksums out, and hand over 64 KiB as one packet (linux/virtio_net.h).
    """
    end = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    end.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    for usual, forced in ((socket.SO_RCVBUF, SO_RCVBUFFORCE), (socket.SO_SNDBUF, SO_SNDBUFFORCE)):
        try:
            end.setsockopt(socket.SOL_SOCKET, forced, BUFFER)
        except PermissionError:
            end.setsockopt(socket.SOL_SOCKET, usual, BUFFER)
    end.bind((device, ETH_P_IP))
    end.setblocking(False)  # noqa: FBT003 - the standard library's own signature.
    return end


if __name__ == "__main__":
    try:
        make([address_of(1)])
    except OSError as error:
        sys.exit(_explain(error))

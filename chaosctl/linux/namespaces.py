"""Gives each node a network namespace whose only link leads to a packet socket of ours.

The link is a veth(4) pair, read and written through packet(7). That needs no device file and no privileges outside a
user namespace, so it works for ordinary users. Linux removes a namespace with its last process and descriptor.

Run as a program, the module tests whether this machine permits all that. The test needs its own process, because it
leaves the machine's network.
"""

import ctypes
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
"""The range reserved for benchmarks (RFC 2544), so a leaked packet would not be routed."""

HARDWARE_ADDRESS = bytes.fromhex("02c4a05c0001")
"""All nodes share one MAC address, which makes ARP unnecessary."""

# From netdevice(7), packet(7) and socket(7).
SIOCSIFFLAGS, SIOCSIFADDR, SIOCSIFNETMASK = 0x8914, 0x8916, 0x891C
IFF_UP, IFF_NOARP = 0x1, 0x80
SOL_PACKET, PACKET_VNET_HDR, ETH_P_IP = 263, 15, 0x0800
SO_SNDBUFFORCE, SO_RCVBUFFORCE = 32, 33

# From netlink(7) and rtnetlink(7).
RTM_NEWLINK, RTM_SETLINK = 16, 19
NLM_F_REQUEST, NLM_F_ACK, NLM_F_EXCL, NLM_F_CREATE = 0x1, 0x4, 0x200, 0x400
IFLA_ADDRESS, IFLA_IFNAME, IFLA_LINKINFO, IFLA_NET_NS_FD, IFLA_GSO_MAX_SEGS = 1, 3, 18, 28, 40
IFLA_INFO_KIND, IFLA_INFO_DATA, VETH_INFO_PEER = 1, 2, 1
NETLINK_HEADER_BYTES = 16
ANY_DEVICE = bytes(16)
"""An empty struct ifinfomsg. The attributes that follow it name the device."""

MAX_SEGMENTS = 65535
"""Linux's default for gso_max_segs."""

NODE_SYSCTLS = {"ip_unprivileged_port_start": "0", "tcp_rto_max_ms": "1000"}
"""Allow ports below 1024, and cap TCP's backoff so that connections resume within a second after a partition."""

SOCKET_BUFFER_BYTES = 4 << 20
"""The kernel drops packets beyond this. Ordinary users get a smaller buffer."""

BLOCKING_SYSCTLS = {
    "kernel.apparmor_restrict_unprivileged_userns": ("1", "0"),
    "kernel.unprivileged_userns_clone": ("0", "1"),
    "user.max_user_namespaces": ("0", "10000"),
    "user.max_net_namespaces": ("0", "10000"),
}
"""Settings that can forbid namespaces, as (forbidding value, permitting value)."""


def address_of(number: int) -> str:
    """Return the address of a node, counted from 1."""
    return NETWORK.format(*divmod(number, 256))


class NodeInterface(NamedTuple):
    """Our end of a node's link."""

    namespace: int
    """A file descriptor of the node's namespace."""
    packets: socket.socket
    """Carries the node's Ethernet frames in both directions."""
    control: socket.socket
    """A netlink socket inside the namespace."""

    def limit_packets(self, segments: int) -> None:
        """Limit how many TCP segments Linux combines into one packet. This applies to open connections too."""
        limit = _attribute(IFLA_GSO_MAX_SEGS, struct.pack("=I", segments))
        _netlink_request(self.control, RTM_SETLINK, 0, _name_attribute(DEVICE) + limit)


def make(addresses: Iterable[str]) -> list[NodeInterface]:
    """Create a namespace for each address, and return our ends of their links.

    The caller must be single-threaded, and ends up in a new namespace itself. Raises OSError if that is not permitted.
    """
    leave_network()
    our_namespace = os.open("/proc/self/ns/net", os.O_RDONLY)
    return [_create_node(address, f"node{number}", our_namespace) for number, address in enumerate(addresses)]


def leave_network() -> None:
    """Move this process, which has one thread, to a new network that has only `lo`; raises OSError."""
    try:
        _unshare_network()
    except PermissionError:
        _enter_user_namespace()
        _unshare_network()


def paths_of(namespace: int) -> list[str]:
    """Return the paths that another process passes to `enter` to join one of our namespaces."""
    return [f"/proc/{os.getpid()}/ns/user", f"/proc/{os.getpid()}/fd/{namespace}"]


def enter(paths: Iterable[str]) -> None:
    """Move this process, which must be single-threaded, into the namespaces at these paths."""
    descriptors = [os.open(path, os.O_RDONLY) for path in paths if not os.path.samefile(path, "/proc/self/ns/user")]
    for descriptor in descriptors:
        call_libc("setns", descriptor, 0)
        os.close(descriptor)


def why_not() -> str:
    """Return why this machine forbids namespaces and how to change that, or "" if it permits them."""
    result = subprocess.run([sys.executable, "-I", __file__], capture_output=True, text=True, check=False)
    return "" if result.returncode == 0 else result.stderr.strip().splitlines()[-1]


def call_libc(name: str, *arguments: object) -> None:
    """Call a libc function, and raise OSError unless it returns 0."""
    library = ctypes.CDLL(None, use_errno=True)
    if getattr(library, name)(*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def netlink_message(kind: int, flags: int, body: bytes) -> bytes:
    """Return a message for the kernel: a struct nlmsghdr, then the body. See netlink(7)."""
    length = NETLINK_HEADER_BYTES + len(body)
    sequence_number = 1
    sender_port = 0
    return struct.pack("=IHHII", length, kind, flags, sequence_number, sender_port) + body


def _create_node(address: str, our_device: str, our_namespace: int) -> NodeInterface:
    """Create a node's namespace, and link it to `our_device` in ours."""
    # Enter the new namespace, and set up the node's end of the link.
    call_libc("unshare", CLONE_NEWNET)
    namespace = os.open("/proc/self/ns/net", os.O_RDONLY)
    _create_veth_pair(DEVICE, our_device, our_namespace)
    _configure("lo", IFF_UP)
    _configure(DEVICE, IFF_UP | IFF_NOARP, address)
    control = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0)  # It stays in this namespace.
    for setting, value in NODE_SYSCTLS.items():
        with suppress(OSError):  # An older Linux, or a container that may not write there.
            Path("/proc/sys/net/ipv4", setting).write_text(value)

    # Go back, and set up our end.
    call_libc("setns", our_namespace, CLONE_NEWNET)
    _configure(our_device, IFF_UP | IFF_NOARP)
    return NodeInterface(namespace, _packet_socket(our_device), control)


def _explain(error: OSError) -> str:
    """Return the likely cause of the error, with a remedy if one is known."""
    for name, (forbids, permits) in BLOCKING_SYSCTLS.items():
        setting = Path("/proc/sys", *name.split("."))
        with suppress(OSError):
            if setting.read_text().strip() == forbids:
                return f"this machine does not permit network namespaces. Run: sudo sysctl -w {name}={permits}"
    if Path("/.dockerenv").exists() or Path("/run/.containerenv").exists():
        return "this container does not permit network namespaces. Start it with: --cap-add SYS_ADMIN"
    advice = "" if os.geteuid() == 0 else " Run chaosctl with sudo."
    return f"this machine does not permit network namespaces ({error.strerror}).{advice}"


def _unshare_network() -> None:
    """Enter a new network namespace, and check that we have the required capabilities there."""
    call_libc("unshare", CLONE_NEWNET)
    _configure("lo", IFF_UP)
    socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0).close()


def _enter_user_namespace() -> None:
    """Enter a new user namespace, which grants all capabilities under the same user id."""
    user = os.geteuid()
    group = os.getegid()
    call_libc("unshare", CLONE_NEWUSER)
    for name, text in (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1")):
        Path("/proc/self", name).write_text(text)


def _create_veth_pair(name: str, peer: str, namespace: int) -> None:
    """Make a device here, and its other end in another namespace."""
    other_end = ANY_DEVICE + _name_attribute(peer) + _attribute(IFLA_NET_NS_FD, struct.pack("=i", namespace))
    veth = _attribute(IFLA_INFO_KIND, b"veth\0") + _attribute(IFLA_INFO_DATA, _attribute(VETH_INFO_PEER, other_end))
    device = _name_attribute(name) + _attribute(IFLA_ADDRESS, HARDWARE_ADDRESS) + _attribute(IFLA_LINKINFO, veth)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0) as kernel:
        _netlink_request(kernel, RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, device)


def _netlink_request(kernel: socket.socket, kind: int, flags: int, attributes: bytes) -> None:
    """Make or change a device, and wait until that is done (rtnetlink(7))."""
    kernel.send(netlink_message(kind, NLM_F_REQUEST | NLM_F_ACK | flags, ANY_DEVICE + attributes))
    number = -struct.unpack_from("=i", kernel.recv(4096), NETLINK_HEADER_BYTES)[0]  # The reply is a negated errno.
    if number:
        raise OSError(number, os.strerror(number))


def _name_attribute(device: str) -> bytes:
    return _attribute(IFLA_IFNAME, device.encode() + b"\0")


def _attribute(kind: int, data: bytes) -> bytes:
    """Return a netlink attribute: length, type and data, padded to a multiple of four bytes."""
    return struct.pack("=HH", 4 + len(data), kind) + data + bytes(-len(data) % 4)


def _configure(device: str, flags: int, address: str = "") -> None:
    """Set a device's address, if any, and its flags (netdevice(7))."""
    import fcntl  # noqa: PLC0415 - simulations load this module, also on Windows.

    name = device.encode()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        if address:
            for request, value in ((SIOCSIFADDR, address), (SIOCSIFNETMASK, MASK)):
                packed = struct.pack("=16sH2x4s8x", name, socket.AF_INET, socket.inet_aton(value))
                fcntl.ioctl(sock, request, packed)
        fcntl.ioctl(sock, SIOCSIFFLAGS, struct.pack("=16sH14x", name, flags))


def _packet_socket(device: str) -> socket.socket:
    """Return a non-blocking socket for a device's frames, each prefixed with a virtio_net_hdr.

    The header enables offloading: senders may skip checksums and pass 64 KiB in one packet.
    """
    sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    sock.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    for usual, forced in ((socket.SO_RCVBUF, SO_RCVBUFFORCE), (socket.SO_SNDBUF, SO_SNDBUFFORCE)):
        try:
            sock.setsockopt(socket.SOL_SOCKET, forced, SOCKET_BUFFER_BYTES)
        except PermissionError:
            sock.setsockopt(socket.SOL_SOCKET, usual, SOCKET_BUFFER_BYTES)
    sock.bind((device, ETH_P_IP))
    sock.setblocking(False)  # noqa: FBT003 - the standard library's own signature.
    return sock


if __name__ == "__main__":
    try:
        make([address_of(1)])
    except OSError as error:
        sys.exit(_explain(error))

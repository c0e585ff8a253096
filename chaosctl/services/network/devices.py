"""Creates and configures network devices, as the `ip` command would, which need not be installed.

`namespaces.py` links each node to the packet switch with a veth(4) pair: two devices that act like the ends of a cable.
Every function works in the network namespace of the calling process, unless it takes a socket of another one.
"""

import socket
import struct
import sys
from ipaddress import IPv4Network

from chaosctl.services.network.netlink import NETLINK_ROUTE, NLM_F_CREATE, NLM_F_EXCL, encode_attribute, request_change

MAC_ADDRESS = bytes.fromhex("02c4a05c0001")
"""The MAC address of every node.

With ARP turned off, Linux addresses each frame to the sender's own MAC address. Since all nodes have the same one, the
receiver accepts the frame unchanged, and the switch only needs to look at IP addresses.
"""

NETMASK = "255.255.0.0"

SOCKET_BUFFER_BYTES = 4 * 1024 * 1024
"""The buffer of a packet socket. The kernel drops the packets that do not fit.

Only root may force this size. For other users, Linux caps it at `net.core.rmem_max` and `net.core.wmem_max`.
"""

# From netdevice(7).
SIOCSIFFLAGS = 0x8914
SIOCSIFADDR = 0x8916
SIOCSIFNETMASK = 0x891C
IFF_UP = 0x1
IFF_NOARP = 0x80
IFF_MULTICAST = 0x1000

# From packet(7) and socket(7).
SOL_PACKET = 263
PACKET_VNET_HDR = 15
ETH_P_IP = 0x0800
SO_SNDBUFFORCE = 32
SO_RCVBUFFORCE = 33

# From rtnetlink(7).
RTM_NEWLINK = 16
RTM_SETLINK = 19
RTM_NEWROUTE = 24
RT_TABLE_MAIN = 254
RT_SCOPE_LINK = 253
RTN_UNICAST = 1
RTA_DST = 1
RTA_OIF = 4
IFLA_ADDRESS = 1
IFLA_IFNAME = 3
IFLA_LINKINFO = 18
IFLA_NET_NS_FD = 28
IFLA_GSO_MAX_SEGS = 40
IFLA_INFO_KIND = 1
IFLA_INFO_DATA = 2
VETH_INFO_PEER = 1
IFINFOMSG_BYTES = 16


def open_control_socket() -> socket.socket:
    """Return a netlink socket that configures the devices of the current namespace, even after the caller leaves it."""
    if sys.platform != "linux":
        raise NotImplementedError
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_ROUTE)


def create_veth_pair(device: str, peer_device: str, peer_namespace_fd: int) -> None:
    """Create `device` in the current namespace, and its other end, `peer_device`, in another one."""
    peer = _select_device(peer_device) + encode_attribute(IFLA_NET_NS_FD, struct.pack("=i", peer_namespace_fd))
    link_info = encode_attribute(IFLA_INFO_KIND, b"veth\0")
    link_info += encode_attribute(IFLA_INFO_DATA, encode_attribute(VETH_INFO_PEER, peer))

    request = _select_device(device)
    request += encode_attribute(IFLA_ADDRESS, MAC_ADDRESS)
    request += encode_attribute(IFLA_LINKINFO, link_info)
    with open_control_socket() as control:
        request_change(control, RTM_NEWLINK, request, NLM_F_CREATE | NLM_F_EXCL)


def configure_device(device: str, flags: int, ip_address: str | None = None) -> None:
    """Set the IP address of a device, if one is given, and replace the `IFF_` flags that can be changed."""
    import fcntl  # noqa: PLC0415 - simulations load this module, also on Windows.

    # Each ioctl takes a struct ifreq: the name in 16 bytes, then a sockaddr_in or the flags.
    name = device.encode()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        if ip_address is not None:
            for request, value in ((SIOCSIFADDR, ip_address), (SIOCSIFNETMASK, NETMASK)):
                fcntl.ioctl(sock, request, struct.pack("=16sH2x4s8x", name, socket.AF_INET, socket.inet_aton(value)))
        fcntl.ioctl(sock, SIOCSIFFLAGS, struct.pack("=16sH14x", name, flags))


def add_route(control: socket.socket, device: str, addresses: IPv4Network) -> None:
    """Send the packets for these addresses through a device of the current namespace."""
    request = struct.pack("=BB2xBxBB4x", socket.AF_INET, addresses.prefixlen, RT_TABLE_MAIN, RT_SCOPE_LINK, RTN_UNICAST)
    request += encode_attribute(RTA_DST, addresses.network_address.packed)
    request += encode_attribute(RTA_OIF, struct.pack("=I", socket.if_nametoindex(device)))
    request_change(control, RTM_NEWROUTE, request, NLM_F_CREATE)


def set_max_segments(control: socket.socket, device: str, segments: int) -> None:
    """Limit how many TCP segments Linux combines into one packet. This applies to open connections too."""
    limit = encode_attribute(IFLA_GSO_MAX_SEGS, struct.pack("=I", segments))
    request_change(control, RTM_SETLINK, _select_device(device) + limit)


def open_packet_socket(device: str) -> socket.socket:
    """Return a non-blocking socket for a device's frames, each prefixed with a virtio_net_hdr.

    The header enables offloading: senders may skip checksums and pass 64 KiB in one packet.
    """
    if sys.platform != "linux":
        raise NotImplementedError
    sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    sock.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    for option, root_option in ((socket.SO_RCVBUF, SO_RCVBUFFORCE), (socket.SO_SNDBUF, SO_SNDBUFFORCE)):
        try:
            sock.setsockopt(socket.SOL_SOCKET, root_option, SOCKET_BUFFER_BYTES)
        except PermissionError:
            sock.setsockopt(socket.SOL_SOCKET, option, SOCKET_BUFFER_BYTES)
    sock.bind((device, ETH_P_IP))
    sock.setblocking(False)  # noqa: FBT003 - the standard library's own signature.
    return sock


def _select_device(name: str) -> bytes:
    """Return the start of a request about a device: an empty struct ifinfomsg, then the name as an attribute."""
    return bytes(IFINFOMSG_BYTES) + encode_attribute(IFLA_IFNAME, name.encode() + b"\0")

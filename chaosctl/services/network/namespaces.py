"""Gives each node a network namespace of its own, whose only link leads to the packet switch.

    namespace of a node            namespace of the switch
    program -- net0  ==== veth pair ====  node0 -- packet socket

That needs no device file and no privileges outside a user namespace, so it works for ordinary users. Nothing needs to
be cleaned up: Linux removes a namespace with its last process and descriptor.

Only a process with a single thread may create or enter a user namespace, so call these functions before threads start.

The end of this module tests whether a machine permits namespaces, and tells the user how to permit them.
"""

import os
import socket
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from ipaddress import IPv4Network
from pathlib import Path
from typing import NamedTuple

from chaosctl.services.network import devices
from chaosctl.services.network.devices import IFF_MULTICAST, IFF_NOARP, IFF_UP
from chaosctl.services.process.programs import python_command
from chaosctl.support.capabilities import Capability, root_lacks
from chaosctl.support.libc import call_libc

# Flags of unshare(2) and setns(2).
CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000

NODE_DEVICE = "net0"
"""A node's network device, beside `lo`."""

NODE_ADDRESSES = IPv4Network(f"198.18.0.0/{devices.NETMASK}")
"""No router forwards this range, which is for tests (RFC 2544)."""

GROUP_ADDRESSES = IPv4Network("224.0.0.0/3")
"""Multicast and 255.255.255.255. A default route would cover them too, but calls to the outside would then hang."""

NODE_SYSCTLS = {"ip_unprivileged_port_start": "0", "tcp_rto_max_ms": "1000"}
"""Allow ports below 1024, and cap TCP's backoff so that connections resume within a second after a partition."""


class NodeInterface(NamedTuple):
    """The switch's handles on the network of one node."""

    namespace_fd: int
    packet_socket: socket.socket
    """Carries the node's Ethernet frames in both directions."""
    control_socket: socket.socket
    """Configures the devices inside the node's namespace."""

    def set_max_segments(self, segments: int) -> None:
        """Limit how many TCP segments the node sends in one packet."""
        devices.set_max_segments(self.control_socket, NODE_DEVICE, segments)

    def namespace_paths(self) -> list[str]:
        """Return the paths that another process passes to `enter_namespaces` to join the node's network."""
        return [f"/proc/{os.getpid()}/ns/user", f"/proc/{os.getpid()}/fd/{self.namespace_fd}"]


def node_ip_address(number: int) -> str:
    """Return the address of a node, counted from 1."""
    return str(NODE_ADDRESSES[number])


def create_node_networks(ip_addresses: Iterable[str]) -> list[NodeInterface]:
    """Create a namespace for each address, and move the caller to one that is linked to all. Raises OSError."""
    enter_new_network()
    switch_namespace_fd = _open_current_namespace()
    return [
        _create_node_network(ip_address, f"node{number}", switch_namespace_fd)
        for number, ip_address in enumerate(ip_addresses)
    ]


def enter_new_network() -> None:
    """Move this process to a new network that has only `lo`. Raises OSError if that is not permitted."""
    try:
        _unshare_network()
    except PermissionError:  # An ordinary user gets the right to do this only inside a user namespace of their own.
        _enter_new_user_namespace()
        _unshare_network()


def enter_namespaces(paths: Iterable[str]) -> None:
    """Move this process into the namespaces at these paths."""
    # Linux refuses to enter the user namespace that a process is already in.
    other_paths = [path for path in paths if not os.path.samefile(path, "/proc/self/ns/user")]
    descriptors = [os.open(path, os.O_RDONLY) for path in other_paths]
    for descriptor in descriptors:
        call_libc("setns", descriptor, 0)
        os.close(descriptor)


def _create_node_network(ip_address: str, switch_device: str, switch_namespace_fd: int) -> NodeInterface:
    """Create a node's namespace, and link it to `switch_device` in the namespace of the switch."""
    # Enter the new namespace, and set up the node's end of the link.
    call_libc("unshare", CLONE_NEWNET)
    namespace_fd = _open_current_namespace()
    devices.create_veth_pair(NODE_DEVICE, switch_device, switch_namespace_fd)
    devices.configure_device("lo", IFF_UP)
    devices.configure_device(NODE_DEVICE, IFF_UP | IFF_NOARP | IFF_MULTICAST, ip_address)
    control_socket = devices.open_control_socket()
    devices.add_route(control_socket, NODE_DEVICE, GROUP_ADDRESSES)
    for setting, value in NODE_SYSCTLS.items():
        with suppress(OSError):  # An older Linux, or a container that may not write there.
            Path("/proc/sys/net/ipv4", setting).write_text(value, encoding="utf-8")

    # Go back, and set up the switch's end.
    call_libc("setns", switch_namespace_fd, CLONE_NEWNET)
    devices.configure_device(switch_device, IFF_UP | IFF_NOARP)
    return NodeInterface(namespace_fd, devices.open_packet_socket(switch_device), control_socket)


def _open_current_namespace() -> int:
    return os.open("/proc/self/ns/net", os.O_RDONLY)


def _unshare_network() -> None:
    """Enter a new network namespace, and check that we have the required capabilities there."""
    if sys.platform != "linux":
        raise NotImplementedError
    call_libc("unshare", CLONE_NEWNET)
    devices.configure_device("lo", IFF_UP)
    # The switch will need packet sockets. This raises PermissionError if we may not open one.
    socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0).close()


def _enter_new_user_namespace() -> None:
    """Enter a new user namespace, which grants all capabilities under the same user id."""
    own_ids = {"uid_map": os.geteuid(), "gid_map": os.getegid()}
    with _mapping_all_accounts():
        call_libc("unshare", CLONE_NEWUSER)
    if not Path("/proc/self/gid_map").read_text(encoding="utf-8"):
        # Linux requires this before an ordinary user maps a group.
        Path("/proc/self/setgroups").write_text("deny", encoding="utf-8")
    for name, own_id in own_ids.items():
        if not (file := Path("/proc/self", name)).read_text(encoding="utf-8"):
            file.write_text(f"{own_id} {own_id} 1", encoding="utf-8")


@contextmanager
def _mapping_all_accounts() -> Iterator[None]:
    """Try to give all accounts to the user namespace that the block enters, because root runs servers under them.

    Only root may do that, and only from outside. So a child stays there.
    """
    read_fd, write_fd = os.pipe()
    parent = os.getpid()
    if (child := os.fork()) == 0:
        try:
            os.close(write_fd)
            os.read(read_fd, 1)  # Returns when the block has ended.
            for name in ("uid_map", "gid_map"):
                ranges = map(str.split, Path("/proc/self", name).read_text(encoding="utf-8").splitlines())
                lines = [f"{first} {first} {count}" for first, _outside, count in ranges]
                Path(f"/proc/{parent}", name).write_text("\n".join(lines), encoding="utf-8")
        finally:
            os._exit(0)
    try:
        yield
    finally:
        os.close(read_fd)
        os.close(write_fd)
        os.waitpid(child, 0)


# Testing whether this machine permits namespaces.


class _Sysctl(NamedTuple):
    """A kernel setting that can forbid namespaces."""

    name: str
    forbidding_value: str
    permitting_value: str


RESTRICTING_SYSCTLS = (
    _Sysctl("kernel.apparmor_restrict_unprivileged_userns", forbidding_value="1", permitting_value="0"),
    _Sysctl("kernel.unprivileged_userns_clone", forbidding_value="0", permitting_value="1"),
    _Sysctl("user.max_user_namespaces", forbidding_value="0", permitting_value="10000"),
    _Sysctl("user.max_net_namespaces", forbidding_value="0", permitting_value="10000"),
)


def why_namespaces_are_forbidden() -> str | None:
    """Return why this machine forbids namespaces and how to change that, or None if it permits them.

    The test runs `main` in a child process, because it leaves the machine's network for good.
    """
    if sys.platform != "linux":
        return "only Linux has network namespaces."
    result = subprocess.run(python_command(__name__), capture_output=True, text=True, check=False)
    if result.returncode == 0:
        return None
    return result.stderr.strip().splitlines()[-1]


def main() -> None:
    """Try to create the network of one node, and exit with an explanation if that fails."""
    try:
        create_node_networks([node_ip_address(1)])
    except OSError as error:
        sys.exit(_explain_refusal(error))


def _explain_refusal(error: OSError) -> str:
    """Return the likely cause of the error, with a remedy if one is known."""
    if root_lacks(Capability.SYS_ADMIN):  # Docker then filters unshare(2), so neither a sysctl nor sudo would help.
        return "this container does not permit network namespaces. Start it with: --cap-add SYS_ADMIN"
    settings = []
    for sysctl in RESTRICTING_SYSCTLS:
        with suppress(OSError):  # Not every kernel has every setting.
            value = Path("/proc/sys", *sysctl.name.split(".")).read_text(encoding="utf-8")
            if value.strip() == sysctl.forbidding_value:
                settings.append(f"{sysctl.name}={sysctl.permitting_value}")
    if settings:
        return f"this machine does not permit network namespaces. Run: sudo sysctl -w {' '.join(settings)}"
    # sudo has a PATH of its own, without chaosctl and the user's programs.
    advice = "" if os.geteuid() == 0 else ' Put this before the command: sudo env "PATH=$PATH"'
    return f"this machine does not permit network namespaces ({error.strerror}).{advice}"

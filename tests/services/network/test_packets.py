"""Nodes in network namespaces: faults reach their packets, and nothing is left of them, however chaosctl ends.

Some tests run a pair of small programs in the namespaces of n1 and n2, which print what they observe. The one on n2
waits for a line on stdin, so that the test can apply its fault first.
"""

import json
import os
import signal
import subprocess
import sys
import uuid
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from subprocess import PIPE

import pytest

from chaosctl.cli.running import run_one
from chaosctl.experiment.model import NetworkTable
from chaosctl.faults.network.effect import Effect
from chaosctl.runner.planning import load_plan
from chaosctl.services.network.addresses import split_address
from chaosctl.services.network.namespaces import why_namespaces_are_forbidden
from chaosctl.services.network.packets import SwitchedNetwork
from tests.conftest import HANG_TIMEOUT_S, is_as_expected
from tests.runner.runtimes.leftovers import MARK_VARIABLE, marked_processes, wait_for_leftovers
from tests.waiting import wait_until

KVD_EXPERIMENT = Path(__file__).parents[3] / "examples" / "kvd" / "majority.toml"

PACKET_FAULTS = (
    '{ kind = "loss", probability = 0.2, at = "200ms", duration = "1s" }',
    '{ kind = "duplicate", at = "200ms", duration = "1s" }',
    '{ kind = "reorder", at = "200ms", duration = "1s" }',
    '{ kind = "reset", target = "n3", at = "700ms", duration = "800ms" }',
    '{ kind = "partition", shape = "isolate", target = "n1", at = "1500ms", duration = "1s" }',
)

pytestmark = [pytest.mark.linux, pytest.mark.processes, pytest.mark.thorough]


@pytest.fixture
def mark(monkeypatch):
    """Mark all processes of a test; in the end none may be left. Skip it where Linux forbids namespaces."""
    if refused := why_namespaces_are_forbidden():
        pytest.skip(refused)
    mark = uuid.uuid4().hex
    monkeypatch.setenv(MARK_VARIABLE, mark)
    yield mark
    assert wait_for_leftovers(mark) == []


@pytest.mark.conformance
@pytest.mark.usefixtures("mark")
def test_a_correct_store_passes_under_packet_faults(tmp_path):
    overrides = (f"faults=[{', '.join(PACKET_FAULTS)}]", "duration=3s")
    plan = load_plan(KVD_EXPERIMENT, seed=1, overrides=overrides, simulate=False)

    finished = run_one(plan, tmp_path, simulate=False)

    assert is_as_expected(finished.verdict), finished.verdict.reasons
    assert finished.verdict.checks["linearizable"].result == "pass"
    assert all(row.touched for row in finished.recording.faults if row.phase == "healed")
    assert json.loads((finished.folder / "run.json").read_text())["mechanism"] == "packets"


ENTER_NAMESPACE = """
import select, socket, sys
from chaosctl.services.network.namespaces import enter_namespaces
enter_namespaces(sys.argv[2:])
"""

RESET_SERVER = """
with socket.create_server(("", 80)) as server, server.accept()[0] as connection:
    print(connection.recv(1), flush=True)
    try:
        connection.recv(1)
    except ConnectionResetError:
        print("reset", flush=True)
"""

RESET_CLIENT = """
with socket.create_connection((sys.argv[1], 80)) as connection:
    connection.send(b"a")
    for line in sys.stdin:
        try:
            connection.send(b"b")
            connection.recv(1)
        except ConnectionResetError:
            print("reset", flush=True)
try:
    socket.create_connection((sys.argv[1], 80))
except ConnectionRefusedError:
    print("refused", flush=True)
"""


# The sender writes "b" to its old connection, and then opens a new one. The receiver prints whether "b" came first.
POWER_CUT_RECEIVER = """
with socket.create_server(("", 80)) as server, server.accept()[0] as first:
    print(first.recv(1), flush=True)
    with server.accept()[0] as second:
        second.recv(1)
        first.setblocking(False)
        try:
            print(first.recv(1))
        except BlockingIOError:
            print("nothing")
"""

POWER_CUT_SENDER = """
with socket.create_connection((sys.argv[1], 80)) as first:
    first.send(b"a")
    sys.stdin.readline()
    first.send(b"b")
    with socket.create_connection((sys.argv[1], 80)) as second:
        second.send(b"c")
        sys.stdin.readline()
"""


@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("loses_power", "arrives"), [(False, "b'b'"), (True, "nothing")])
@pytest.mark.usefixtures("mark")
def test_a_power_cut_drops_unsent_data(loses_power, arrives):
    """The operating system of a killed process still sends what it has written; a machine without power does not."""
    with (
        SwitchedNetwork(["n1", "n2"], [80], NetworkTable(), {}, seed=1) as network,
        run_in_namespace(network, "n1", POWER_CUT_RECEIVER) as receiver,
        run_in_namespace(network, "n2", POWER_CUT_SENDER) as sender,
    ):
        assert receiver.stdout.readline() == "b'a'\n"
        if loses_power:
            network.cut_power("n2")
        sender.stdin.write("go\n")
        sender.stdin.flush()
        assert receiver.communicate(timeout=HANG_TIMEOUT_S)[0] == f"{arrives}\n"


@contextmanager
def run_in_namespace(network, node, program):
    """Run a program in a node's namespace, with n1's address as its argument. On n1, wait until it listens."""
    server_host = split_address(network.port_mappings["n1", 80].outside).host
    command = [sys.executable, "-c", ENTER_NAMESPACE + program, server_host, *network.namespaces[node]]
    with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, text=True) as process:
        if node == "n1":
            wait_until(lambda: listens_at_port_80(process.pid))
        yield process


@pytest.mark.usefixtures("mark")
def test_a_reset_breaks_a_connection_on_both_sides_and_refuses_new_ones():
    with (
        SwitchedNetwork(["n1", "n2"], [80], NetworkTable(), {}, seed=1) as network,
        run_in_namespace(network, "n1", RESET_SERVER) as server,
    ):
        with run_in_namespace(network, "n2", RESET_CLIENT) as client:
            assert server.stdout.readline() == "b'a'\n"
            network.add_effect(Effect(lambda source, *_: source == "n2", reset=True))
            assert client.communicate("go\n", timeout=HANG_TIMEOUT_S)[0].split() == ["reset", "refused"]
        assert server.communicate(timeout=HANG_TIMEOUT_S)[0].split() == ["reset"]


# Nobody sends a datagram again, so those that arrive have been kept.
HOLD_RECEIVER = """
with socket.socket(type=socket.SOCK_DGRAM) as udp:
    udp.bind(("", 80))
    with socket.create_server(("", 80)):
        sys.stdin.readline()
        print(select.select([udp], [], [], 0.2)[0], flush=True)
        print(udp.recv(1) + udp.recv(1))
"""

HOLD_SENDER = """
with socket.socket(type=socket.SOCK_DGRAM) as udp:
    udp.sendto(b"a", (sys.argv[1], 80))
    udp.sendto(b"b", (sys.argv[1], 80))
"""


@pytest.mark.usefixtures("mark")
def test_held_packets_arrive_in_order_when_the_hold_ends_and_no_sooner():
    with (
        SwitchedNetwork(["n1", "n2"], [80], NetworkTable(), {}, seed=1) as network,
        run_in_namespace(network, "n1", HOLD_RECEIVER) as receiver,
    ):
        network.add_effect(hold := Effect(lambda source, *_: source == "n2", held=True))
        with run_in_namespace(network, "n2", HOLD_SENDER) as sender:
            sender.wait(HANG_TIMEOUT_S)
        receiver.stdin.write("go\n")
        receiver.stdin.flush()
        assert receiver.stdout.readline() == "[]\n"
        network.remove_effect(hold)
        assert receiver.communicate(timeout=HANG_TIMEOUT_S)[0] == "b'ab'\n"


FIRST_RECEIVER = """
with socket.socket(type=socket.SOCK_DGRAM) as udp:
    udp.bind(("", 80))
    udp.settimeout(60)
    udp.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton("239.1.2.3") + bytes(4))
    with socket.create_server(("", 80)):
        print(udp.recv(1))
"""

DATAGRAM_SENDER = """
with socket.socket(type=socket.SOCK_DGRAM) as udp:
    udp.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    udp.sendto({data!r}, ({host!r}, 80))
"""


@pytest.mark.usefixtures("mark")
def test_a_packet_does_not_wait_for_an_earlier_one_with_a_longer_delay():
    with (
        SwitchedNetwork(["n1", "n2"], [80], NetworkTable(), {}, seed=1) as network,
        run_in_namespace(network, "n1", FIRST_RECEIVER) as receiver,
    ):
        network.add_effect(Effect(lambda source, *_: source == "n2", delay=partial(next, iter([3600, 0]))))
        with run_in_namespace(network, "n2", HOLD_SENDER):
            assert receiver.communicate(timeout=HANG_TIMEOUT_S)[0] == "b'b'\n"


@pytest.mark.conformance
@pytest.mark.parametrize("host", ["239.1.2.3", "255.255.255.255"])
@pytest.mark.usefixtures("mark")
def test_multicast_and_broadcast_arrive_but_cross_no_partition(host):
    with (
        SwitchedNetwork(["n1", "n2", "n3"], [80], NetworkTable(), {}, seed=1) as network,
        run_in_namespace(network, "n1", FIRST_RECEIVER) as receiver,
    ):
        network.add_effect(Effect(lambda source, dest, _: (source, dest) == ("n2", "n1"), cut=True))
        for node, data in (("n2", b"a"), ("n3", b"b")):
            with run_in_namespace(network, node, DATAGRAM_SENDER.format(data=data, host=host)) as sender:
                sender.wait(HANG_TIMEOUT_S)
        assert receiver.communicate(timeout=HANG_TIMEOUT_S)[0] == "b'b'\n"


PRINT_FLAGS = """
import fcntl, struct
SIOCGIFFLAGS = 0x8913
print(struct.unpack_from("H", fcntl.ioctl(socket.socket(), SIOCGIFFLAGS, struct.pack("40s", b"net0")), 16)[0])
"""


@pytest.mark.usefixtures("mark")
def test_the_device_of_a_node_says_that_it_can_broadcast_and_multicast():
    up, broadcast, multicast = 0x1, 0x2, 0x1000
    with (
        SwitchedNetwork(["n1", "n2"], [80], NetworkTable(), {}, seed=1) as network,
        run_in_namespace(network, "n2", PRINT_FLAGS) as program,
    ):
        flags = int(program.communicate(timeout=HANG_TIMEOUT_S)[0])
    assert [flag for flag in (up, broadcast, multicast) if not flags & flag] == []


def listens_at_port_80(pid):
    """Return whether a process listens at port 80 of its own network."""
    # In hexadecimal: local port 80, no remote address, state LISTEN.
    return ":0050 00000000:0000 0A" in Path(f"/proc/{pid}/net/tcp").read_text()


AS_ORDINARY_USER = ["unshare", "--user", "--map-user=1000", "--map-group=1000"] if os.geteuid() == 0 else []
"""Without any capability, but with our access to files."""


@pytest.mark.conformance
def test_nothing_is_left_when_an_ordinary_user_kills_chaosctl(mark, tmp_path):
    node_count = 3
    arguments = ["run", KVD_EXPERIMENT, "--set", "system.service.network=packets", "--results", tmp_path]
    command = [*AS_ORDINARY_USER, sys.executable, "-m", "chaosctl", *arguments]
    chaosctl = subprocess.Popen(command, stdout=subprocess.DEVNULL)  # unshare becomes chaosctl.
    wait_until(lambda: sum("kvd.py --listen" in line for line in marked_processes(mark)) >= node_count)
    assert any("network.switch" in line for line in marked_processes(mark))
    data_folders = list(tmp_path.glob("*/*Z-*/nodes/*/data"))
    assert len(data_folders) == node_count

    os.kill(chaosctl.pid, signal.SIGKILL)
    chaosctl.wait()

    wait_until(lambda: not any(map(Path.exists, data_folders)))  # A real service may have written hundreds of MB.

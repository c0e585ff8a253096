"""Servers work for root in a container, and advice about privileges works when exactly that is granted."""

import subprocess
import sys

import pytest

from chaosctl.services.network.namespaces import why_namespaces_are_forbidden
from tests.environments.confine import CONFINE, DEFAULT_CAPABILITIES, why_not_confinable

pytestmark = [pytest.mark.linux, pytest.mark.processes, pytest.mark.thorough]

SERVER = """
import os, subprocess, sys
from pathlib import Path
from chaosctl.services.network import socket_owners
from chaosctl.services.process import users
from chaosctl.support import process_tree

data = Path("data").absolute()
data.parent.chmod(0o700)
users.create_server_folder(data, "nobody")
code = f"import os; log = open('{data}/log', 'w'); print(os.geteuid(), flush=True); input()"
command = [*users.run_as("nobody"), sys.executable, "-Bc", code]
server = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
assert int(server.stdout.readline()) != 0
assert f"{data}/log" in dict(process_tree.open_files([server.pid]))
assert f"{data}/log" in socket_owners._descriptor_links(server.pid)
server.kill()
Path("later").touch()
assert os.stat("later").st_uid == 0
"""

NETWORK = "from chaosctl.services.network import namespaces; namespaces.main()"


@pytest.fixture(autouse=True, scope="module")
def _has_privileges_to_give_away():
    if why_not := why_not_confinable() or why_namespaces_are_forbidden():
        pytest.skip(why_not)


def error_of(code, *prefix):
    result = subprocess.run([*prefix, sys.executable, "-c", code], capture_output=True, text=True, check=False)
    return result.stderr if result.returncode else None


@pytest.mark.conformance
def test_a_server_runs_below_a_private_folder_and_root_sees_its_files():
    assert error_of(SERVER, *CONFINE) is None


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("code", "dropped"), [(NETWORK + SERVER, ()), (SERVER, DEFAULT_CAPABILITIES)], ids=["namespaces", "accounts"]
)
def test_the_advised_capabilities_are_enough(code, dropped):
    container = [*CONFINE, *(f"--cap-drop={name}" for name in dropped)]
    advice = error_of(code, *container).rpartition("Start it with: ")[2]
    assert error_of(code, *container, *advice.split()) is None


def test_the_advised_sysctl_is_enough():
    """These two limits belong to a user namespace, so the machine keeps its own."""

    def with_settings(*settings):
        pairs = (setting.replace(".", "/").split("=") for setting in settings)
        script = "".join(f"echo {value} > /proc/sys/{name}; " for name, value in pairs)
        plain_user = 'exec setpriv --securebits=+noroot --inh-caps=+setfcap --ambient-caps=+setfcap "$@"'
        return "unshare", "--map-root-user", "sh", "-ec", script + plain_user, "sh"

    limits = ["user.max_user_namespaces=0", "user.max_net_namespaces=0"]
    advice = error_of(NETWORK, *with_settings(*limits)).partition("sudo sysctl -w ")[2].split()
    if any(setting.startswith("kernel.") for setting in advice):
        pytest.skip("it would have to change a setting of the whole machine")
    assert error_of(NETWORK, *with_settings(*limits, *advice)) is None

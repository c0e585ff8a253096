"""Real database servers, each started once per test session. Tests are skipped if a server is not installed."""

import os
import signal
import subprocess

import pytest

from chaosctl.runner.data_folders.shared_memory import remove_shared_memory
from chaosctl.runner.data_folders.short_paths import remove_short_path
from chaosctl.services.backends.launch import BackendServer, database_address
from chaosctl.services.process import programs
from chaosctl.services.servers.system import load_system
from chaosctl.support.process_tree import signal_tree
from tests.conftest import HANG_TIMEOUT_S
from tests.waiting import wait_until


def need(*kinds):
    """Skip the test if a server or its driver is missing. Fail instead if CHAOSCTL_SERVERS is "required"."""
    for kind in kinds:
        if missing := load_system(kind).install_command():
            if os.environ.get("CHAOSCTL_SERVERS") == "required":
                pytest.fail(f"{missing} (or: make servers)")
            pytest.skip(missing)


@pytest.fixture
def nothing_installed(monkeypatch, tmp_path):
    """Hide every server that the machine has."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(programs, "SERVER_FOLDERS", ())


@pytest.fixture(scope="session", params=["postgresql", "mariadb"])
def server(request, tmp_path_factory):
    """Start a server, and yield its address in the format of `settings.database`."""
    kind = request.param
    need(kind)
    folder = tmp_path_factory.mktemp(kind) / "data"
    address = database_address(kind, folder)
    database = BackendServer(kind, folder, address)
    command = database.command()
    process = subprocess.Popen(command, cwd=folder, stderr=subprocess.DEVNULL)
    try:
        wait_until(database.is_serving)
        yield f"{kind}:{address}"
    finally:
        signal_tree(process.pid, signal.SIGKILL)
        process.wait(HANG_TIMEOUT_S)
        remove_shared_memory(folder)
        remove_short_path(folder)

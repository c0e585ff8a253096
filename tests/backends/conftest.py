"""Real database servers for tests: one for a session, in a folder of its own; skipped where none is installed."""

import os
import secrets
import signal
import subprocess
import time

import pytest

from chaosctl.backends.launch import is_serving, load_server
from chaosctl.backends.launch import server as described
from chaosctl.linux.process_tree import signal_tree
from chaosctl.systems import system


def until(is_so):
    """Wait for what other processes do."""
    for _ in range(1500):
        if is_so():
            return
        time.sleep(0.02)
    raise AssertionError("it did not come to that in 30 s")


def need(*kinds):
    """Skip the test where a server or its driver is missing, with the word what to install; in CI that is a failure."""
    for kind in kinds:
        if missing := load_server(kind).missing():
            if os.environ.get("CHAOSCTL_SERVERS") == "required":
                pytest.fail(f"{missing} (or: make servers)")
            pytest.skip(missing)


@pytest.fixture
def nothing_installed(monkeypatch, tmp_path):
    """Hide every server that the machine has."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(system, "PLACES", ())


@pytest.fixture(scope="session", params=["postgresql", "mariadb"])
def server(request, tmp_path_factory):
    """Return a running server as `settings.database` has it."""
    kind = request.param
    need(kind)
    folder, address = tmp_path_factory.mktemp(kind) / "data", f"@:chaosctl-test-{secrets.token_hex(6)}"
    it = described(kind, folder, address)
    (command,) = it.start()
    process = subprocess.Popen(command, cwd=folder, stderr=subprocess.DEVNULL)
    try:
        until(lambda: is_serving(it))
        yield f"{kind}:{address}"
    finally:
        signal_tree(process.pid, signal.SIGKILL)
        process.wait(20)

"""A search writes to no server outside the experiment. The "real server" is a socket of the test."""

import socket
import subprocess
import sys

import pytest

from chaosctl.support.errors import BadInput
from tests.services.adapter.guarded_program import write_files

pytestmark = pytest.mark.processes


@pytest.fixture
def server():
    with socket.create_server(("", 0)) as listener:
        yield listener


@pytest.mark.conformance
def test_a_search_stops_if_only_a_fault_leads_to_the_server(server):
    port = server.getsockname()[1]
    write_files(f"if os.path.getsize('orders'): kept = write(('127.0.0.1', {port})); time.sleep(600)")
    arguments = ["explore", "real.toml", "--workers", "1", "--set", "system.environment.MOMENT=start"]

    search = subprocess.run([sys.executable, "-m", "chaosctl", *arguments], capture_output=True, text=True, check=False)

    assert search.returncode == BadInput.exit_code, search.stdout + search.stderr
    assert f'allow = ["127.0.0.1:{port}"]' in search.stderr

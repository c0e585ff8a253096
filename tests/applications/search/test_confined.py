"""A search by root in a container, which has fewer privileges."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from chaosctl.services.network.namespaces import why_namespaces_are_forbidden
from tests.environments.confine import CONFINE, why_not_confinable
from tests.services.backends.conftest import need

pytestmark = [pytest.mark.linux, pytest.mark.processes, pytest.mark.thorough]


@pytest.mark.conformance
def test_a_search_in_a_container_warns_once_for_all_its_instances():
    if why_not := why_not_confinable() or why_namespaces_are_forbidden():
        pytest.skip(why_not)
    need("postgresql")
    chaosctl = [*CONFINE, "env", f"PATH={Path(sys.executable).parent}:{os.environ['PATH']}", "chaosctl"]
    subprocess.run([*chaosctl, "new", "application"], check=True)
    command = [*chaosctl, "explore", "tickets.toml", "--workers=2", "--only=tickets/", "--limit=2"]
    search = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "Starting fresh servers" in search.stderr
    assert search.stderr.count("Other users of this machine can connect") == 1

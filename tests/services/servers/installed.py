"""Skips a test whose servers this machine lacks."""

import pytest

from chaosctl.services.servers.system import load_system


def require(*kinds):
    if missing := next(filter(None, (load_system(kind).install_command() for kind in kinds)), None):
        pytest.skip(missing)

"""Fixtures that run small external nodes, through the runner's API or through the CLI."""

import pytest

from tests.runs.whole_program import Program, experiment


@pytest.fixture
def run_nodes(on_processes):
    """Run `misbehaving.py` with the given behaviour, and return the finished run."""
    return lambda behaviour, *arguments, **keys: on_processes(experiment(behaviour, *arguments, **keys))


@pytest.fixture
def program(tmp_path):
    """The chaosctl CLI, in an empty folder."""
    return Program(tmp_path)

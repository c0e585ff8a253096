"""Fixtures that run small external nodes, through the runner's API or through the CLI."""

import pytest

from tests.runner.whole_program import Program, echo_experiment


@pytest.fixture
def run_nodes(on_processes):
    """Return a function that runs an echo experiment on `misbehaving.py`. It takes what `echo_experiment` takes."""

    def run(behaviour, *arguments, **options):
        return on_processes(echo_experiment(behaviour, *arguments, **options))

    return run


@pytest.fixture
def program(tmp_path):
    """The chaosctl CLI, in an empty folder."""
    return Program(tmp_path)

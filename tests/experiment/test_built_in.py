"""The built-in experiments, loaded with the real catalogue."""

from posixpath import dirname

import pytest

from chaosctl.experiment import library
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.pattern_model import PatternSystem
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.services.experiment.model import ServiceSystem
from chaosctl.services.servers import SYSTEMS
from chaosctl.services.servers.system import load_system

MIN_DESCRIPTION_CHARS = 20


@pytest.fixture(scope="module")
def experiments():
    """Return all built-in experiments by name. Loading fails if one is invalid."""
    return {
        name: load_file(library.experiments_folder() / f"{name}.toml", catalogue())
        for name in library.experiment_names()
    }


@pytest.mark.conformance
def test_every_experiment_has_a_description(experiments):
    for name, experiment in experiments.items():
        assert len(experiment.description) > MIN_DESCRIPTION_CHARS, name


@pytest.mark.conformance
def test_every_experiment_is_the_same_after_dump_and_load(experiments):
    for name, experiment in experiments.items():
        assert load(dump(experiment), catalogue()) == experiment, name


@pytest.mark.conformance
def test_every_pattern_and_system_has_an_experiment(experiments):
    systems = [experiment.system for experiment in experiments.values()]
    assert {system.pattern for system in systems if isinstance(system, PatternSystem)} == set(catalogue().patterns)
    testable = {kind for kind in SYSTEMS if load_system(kind).workloads}
    servers = [system.tested_server for system in systems if isinstance(system, ServiceSystem)]
    assert {server.kind for server in servers if server} == testable


def test_every_folder_has_exactly_one_experiment_to_start_with():
    all_folders = {dirname(name) for name in library.built_in_names()}
    folders_of_starting_points = [dirname(name) for name in library.built_in_names() if library.is_starting_point(name)]
    assert sorted(folders_of_starting_points) == sorted(all_folders)

"""The built-in experiments, loaded with the real catalogue."""

from chaosctl.catalogue import catalogue
from chaosctl.experiment import library
from chaosctl.experiment.dump import dump
from chaosctl.experiment.load import load, load_file


def test_experiments_are_valid_described_and_round_trip():
    built_in = {name: load_file(library.folder() / f"{name}.toml", catalogue()) for name in library.names()}
    assert not [name for name, experiment in built_in.items() if len(experiment.description) <= 20]
    assert not [name for name, experiment in built_in.items() if load(dump(experiment), catalogue()) != experiment]
    systems = [experiment.system for experiment in built_in.values()]
    assert {system.pattern for system in systems if system.pattern} == set(catalogue().patterns)
    assert {system.service.kind for system in systems if system.service} == set(catalogue().systems)


def test_a_folder_has_one_experiment_to_start_with():
    starts = [name.partition("/")[0] for name in library.names() if library.is_start(name)]
    assert sorted(starts) == sorted({name.partition("/")[0] for name in library.names()})

"""The shipped experiments, loaded with the catalogue that ships: right, and written back as they are."""

import pytest

from chaosctl.catalogue import catalogue
from chaosctl.errors import BadInput
from chaosctl.experiment import library
from chaosctl.experiment.dump import dump
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.validation import REPLACED_PATTERNS


def test_every_shipped_experiment_is_right_says_what_it_shows_and_reads_back_as_it_was_written():
    shipped = {name: load_file(library.folder() / f"{name}.toml", catalogue()) for name in library.names()}
    assert not [name for name, experiment in shipped.items() if len(experiment.description) <= 20]
    assert not [name for name, experiment in shipped.items() if load(dump(experiment), catalogue()) != experiment]
    systems = [experiment.system for experiment in shipped.values()]
    assert {system.pattern for system in systems if system.pattern} == set(catalogue().patterns)
    assert {system.service.kind for system in systems if system.service} == set(catalogue().systems)


def test_a_folder_has_one_experiment_to_start_with():
    starts = [name.partition("/")[0] for name in library.names() if library.is_start(name)]
    assert sorted(starts) == sorted({name.partition("/")[0] for name in library.names()})


def test_a_removed_experiment_has_a_built_in_one_in_its_place():
    replaced = library.replaced()
    assert len(replaced) > 200
    assert not set(replaced) & set(library.names())
    assert set(replaced.values()) <= set(library.names())


@pytest.mark.parametrize("name", REPLACED_PATTERNS)
def test_a_file_with_a_removed_pattern_is_told_what_to_use_instead(name):
    text = f'name = "old"\nduration = "1s"\n[system]\npattern = "{name}"\nnodes = 3\n'
    with pytest.raises(BadInput, match=f'system.pattern: "{name}" is not available any more. Use the .*"'):
        load(text, catalogue())

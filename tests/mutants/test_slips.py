"""The swarm keeps its power to find known slips, and those that it misses can do harm."""

import pytest

from benchmarks.swarm import FOLDER, OTHER_SLIPS, SLIPS, experiment_of
from chaosctl.experiment.load import load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.seed_job import SeedJob, run_seed

MISSED = ("stale-ack",)
"""The swarm does not find these. benchmarks/swarm.py searches for them too."""

MAX_SEEDS = 5000
"""Any change of the swarm draws other runs. So many seeds miss a slip that one in 300 finds once in 10**7 draws."""


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("slip", sorted(file.stem for file in FOLDER.glob("*.toml")))
def test_a_schedule_by_hand_breaks_the_slip_and_not_the_protocol(simulate, slip):
    text = dump(load_file(FOLDER / f"{slip}.toml", catalogue()))
    assert simulate(text).violated & {"agreement", "leader-completeness"}
    assert simulate(text, overrides=['system.broken=""']).verdict == "pass"


@pytest.mark.conformance
@pytest.mark.parametrize("slip", [slip for slip in SLIPS | OTHER_SLIPS if slip not in MISSED])
def test_the_swarm_finds_the_slip_from_a_file_that_names_only_the_pattern(slip):
    text = dump(experiment_of(slip))
    assert any(run_seed(SeedJob(text, seed, swarm=True)).violated for seed in range(MAX_SEEDS))

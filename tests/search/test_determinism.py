"""The determinism check locates planted leaks, and finds none in the built-in experiments.

The check runs each seed twice and compares the traces. A leak is anything besides the seed that affects a run.
leaky.py has one variant for each kind.
"""

import pytest

from chaosctl.search.determinism import check_determinism
from chaosctl.search.seed_job import SeedJob
from tests.conftest import EXPERIMENTS, every_third, text_of
from tests.search.leaky import trace_leaky_run

LEAKY = """
name = "leaky"
duration = "1s"
[system]
pattern = "leaky"
nodes = 2
{broken}
[workload]
clients = 2
rate = 20
"""

SEEDS = range(4)

SAMPLED_EXPERIMENTS = sorted(EXPERIMENTS)[::3]
"""Every third experiment. Those of one pattern are neighbours, and run mostly the same code."""

pytestmark = pytest.mark.thorough  # Two processes are started for each.


def find_differences(leak=None):
    """Run the leaky pattern twice per seed. Return the first difference of each seed, or None if it has none."""
    text = LEAKY.format(broken=f'broken = "{leak}"' if leak else "")
    jobs = [SeedJob(text, seed) for seed in SEEDS]
    return dict(check_determinism(jobs, workers=2, trace=trace_leaky_run))


@pytest.mark.parametrize(
    ("leak", "place"),
    every_third(
        [
            ("set", "events.jsonl.gz, number"),
            ("draws", "draw of node/n"),
            ("address", "events.jsonl.gz, number"),
            ("runs", "events.jsonl.gz, number"),
        ]
    ),
)
def test_planted_leak_is_located(leak, place):
    differences_by_seed = find_differences(leak)

    assert sorted(differences_by_seed) == list(SEEDS)
    assert all(differences_by_seed.values())
    first = differences_by_seed[0]
    assert place in first.place
    assert first.first != first.second
    assert first.before


def test_pattern_without_leak_passes():
    assert set(find_differences().values()) == {None}


@pytest.mark.conformance
def test_built_in_experiment_is_deterministic():
    """Each job runs in a fresh process and in a reused one, with different hash seeds."""
    texts = [text_of(name) for name in SAMPLED_EXPERIMENTS]
    simulated = [text for text in texts if 'runtimes = ["processes"]' not in text]
    jobs = [SeedJob(text, number) for number, text in enumerate(simulated)]
    differences = [difference for _, difference in check_determinism(jobs, workers=2) if difference is not None]
    assert not differences


@pytest.mark.thorough
def test_swarm_is_deterministic():
    jobs = [SeedJob(text_of("raft-election/leader-crash"), seed, swarm=True) for seed in range(2)]
    assert [difference for _, difference in check_determinism(jobs, workers=2)] == [None] * 2

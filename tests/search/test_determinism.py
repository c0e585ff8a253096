"""The determinism check locates planted leaks, and finds none in the built-in experiments.

The check runs each seed twice and compares the traces. A leak is anything besides the seed that affects a run.
leaky.py has one variant for each kind.
"""

import pytest

from chaosctl.search.determinism import check_determinism
from chaosctl.search.trial import Trial
from tests.conftest import EXPERIMENTS, text_of
from tests.search.leaky import traced_leaky

LEAKY = """
name = "leaky"
duration = "1s"
[system]
pattern = "leaky"
nodes = 2
broken = "{leak}"
[workload]
clients = 2
rate = 20
"""

SAMPLE = sorted(EXPERIMENTS)[::3]
"""Every third experiment. Those of one pattern are neighbours, and run mostly the same code."""

pytestmark = pytest.mark.thorough  # Two processes are started for each.


def differences(text, seeds, trace=None):
    """Return the first difference between the two runs of each seed, or None for a seed without one."""
    trials = [Trial(text, seed) for seed in range(seeds)]
    return dict(check_determinism(trials, 2, trace))


@pytest.mark.parametrize(
    ("leak", "place"),
    [
        ("set", "events.jsonl.gz, number"),
        ("draws", "draw of node/n"),
        ("address", "events.jsonl.gz, number"),
        ("runs", "events.jsonl.gz, number"),
    ],
)
def test_planted_leak_is_located(leak, place):
    found = differences(LEAKY.format(leak=leak), 4, traced_leaky)
    assert sorted(found) == [0, 1, 2, 3]
    assert all(found.values())
    first = found[0]
    assert place in first.place
    assert first.first != first.second
    assert first.before


def test_pattern_without_leak_passes():
    assert set(differences(LEAKY.replace('broken = "{leak}"', ""), 4, traced_leaky).values()) == {None}


@pytest.mark.conformance
def test_built_in_experiment_is_deterministic():
    """Each trial runs in a fresh process and in a reused one, with different hash seeds."""
    texts = [text_of(name) for name in SAMPLE]
    simulated = [text for text in texts if 'runtimes = ["processes"]' not in text]
    trials = [Trial(text, number) for number, text in enumerate(simulated)]
    found = [difference for _, difference in check_determinism(trials, 2) if difference is not None]
    assert not found


def test_swarm_is_deterministic():
    trials = [Trial(text_of("raft-election/leader-crash"), seed, swarm=True) for seed in range(2)]
    assert [difference for _, difference in check_determinism(trials, 2)] == [None] * 2

"""`replay` locates planted leaks, and finds none in the built-in experiments.

A leak is anything besides the seed that affects a run. leaky.py has one variant for each kind.
"""

import tomllib
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.toml.dump import dump
from chaosctl.search.pool.local import Pool
from chaosctl.search.replay import replay
from chaosctl.search.seed_job import SeedJob, plan_of
from tests.conftest import EXPERIMENTS, text_of

pytestmark = pytest.mark.thorough  # Each starts a process.


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("leak", "words"),
    [
        ("", "byte for byte"),
        ("set", "first differs in events.jsonl.gz, line"),
        ("draws", "differs between replays: "),
        ("address", "first differs in events.jsonl.gz, line"),
        ("runs", "first differs in events.jsonl.gz, line"),
    ],
)
def test_planted_leak_is_located(leak, words):
    system = f'pattern = "{Path(__file__).with_name("leaky.py")}", nodes = 2, broken = "{leak}"'
    Path("leaky.toml").write_text(f'duration = "1s"\nworkload.rate = 20\nsystem = {{ {system} }}')
    CliRunner().invoke(app, "run --simulate leaky.toml", catch_exceptions=False)
    result = CliRunner().invoke(app, "replay leaky")
    assert result.exit_code == bool(leak)
    assert words in result.stdout


def one_for_each_pattern_and_kind_of_fault():
    """Yield each experiment with faults that has a pattern or a kind of fault that none before it has."""
    seen = set()
    for name in EXPERIMENTS:
        file = tomllib.loads(text_of(name))
        if "faults" in file and '["processes"]' not in text_of(name):
            parts = {file["system"].get("pattern"), *(fault["kind"] for fault in file["faults"])}
            if not parts <= seen:
                seen |= parts
                yield name


@pytest.mark.conformance
@pytest.mark.parametrize("name", list(one_for_each_pattern_and_kind_of_fault()))
def test_built_in_experiment_is_deterministic(shipped):
    assert replay(shipped.folder).divergence is None


def drawn_text(job):
    return dump(plan_of(job).experiment)


@pytest.mark.conformance
def test_a_seed_of_the_swarm_draws_the_same_experiment_in_any_process():
    jobs = [SeedJob(text_of("raft-election/leader-crash"), seed, swarm=True) for seed in range(4)]
    elsewhere = Pool(drawn_text, workers=1, environment={"PYTHONHASHSEED": "random"})
    assert dict(elsewhere.run(reversed(jobs))) == {job: drawn_text(job) for job in jobs}

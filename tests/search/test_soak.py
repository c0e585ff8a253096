"""Correct patterns survive random combinations of faults, and broken variants do not.

CI runs 5 seeds per pattern: none may fail, and 80 % must pass. `make conformance` runs 100: 95 % must pass, and every
rare event must occur. `make soak` runs 10,000.
"""

from pathlib import Path

import pytest

from chaosctl.experiment.load import load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.patterns import load_pattern
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.pool.local import Pool
from chaosctl.search.seed_job import SeedJob, run_seed
from chaosctl.search.sweep import SweepOptions, as_document, sweep
from chaosctl.support.errors import ExitCode
from tests.conftest import IS_FULL, SHIPPED_PATTERNS, every_third

SOAK = Path(__file__).parent.parent / "soak"
SOAK_FILES = sorted(SOAK.glob("*.toml"))

SEED_COUNT = 100 if IS_FULL else 5

MIN_HITS = 2 if IS_FULL else 1
"""The effective faults, and the lost messages, that the median seed must have."""

LOW_RATE = ["workload.rate=20"]
"""A load for patterns whose seeds take long at their files' own rate."""

FAST_PATTERNS = {  # At their own rate.
    "failure-detector",
    "lease",
    "no-partition",
    "paxos",
    "quorum-register",
    "raft-election",
    "single",
    "two-phase-commit",
    "txn-store",
}


def test_every_pattern_is_soaked():
    assert {path.stem for path in SOAK_FILES} == set(SHIPPED_PATTERNS)


@pytest.mark.parametrize("name", SHIPPED_PATTERNS)
def test_every_pattern_declares_rare_events(name):
    assert load_pattern(name).sometimes


@pytest.mark.scaled
@pytest.mark.thorough
@pytest.mark.parametrize("path", SOAK_FILES, ids=lambda path: path.stem)
def test_correct_pattern_survives_a_swarm(path, tmp_path):
    experiment = load_file(path, catalogue(), [] if path.stem in FAST_PATTERNS else LOW_RATE)
    workers = Pool(run_seed, workers=1)
    state = sweep(experiment, SweepOptions(count=SEED_COUNT, swarm=True), workers, tmp_path, lambda _state: None)

    document = as_document(state, {})
    problems = {key: document[key] for key in ("groups", "unknown_reasons", "died", "broken")}
    if IS_FULL:
        assert state.exit_code is ExitCode.PASSED, problems
    assert not any(problems[key] for key in ("groups", "died", "broken")), problems
    assert document["passed"] >= 0.8 * SEED_COUNT, problems
    assert document["medians"]["hit"] >= MIN_HITS
    assert document["medians"]["lost"] >= MIN_HITS


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("pattern", "broken"),
    every_third(
        [
            ("paxos", "own-value"),
            ("paxos", "accept-any"),
            ("paxos", "learner-any"),
            ("raft-election", "vote-unsynced"),
            ("raft-election", "votes-again"),
            ("raft-election", "vote-counter"),
            ("two-phase-commit", "presume-commit"),
            ("two-phase-commit", "heur-commit"),
            ("two-phase-commit", "no-retry"),
        ]
    ),
)
def test_broken_variant_fails_within_twenty_seeds(pattern, broken):
    """Random faults rarely expose log-after-send (1 seed in 200), promise-unsynced and half-quorum."""
    experiment = load_file(SOAK / f"{pattern}.toml", catalogue(), [f'system.broken="{broken}"'])
    text = dump(experiment)
    assert any(run_seed(SeedJob(text, seed, swarm=True)).verdict == "fail" for seed in range(20))

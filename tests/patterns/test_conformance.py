"""Every experiment ends as its file expects, in both runtimes.

CI runs a sample in each runtime. There, the golden transcripts, the mutants and tests/search/test_soak.py cover the
patterns. `make conformance` simulates all, and runs those of `due_on_processes` on processes.
"""

import tomllib
from functools import cache

import pytest

from chaosctl.experiment import library
from tests.conftest import EXPERIMENTS, IS_FULL, ROTATION, ROTATION_DAYS, has_turn, skip_at_end, text_of
from tests.services.backends.conftest import need

SAMPLE = [
    "paxos/minority-partition",
    "raft-election/leader-crash",
    "two-phase-commit/log-after-send",
    "two-phase-commit/mixed-server-crash",
    "outbox/redis-append-only",
]
"""CI runs these on processes: a partition, a crash, an expected failure, real databases and a real broker."""


SLOWDOWN = 4
"""Tests side by side disturb each other. If chaosctl chose, it would repeat most runs ever more slowly."""

IN_CI = [name for name in library.experiment_names() if library.is_starting_point(name)][::3]


@cache
def runtimes_of(name: str) -> list[str]:
    """Return the runtimes that an experiment's file allows."""
    expect = tomllib.loads(text_of(name)).get("expect", {})
    return expect.get("runtimes", ["processes", "simulation"])


def due_on_processes(rotation: str) -> list[str]:
    """Return the built-in experiments, those that cannot be simulated, and the others whose turn it is."""
    built_in = set(library.experiment_names())

    def is_due(name: str) -> bool:
        return name in built_in or "simulation" not in runtimes_of(name) or has_turn(name, rotation)

    return [name for name in EXPERIMENTS if "processes" in runtimes_of(name) and is_due(name)]


@pytest.mark.thorough
def test_every_experiment_gets_its_turn_on_processes():
    days = [set(due_on_processes(str(day))) for day in range(ROTATION_DAYS)]
    assert set.union(*days) == {name for name in EXPERIMENTS if "processes" in runtimes_of(name)}
    assert set.intersection(*days) >= {"raft-election/leader-crash", "two-phase-commit/mixed-server-crash"}


def _marks(name: str) -> pytest.MarkDecorator:
    return pytest.mark.thorough if name in IN_CI else pytest.mark.conformance


@pytest.mark.ci_rows(1)
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=_marks(name)) for name in EXPERIMENTS if "simulation" in runtimes_of(name)]
)
def test_an_experiment_ends_as_it_expects_in_simulation(name, simulate):
    run = simulate(name)
    assert run.as_expected, run.why


@pytest.mark.ci_rows(2)
@pytest.mark.scaled
@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.parametrize("name", due_on_processes(ROTATION) if IS_FULL else SAMPLE)
def test_an_experiment_ends_as_it_expects_on_processes(name, on_processes):
    servers = [kind for kind in ("postgresql", "mariadb", "redis") if f'"{kind}"' in text_of(name)]
    need(*servers)
    run = on_processes(name, slowdown=None if servers else SLOWDOWN)  # A real server cannot run slower.
    verdict = run.finished.verdict
    # Late clients can miss a short anomaly.
    is_undecided = verdict.verdict == "unknown" and verdict.why_cites_disturbance
    assert run.as_expected or (is_undecided and skip_at_end(verdict.disturbance)), run.why

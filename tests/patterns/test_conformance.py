"""Every experiment ends as its file expects, in both runtimes.

CI runs a sample in each runtime. There, the golden transcripts, the mutants and tests/search/test_soak.py cover the
patterns. `make conformance` simulates all, and runs them on processes too, some in rotation.
"""

import tomllib
from functools import cache

import pytest

from chaosctl.experiment import library
from tests.conftest import EXPERIMENTS, skip_at_end, text_of
from tests.services.backends.conftest import need

SAMPLE = ["paxos/minority-partition", "raft-election/leader-crash"]
"""CI runs these on processes."""


SLOWDOWN = 4
"""Tests side by side disturb each other. If chaosctl chose, it would repeat most runs ever more slowly."""


@cache
def runtimes_of(name: str) -> list[str]:
    """Return the runtimes that an experiment's file allows."""
    expect = tomllib.loads(text_of(name)).get("expect", {})
    return expect.get("runtimes", ["processes", "simulation"])


SIMULATED = [name for name in EXPERIMENTS if "simulation" in runtimes_of(name)]
ON_PROCESSES = [name for name in EXPERIMENTS if "processes" in runtimes_of(name)]

ROTATING = set(ON_PROCESSES).intersection(SIMULATED).difference(library.experiment_names())
"""The others run on processes every night, because they are built in or cannot be simulated."""


@pytest.mark.rows(ci={"name": ["base/microservices"]})
@pytest.mark.thorough
@pytest.mark.parametrize("name", SIMULATED)
def test_an_experiment_ends_as_it_expects_in_simulation(name, simulate):
    run = simulate(name)
    assert run.as_expected, run.why


@pytest.mark.rows(ci={"name": SAMPLE}, rotating={"name": ROTATING})
@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.parametrize("name", ON_PROCESSES)
def test_an_experiment_ends_as_it_expects_on_processes(name, on_processes):
    servers = [kind for kind in ("postgresql", "mariadb", "redis") if f'"{kind}"' in text_of(name)]
    need(*servers)
    run = on_processes(name, slowdown=None if servers else SLOWDOWN)  # A real server cannot run slower.
    verdict = run.finished.verdict
    # Late clients can miss a short anomaly.
    is_undecided = verdict.verdict == "unknown" and verdict.why_cites_disturbance
    assert run.as_expected or (is_undecided and skip_at_end(verdict.disturbance)), run.why

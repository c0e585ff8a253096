"""Every experiment ends as its file expects, in both runtimes.

CI runs a sample in each runtime. There, the golden transcripts, the mutants and tests/search/test_soak.py cover the
patterns. `make conformance` simulates all, and runs on processes those that show something new there.
"""

import tomllib
from functools import cache
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.conftest import EXPERIMENTS, skip_at_end, text_of
from tests.reports.printed import assert_fits_a_terminal
from tests.services.backends.conftest import need

SAMPLE = ["paxos/minority-partition", "raft-election/leader-crash"]
"""CI runs these on processes."""


SLOWDOWN = 4
"""Tests side by side disturb each other. If chaosctl chose, it would repeat most runs ever more slowly."""


@cache
def file_of(name: str) -> dict:
    return tomllib.loads(text_of(name))


def runtimes_of(name: str) -> list[str]:
    """Return the runtimes that an experiment's file allows."""
    expect = file_of(name).get("expect", {})
    return expect.get("runtimes", ["processes", "simulation"])


SIMULATED = [name for name in EXPERIMENTS if "simulation" in runtimes_of(name)]


def features_of(name: str) -> set[tuple[str, ...]]:
    """Return what an experiment asks of a runtime: its pattern, its verdict, and its kinds of faults and triggers."""
    file = file_of(name)
    features = {("pattern", file["system"]["pattern"]), ("verdict", file.get("expect", {}).get("verdict", "pass"))}
    for fault in file.get("faults", []):
        features.add(("fault", fault["kind"]))
        features.update(("key", key) for key in fault.keys() & {"disk", "match", "until"})
        features.update(("trigger", key) for key in fault.get("when", ()))
    return features


def choose_for_processes() -> list[str]:
    """Return the experiments that cannot be simulated, and each of the others that adds a feature.

    Those with a crash come first, because only a restart shows that a pattern's state survives its process.
    """
    chosen = [*SAMPLE, *(name for name in EXPERIMENTS if name not in SIMULATED)]
    seen = set().union(*map(features_of, SAMPLE))
    candidates = {name: features_of(name) for name in SIMULATED if "processes" in runtimes_of(name)}
    for name in sorted(candidates, key=lambda name: ("fault", "crash") not in candidates[name]):
        if candidates[name] - seen:
            chosen.append(name)
            seen |= candidates[name]
    return chosen


@pytest.mark.rows(ci={"name": ["base/microservices"]})
@pytest.mark.thorough
@pytest.mark.parametrize("name", SIMULATED)
def test_an_experiment_ends_as_it_expects_in_simulation(shipped):
    assert shipped.verdict.as_expected, [shipped.verdict.why, *shipped.verdict.reasons]


@pytest.mark.rows(ci={"name": ["base/microservices"]})
@pytest.mark.thorough
@pytest.mark.parametrize("name", SIMULATED)
def test_the_screen_of_an_experiment_fits_a_terminal(shipped):
    """These experiments include one for each broken variant (test_broken.py)."""
    results = Path("results")  # Any other folder would lengthen the commands.
    results.symlink_to(shipped.folder.parent.parent)
    assert_fits_a_terminal(replace(shipped, folder=results / shipped.folder.parent.name / shipped.folder.name))


@pytest.mark.rows(ci={"name": SAMPLE})
@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.parametrize("name", choose_for_processes())
def test_an_experiment_ends_as_it_expects_on_processes(name, on_processes):
    servers = [kind for kind in ("postgresql", "mariadb", "redis") if f'"{kind}"' in text_of(name)]
    need(*servers)
    run = on_processes(name, slowdown=None if servers else SLOWDOWN)  # A real server cannot run slower.
    verdict = run.finished.verdict
    # Late clients can miss a short anomaly.
    is_undecided = verdict.verdict == "unknown" and verdict.why_cites_disturbance
    assert run.as_expected or (is_undecided and skip_at_end(verdict.disturbance)), run.why

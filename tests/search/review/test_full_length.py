"""A cell agrees with plain runs of its full length and rate, and with the arithmetic of a majority."""

import math
from itertools import product

import pytest

from chaosctl.analysis.metrics.recovery_point import recovery_point_of
from chaosctl.experiment.review_keys import YEAR_S
from chaosctl.experiment.toml.dump import dump_tables
from chaosctl.recording.calls import workload_calls
from tests.search.review.long_timers import FIXED, generated, standby
from tests.search.review.reviews import cell_of, crash, review_of

pytestmark = pytest.mark.usefixtures("without_workers")

RATES = (2, 20)

PLAIN_SEEDS = range(100, 108)
"""No cell has these seeds. They run until their range overlaps each time of the cell."""

SEEDS_AGAINST_TICK = 4
"""At least this many of them try to refute the tick of a design with random timers."""


def failed_requests(run):
    return sum(not call.is_in_time for call in workload_calls(run.finished.recording))


def times_of_cell(cell):
    """Return the bounds of each time that a cell shows, by its name."""
    estimates = {harm["name"]: harm["seconds"] for harm in cell["harms"]}
    if cell["rpo_s"]:
        estimates["rpo"] = cell["rpo_s"]
    return {name: bounds(each["low"], each["high"]) for name, each in estimates.items()}


def time_of_run(run, name):
    """Return the bounds of a time in a plain run, in the worst region."""
    if name == "rpo":
        point = recovery_point_of(run.finished.recording)
        return (point.low_s, point.high_s) if point else (0, 0)
    values = run.finished.metrics.values_of(name)
    ends = [bounds(*each.ends) for each in values if each.phase == "all" and not (each.side or each.node or each.f)]
    return max(low for low, _high in ends), max(high for _low, high in ends)


def bounds(low, high):
    return low, math.inf if high is None else high


def misses(cell, runs):
    """Return the times of a cell that lie outside the range of the runs, each with both pairs of bounds."""
    found = {}
    for name, (low, high) in times_of_cell(cell).items():
        lows, highs = zip(*(time_of_run(run, name) for run in runs), strict=True)
        if high < min(lows) or low > max(highs):
            found[name] = {"cell": (low, high), "truth": (min(lows), max(highs))}
    return found


def assert_agrees(case, simulate):
    cell = cell_of(case.design, case.fault, case.budget)
    assert cell["harms"], cell["why"]
    has_tick = cell["verdict"] == "pass"
    least_runs = SEEDS_AGAINST_TICK if has_tick and case.is_random else 1
    runs = []
    for seed in PLAIN_SEEDS:
        runs.append(simulate(case.plain_toml(seed), seed=seed))
        if len(runs) >= least_runs and not misses(cell, runs):
            break

    assert misses(cell, runs) == {}
    unbounded = [name for name, (_low, high) in times_of_cell(cell).items() if math.isinf(high)]
    assert unbounded == (["rpo"] if cell["loses_all_data"] else []), "such a time overlaps almost anything"
    assert cell["operator_command"] == (case.operator["command"] if case.operator else "")
    if has_tick:
        assert [run.why for run in runs if run.verdict == "fail"] == []
    if not case.is_random:
        requests_per_minute = 60 * case.design["workload"]["rate"]
        bad_minutes = failed_requests(runs[0]) / requests_per_minute
        assert cell["bad_minutes"]["low"] == pytest.approx(bad_minutes, rel=1 / 3, abs=0.05)
    return cell


@pytest.mark.conformance
def test_a_late_promotion_loses_the_lag_as_at_full_length(simulate):
    case = standby(40, 10, crash("leader", "3m"), ("rpo <= 5s",)).at_rate(2)
    cell = assert_agrees(case, simulate)
    assert (cell["verdict"], cell["skipped_s"] > 0) == ("fail", True)


@pytest.mark.conformance
@pytest.mark.parametrize("rate", RATES)
@pytest.mark.parametrize("name", FIXED)
def test_a_design_with_the_timers_of_production_agrees_with_its_full_length(name, rate, simulate):
    cell = assert_agrees(FIXED[name].at_rate(rate), simulate)
    assert cell["verdict"] == ("pass" if name in ("election-in-10s", "cold-start") else "fail")
    assert cell["loses_all_data"] == (name == "only-disk-wiped")


@pytest.mark.conformance
@pytest.mark.parametrize("rate", RATES)
@pytest.mark.parametrize("number", range(18))
def test_a_generated_design_agrees_with_its_full_length(number, rate, simulate):
    assert_agrees(generated(number).at_rate(rate), simulate)


@pytest.mark.conformance
def test_majority_of_three_fails_only_while_two_nodes_are_down(simulate):
    """If each node is down for a ratio p of the time, and independently, a majority is for 3p² - 2p³."""
    design = {"system": {"pattern": "raft", "nodes": 3}, "workload": {"rate": 10}}
    nodes = ("n1", "n2", "n3")
    document = review_of({"raft": design}, {node: crash(node, "4h") for node in nodes})
    [row] = document["designs"]
    assert row["verdict"] == "pass"
    assert row["year"]["bad_minutes"]["high"] < 0.1
    # That is the time which the table leaves out.
    p = 2 * 4 * 3600 / YEAR_S
    assert document["two_faults_s"] / YEAR_S == pytest.approx(3 * p**2 - 2 * p**3, rel=0.01)

    # Each node throws a die with three sides, and each of the 27 results lasts for 10 s.
    p = 1 / 3
    faults = []
    for number, dice in enumerate(product(range(3), repeat=3)):
        if down := [node for node, die in zip(nodes, dice, strict=True) if die == 0]:
            faults.append(crash(down, "9.9s") | {"at": f"{2 + 10 * number}s"})
    run = simulate(dump_tables(design | {"duration": "272s", "faults": faults}), seed=0)
    assert failed_requests(run) / (270 * 10) == pytest.approx(3 * p**2 - 2 * p**3, rel=0.15)

    cell = cell_of(design, crash(["n1", "n2"], "4h"))
    assert cell["bad_minutes"]["low"] == pytest.approx(240, rel=0.01)

"""The text report of a sweep.

A sweep runs one experiment with many seeds. ALL_PASSED is the document of a sweep without a failure, and each test
changes a few of its fields. Metrics are named `metric/phase` or `metric/phase/side`.
"""

import pytest

from chaosctl.reports.searches import sweep_text
from chaosctl.reports.wording.symbols import ASCII

ALL_PASSED = {
    "experiment": "split",
    "system": "raft (broken variant forgets), 3 nodes",
    "runtime": "simulation",
    "expected": "pass",
    "as_expected": True,
    "is_interrupted": False,
    "first_seed": 0,
    "swarm": False,
    "choices": {},
    "seeds": 2000,
    "runs": {},
    "untried_single_faults": 0,
    "notes": [],
    "earlier": 0,
    "passed": 2000,
    "failed": 0,
    "rate_below": 0.001497,
    "rate_between": None,
    "exit_code": 0,
    "unknown_reasons": [],
    "thresholds": [],
    "groups": [],
    "unknown": [],
    "errors": [],
    "died": {},
    "is_closed_loop": False,
    "client_kind": "failover",
    "faults": {"crash": 6000},
    "leader_changes": 4000,
    "never_occurred": {},
    "not_tolerated": [],
    "ordered_links": False,
    "metrics": {},
    "wall_s": 10.0,
    "seeds_per_s": 200.0,
    "simulated_s_per_s": 700.0,
}
QUANTILES = {"unit": "share", "seeds": 9, "min": 0.5, "p5": 0.6, "median": 0.99999, "p95": 1.0, "max": 1.0}


def render_with(**changes):
    """Return the report of ALL_PASSED with some fields replaced."""
    for key in changes.keys() & {"groups", "unknown", "errors"}:
        changes[key] = [{"fault": "", "run": "", "file": "", "details": []} | group for group in changes[key]]
    return sweep_text.render(ALL_PASSED | changes, ASCII)


def test_pass_shows_the_failure_rate_bound():
    assert render_with().splitlines()[:2] == [
        "+ PASS  split  (as expected)",
        "  0 of 2,000 seeds failed. With these faults, fewer than 0.15 % of all seeds fail (95 % confidence).",
    ]


@pytest.mark.thorough
def test_failures_list_seeds_and_a_run():
    group = {"violates": "agreement", "count": 12, "why": "two values", "seeds": list(range(12)), "run": "results/x/1"}
    text = render_with(failed=12, as_expected=False, rate_below=None, groups=[group], unknown_reasons=["too few"])
    assert "No verdict" not in text
    lines = text.splitlines()
    assert lines[:2] == ["x FAIL  split  (expected pass)", "  12 of 2,000 seeds failed."]
    assert "agreement: 12 seeds failed" in lines
    assert "  seeds  0, 1, 2, 3, 4, 5, 6, 7, 8, 9, ..." in lines
    assert "  next   chaosctl report results/x/1" in lines


def test_expected_failure_mentions_its_exit_code():
    assert render_with(failed=12).splitlines()[0] == "x FAIL  split  (as expected, exit code 0)"


def test_swarm_choices_are_listed():
    choices = {"system.nodes": [3, 5], "system.pattern": ["ring", "bully"]}
    chosen = '  Each seed chose: system.nodes = 3 or 5; system.pattern = "ring" or "bully"'
    assert chosen in render_with(swarm=True, choices=choices).splitlines()
    assert (
        "  The table [swarm] of the file had no effect. It needs `chaosctl explore`."
        in render_with(choices=choices).splitlines()
    )
    assert "swarm" not in render_with()


@pytest.mark.parametrize(
    ("changes", "word"),
    [
        ({"died": {"7": "its worker was killed by SIGKILL"}}, "RUN ERROR"),
        ({"errors": [{"count": 1, "why": "n1 ended", "seeds": [3]}]}, "RUN ERROR"),
        ({"unknown_reasons": ["300 of 2,000 seeds are unknown"]}, "UNKNOWN"),
        ({"passed": 0}, "UNKNOWN"),
        ({"failed": 1, "unknown_reasons": ["300 of 2,000 seeds are unknown"]}, "FAIL"),
    ],
    ids=["worker crash", "run error", "too many unknown", "no pass", "failure outranks unknown"],
)
def test_headline_has_the_worst_verdict(changes, word):
    assert word in render_with(**changes).splitlines()[0]


def test_system_and_median_run_are_shown():
    lines = render_with().splitlines()
    assert lines[2] == (
        "  Tested: raft (broken variant forgets), 3 nodes, "
        "clients that retry on other nodes, simulation, seeds from 0, "
        "200.0 seeds per second"
    )
    assert lines[3:5] == ["  Faults that had an effect: crash 6,000", "  Leader changes: 4,000"]


def test_node_output_is_escaped():
    assert "\x1b" not in render_with(unknown=[{"count": 1, "why": "a node said \x1b[2J", "seeds": [1]}])


def test_metrics_are_not_rounded_up():
    metrics = {
        "availability/all": QUANTILES,
        "availability/faults/minority": QUANTILES,
        "availability/after": QUANTILES,
    }
    last_row = render_with(metrics=metrics).splitlines()[-1]
    assert last_row.split() == ["availability", "50", "%", "60", "%", "99.99", "%", "100", "%", "100", "%"]


def test_metrics_fit_a_narrow_terminal():
    metrics = {"messages-per-operation/all": QUANTILES, "availability/all": QUANTILES}
    lines = sweep_text.render(ALL_PASSED | {"metrics": metrics}, ASCII, width=52).splitlines()[-3:]
    assert lines[0].split() == ["metrics", "min", "median", "max"]
    assert max(map(len, lines)) <= 52

"""A sweep's text says first what is proven, then why not, and never more than the document."""

import pytest

from chaosctl.reports import sweep_text
from chaosctl.reports.symbols import ASCII

DOCUMENT = {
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
    "earlier": 0,
    "passed": 2000,
    "failed": 0,
    "rate_below": 0.001497,
    "rate_between": None,
    "unknown_reasons": [],
    "groups": [],
    "unknown": [],
    "broken": [],
    "died": {},
    "medians": {"hit": 3, "lost": 17.5, "leaders": 2},
    "sometimes": {"refused": {"seeds": 1990, "median": 2}},
    "metrics": {},
    "wall_s": 10.0,
    "seeds_per_s": 200.0,
    "simulated_s_per_s": 700.0,
}
FIGURE = {"unit": "share", "seeds": 9, "min": 0.5, "p5": 0.6, "median": 0.99999, "p95": 1.0, "max": 1.0}


def text(**changes):
    return sweep_text.render(DOCUMENT | changes, ASCII)


def test_the_absence_of_failures_is_told_with_what_it_proves():
    assert text().splitlines()[:2] == [
        "+ PASS  split  (as expected)",
        "  0 of 2,000 seeds failed. The failure rate is below 0.15 % (95 % confidence).",
    ]


def test_failures_stand_below_the_verdict_with_their_seeds_and_a_run_to_look_at():
    group = {"violates": "agreement", "count": 12, "why": "two values", "seeds": list(range(12)), "run": "results/x/1"}
    lines = text(failed=12, as_expected=False, rate_below=None, groups=[group]).splitlines()
    assert lines[:2] == ["x FAIL  split  (expected pass)", "  12 of 2,000 seeds failed."]
    assert "agreement: 12 seeds failed" in lines
    assert text(failed=12).splitlines()[0] == "x FAIL  split  (as expected, exit code 0)"
    assert "  seeds  0, 1, 2, 3, 4, 5, 6, 7, 8, 9, ..." in lines
    assert "  next   chaosctl report results/x/1" in lines


def test_the_values_that_seeds_chose_are_named_as_are_those_that_no_seed_could_choose():
    choices = {"system.nodes": [3, 5], "system.pattern": ["ring", "bully"]}
    chosen = '  Each seed chose: system.nodes = 3 or 5; system.pattern = "ring" or "bully"'
    assert chosen in text(swarm=True, choices=choices).splitlines()
    assert "  The table [swarm] of the file had no effect. It needs --swarm." in text(choices=choices).splitlines()
    assert "swarm" not in text()


@pytest.mark.parametrize(
    ("changes", "word"),
    [
        ({"died": {"7": "its worker was ended by SIGKILL"}}, "RUN ERROR"),
        ({"broken": [{"count": 1, "why": "n1 ended", "seeds": [3]}]}, "RUN ERROR"),
        ({"unknown_reasons": ["300 of 2,000 seeds are unknown"]}, "UNKNOWN"),
        ({"passed": 0}, "UNKNOWN"),
        ({"failed": 1, "unknown_reasons": ["300 of 2,000 seeds are unknown"]}, "FAIL"),
    ],
)
def test_the_first_word_is_the_worst_that_was_seen(changes, word):
    assert word in text(**changes).splitlines()[0]


def test_it_says_what_was_tested_and_what_a_usual_run_was_like():
    lines = text().splitlines()
    assert lines[2] == (
        "  Tested: raft (broken variant forgets), 3 nodes, simulation, seeds from 0, 200.0 seeds per second"
    )
    assert lines[3] == "  Median run: 3 faults, 17.5 lost messages, 2 new leaders"


def test_what_nodes_wrote_can_not_command_a_terminal():
    assert "\x1b" not in text(unknown=[{"count": 1, "why": "a node said \x1b[2J", "seeds": [1]}])


def test_metrics_are_those_of_the_whole_run_and_never_rounded_up():
    shown = {"availability/all": FIGURE, "availability/faults/minority": FIGURE, "availability/after": FIGURE}
    rows = text(metrics=shown).splitlines()[-1:]
    assert rows[0].split() == ["availability", "50", "%", "60", "%", "99.99", "%", "100", "%", "100", "%"]


def test_on_a_narrow_terminal_figures_keep_to_the_width():
    figures = {"longest-unavailability/all": FIGURE, "availability/all": FIGURE}
    lines = sweep_text.render(DOCUMENT | {"metrics": figures}, ASCII, width=74).splitlines()[-3:]
    assert lines[0].split() == ["metrics", "min", "median", "max"]
    assert max(map(len, lines)) <= 74


def test_a_check_of_determinism_shows_both_lines_where_they_first_differ():
    first = {"seed": 3, "place": "draw of node/n1/0, number 7", "before": "a", "first": "0.1", "second": "0.2"}
    lines = sweep_text.determinism({"experiment": "split", "seeds": 5, "differ": [first]}, ASCII).splitlines()
    assert lines[0] == "x FAIL  split: 4 of 5 seeds gave the same result twice"
    assert lines[1] == "  seed 3 first differs in draw of node/n1/0, number 7"
    assert [line.split() for line in lines[2:5]] == [["before", "a"], ["first", "0.1"], ["second", "0.2"]]

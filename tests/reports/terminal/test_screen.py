"""`chaosctl run` fits a terminal of 80 by 24, and its commands can be copied."""

import io
import math
import shlex

import pytest
from rich.console import Console
from rich.text import Text

from chaosctl.reports.terminal import screen
from tests.reports.samples import failed_run
from tests.reports.test_request_flow import FAILED_VERDICT, add_payment, paid_twice
from tests.runner.whole_program import Program

TERMINAL_COLUMNS = 80
TERMINAL_ROWS = 24


def count_rows(text):
    """Return how many rows a text and the next prompt take."""
    return 1 + sum(math.ceil(len(line) / TERMINAL_COLUMNS) or 1 for line in text.splitlines())


def render_on_one_screen(subject, render=screen.render):
    """Render a run or a summary, assert that it fits the screen, and return its text."""
    file = io.StringIO()
    render(subject, Console(file=file, width=TERMINAL_COLUMNS))
    assert count_rows(file.getvalue()) <= TERMINAL_ROWS
    return file.getvalue()


@pytest.mark.parametrize("word", ["pass", "fail", "unknown"])
def test_verdict_and_next_command_survive_any_amount_of_text(store, word):
    builder, verdict = failed_run()
    verdict |= {"verdict": word, "reasons": ["So much went wrong. " * 18 + "Raise the timeout."] * 9}

    text = render_on_one_screen(store(builder, verdict, problems={f"n{number}": {"died": 1} for number in range(50)}))

    assert word.upper() in text.splitlines()[0]
    assert text.splitlines()[-1].startswith("  Next: chaosctl report ")
    assert ("Raise the timeout." in " ".join(text.split())) == (word == "unknown")


def test_long_request_keeps_the_message_that_the_fault_hit(store):
    run = paid_twice()
    for at_ms in range(200, 240):
        add_payment(run, at_ms)
    assert "(connection reset)" in render_on_one_screen(store(run, FAILED_VERDICT))


def test_summary_of_many_experiments_keeps_the_unexpected_one():
    summaries = [screen.ExperimentSummary(Text(f"number {number}"), is_expected=number != 70) for number in range(100)]

    text = render_on_one_screen(summaries, screen.render_summary)

    assert "number 70" in text
    assert text.endswith("100 experiments: 99 as expected, 1 not as expected.\n")


@pytest.mark.thorough
@pytest.mark.processes
def test_several_runs_end_with_a_summary_and_next_shows_the_rest(tmp_path):
    program = Program(tmp_path)
    names = ["split-brain/two-three-both-serve", "paxos/no-fault"]
    text = program.run(
        "run", "--simulate", "--results", "it's a folder " * 6, *names, COLUMNS=str(TERMINAL_COLUMNS)
    ).stdout
    assert text.endswith("2 experiments: 2 as expected, 0 not as expected.\n")
    opening, _, rest = text.partition("  Next: ")
    command = rest.splitlines()[0]
    assert count_rows(f"{opening}  Next: {command}") <= TERMINAL_ROWS
    assert "evidence" in program.run(*shlex.split(command)[1:]).stdout

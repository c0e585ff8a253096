"""`chaosctl list patterns NAME` says what a crash at each step does, and its triggers can be copied."""

import re
from functools import cache
from typing import NamedTuple

import pytest
import typer
from typer.testing import CliRunner

from chaosctl.cli.listing import list_
from chaosctl.experiment.load import load
from chaosctl.reports.sequence.words import circumstances_of
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.runner.search_runs import judge_in_simulation
from chaosctl.support.errors import BadInput

pytestmark = pytest.mark.thorough

COLUMNS = 80
SCREEN_LINES = 40

POINTS_OF_NO_RETURN = {
    "two-phase-commit": {"coordinator": "logging its decision", "participant": "voting yes"},
    "tcc": {"coordinator": "logging its decision", "participant": "acknowledging Try"},
    "saga": {"orchestrator": "logging the saga,", "participant": "receiving the credit"},
    "outbox": {"producer": "its local commit", "consumer": "receiving the message"},
    "transactional-message": {
        "producer": "its local commit",
        "broker": "acknowledging the half message",
        "consumer": "receiving the message",
    },
    "paxos": {"proposer": "sending accept to one", "acceptor": "receiving prepare", "learner": "learning"},
}
"""From the textbook: the first action of each actor after which its crash no longer stops the operation."""


class PrintedStep(NamedTuple):
    actor: str
    when: str
    text: str


@cache
def page_of(pattern, options=("--all",)):
    app = typer.Typer()
    app.command()(list_)
    return CliRunner().invoke(app, ["patterns", pattern, *options], env={"COLUMNS": str(COLUMNS)}).stdout


def steps_of(pattern):
    for paragraph in page_of(pattern).split("\n\n"):
        if heading := re.match(r" +\d+\. The (\w+)", paragraph):
            yield PrintedStep(heading[1], re.search("when = .+", paragraph)[0], " ".join(paragraph.split()))


def step_after(pattern, actor, action):
    own_steps = [step for step in steps_of(pattern) if step.actor == actor]
    return next(step for step in own_steps if f"crashes after {action}" in step.text)


def simulate(pattern, text, duration):
    experiment = load(f'duration = "{duration}"\n[system]\npattern = "{pattern}"\n{text}', catalogue())
    return judge_in_simulation(make_plan(experiment, 2), messages_wanted=True)


def printed_example(pattern, when):
    example = re.search(r"\[\[faults\]\]\n(.+\n)+", page_of(pattern))[0]
    return re.sub("when = .+", when, example)


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", POINTS_OF_NO_RETURN)
def test_outcome_turns_where_the_textbook_says(pattern):
    lost, kept = ("8 is chosen", "7 is chosen") if pattern == "paxos" else ("not transferred", "transferred")
    turns = POINTS_OF_NO_RETURN[pattern]
    expected = dict.fromkeys(turns, lost)
    for step in steps_of(pattern):
        if f"crashes after {turns[step.actor]}" in step.text:
            expected[step.actor] = kept
        assert f"outcome {expected[step.actor]};" in step.text
        assert f"outcome {lost}; the client sees success" not in step.text
        assert f"outcome {kept}; the client sees failure" not in step.text
    assert set(expected.values()) == {kept}
    assert max(map(len, page_of(pattern).splitlines())) <= COLUMNS


@pytest.mark.parametrize("pattern", ["two-phase-commit", "tcc"])
def test_default_page_has_one_line_for_each_step(pattern):
    page = page_of(pattern, options=())
    rows = re.findall(r"^ +(\d+\.) (.+?)  +(.+?)  +(.+?)(\*?)$", page, re.MULTILINE)
    for (number, actor, after, outcome, star), step in zip(rows, steps_of(pattern), strict=True):
        assert step.text.startswith(f"{number} The {actor} ")
        assert f"crashes after {after}" in step.text
        assert f"outcome {outcome};" in step.text
        assert bool(star) == ("stayed" in step.text)
    assert len(page.splitlines()) <= 2 * SCREEN_LINES
    assert max(map(len, page.splitlines())) <= COLUMNS
    assert f"chaosctl list patterns {pattern} --all" in page


@pytest.mark.parametrize(
    ("pattern", "actor", "action", "recovery"),
    [
        ("two-phase-commit", "coordinator", "all prepared", "locked on n2 and n3 on restart .*presumed abort"),
        ("two-phase-commit", "coordinator", "sending the first commit", "down n2 committed; rows stayed locked on n3"),
        ("two-phase-commit", "coordinator", "all participants updated", "unprepared update on restart nothing"),
        ("tcc", "coordinator", "the first Try", "Cancel.*n2 released.*n3 had nothing to release"),
        ("saga", "participant", "committing the debit", "sees failure.*on restart .*n2 refunded"),
        ("outbox", "consumer", "its local commit", "sees success on restart .*relay.*ignored the duplicate"),
        ("transactional-message", "producer", "its local commit", 'no response on restart .*checked back.*"commit"'),
        ("transactional-message", "producer", "the broker saved", "checked back.*deleted the half message"),
        ("paxos", "proposer", "sending accept to one", "n2 accepted 7 in ballot 1.n1; n2 proposed 7"),
    ],
)
def test_recovery_is_that_of_the_textbook(pattern, actor, action, recovery):
    assert re.search(recovery, step_after(pattern, actor, action).text)


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", ["outbox", "paxos", "two-phase-commit", "tcc", "saga", "transactional-message"])
def test_each_copied_trigger_crashes_one_node_under_the_default_workload(pattern):
    for step in steps_of(pattern):
        fault = f'[[faults]]\nkind = "crash"\nrestart_after = "100ms"\n{step.when}'
        recording, verdict = simulate(pattern, fault, "600ms")
        assert [len(row.targets) for row in recording.faults if row.phase == "applied"] == [1], step.text
        assert verdict.verdict != "fail", step.text


@pytest.mark.parametrize(
    ("pattern", "broken", "actor", "action"),
    [
        ("tcc", "not-idempotent", "participant", "confirming"),
        ("outbox", "not-idempotent", "consumer", "its local commit"),
        ("transactional-message", "not-idempotent", "consumer", "its local commit"),
        ("transactional-message", "no-check-back", "producer", "its local commit"),
        ("paxos", "own-value", "proposer", "a majority accepted"),
    ],
)
def test_copied_example_fails_without_the_recovery_that_its_step_needs(pattern, broken, actor, action):
    example = printed_example(pattern, step_after(pattern, actor, action).when)
    assert simulate(pattern, example, "4s")[1].verdict != "fail"
    assert simulate(pattern, f'broken = "{broken}"\n{example}', "4s")[1].verdict == "fail"


def test_report_says_that_the_point_after_an_rpc_follows_the_response():
    example = printed_example("tcc", step_after("tcc", "coordinator", "the first Try").when)
    recording, _ = simulate("tcc", example, "4s")
    crash = next(row for row in recording.faults if row.phase == "applied")
    assert circumstances_of(crash, recording) == ' after the response to "try"'


@pytest.mark.parametrize("pattern", ["outbox", "transactional-message"])
@pytest.mark.parametrize(("word", "actor"), [("producer",) * 2, ("consumer",) * 2, ("sender", "producer")])
def test_actor_as_a_target_is_offered_its_triggers(pattern, word, actor):
    with pytest.raises(BadInput, match=re.escape(step_after(pattern, actor, "its local commit").when)):
        simulate(pattern, f'[[faults]]\nkind = "crash"\nat = "1s"\ntarget = "{word}"', "4s")

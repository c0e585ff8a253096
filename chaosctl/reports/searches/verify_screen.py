"""The screen of `chaosctl verify`: every step of a violation, or else how far the search has looked.

    ✓ PASS  commit  ·  two-phase-commit, 3 nodes, 5,120 states
      No run within these bounds violates a check. But they allow no conflicting writes.

    ✓ 4 checks         atomic-commit, conservation and 2 more
      not checked      progress

                       bounds
      operations            1
      timers                2

Each column of the table has *finished bounds*: limits within which the search has checked every possible run.
A pass says nothing about larger runs, so `report --all` also lists what the search did not vary or could not decide.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from chaosctl.recording.files.search_documents import VerifyDocument, Violation
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import GateLine, NextCommand, NoteLine, Screen, StepLine, ValueTable
from chaosctl.reports.screen.gate import listed, violation_line
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.reports.searches.explore_screen import explore_screen, found_run
from chaosctl.reports.searches.search_screen import (
    counted,
    headline_of_search,
    kept_run,
    labelled,
    report_command,
)
from chaosctl.reports.searches.sweep_screen import error_steps, notes_on_runs
from chaosctl.reports.sequence.counterexample import ending_words, input_words, with_duplicates_marked
from chaosctl.support.text import escape_controls, printable, printable_json, shell_argument

MAX_BOUNDS = 5
"""How many finished bounds fit side by side. We show the last ones, which have the most operations."""


def verify_screen(document: VerifyDocument, folder: Path, *, show_all: bool = False) -> Screen:
    """Return the screen of a verification. `show_all` adds its assumptions, and the seeds that did not pass."""
    headline = headline_of_search(document, "PASS", "FOUND A BUG")
    swarm, run = document["swarm"], proving_run(document, folder)
    if swarm and run and not run.recording.info.setup.is_counterexample:
        return replace(explore_screen(swarm, folder, show_all=show_all), headline=headline)

    answer = printable(document["claim"], limit=1000)
    notes = [NoteLine("Note", printable(document["detail"], limit=1000))] if document["detail"] else []
    if run:
        answer, notes = screen_of(run).answer, []
    if document["is_memory_full"]:
        notes.append(NoteLine("Stopped", "The search reached the limit of --memory."))
    if show_all:
        notes += _coverage_notes(document)
    screen = Screen(headline=headline, answer=answer, notes=notes)
    if violation := document["counterexample"]:
        return _with_violation(screen, violation, Verdict(document["verdict"]), folder)
    return _with_bounds(screen, document, folder, show_all=show_all)


def proving_run(document: VerifyDocument, folder: Path) -> StoredRun | None:
    """Return the run that has decided the verdict "fail": the counterexample, or else a seed of the swarm."""
    violation, swarm = document["counterexample"], document["swarm"]
    if document["verdict"] != Verdict.FAIL:
        return None
    if violation and violation["why"] == document["why"]:
        return kept_run(folder, violation["run"])
    return found_run(swarm, folder) if swarm else None


def _with_violation(screen: Screen, violation: Violation, verdict: Verdict, folder: Path) -> Screen:
    gate = [violation_line(verdict, name) for name in violation["violates"]]
    replay = NextCommand("Repeat", printable(f"chaosctl replay {shell_argument(violation['run'])}"))
    notes = [NoteLine("Why", printable(violation["why"], limit=1000)), *screen.notes]
    steps = list(violation_steps(violation))
    # The report of the search includes that of its run only if that run proves a bug.
    more = report_command(folder if verdict is Verdict.FAIL else Path(violation["run"]))
    return replace(screen, gate=gate, steps=steps, notes=notes, commands=[replay, more])


def _with_bounds(screen: Screen, document: VerifyDocument, folder: Path, *, show_all: bool) -> Screen:
    """Add what was checked, and the finished bounds: as TOML if they would give a pass, and otherwise as a table."""
    table = _bounds_table(document, show_all=show_all)
    steps = error_steps(document["swarm"]) if document["swarm"] else []
    notes = list(screen.notes)
    if toml := document.get("table"):
        table = table if show_all else None
        steps += [StepLine("", escape_controls(line)) for line in toml.splitlines()]
        notes.insert(0, NoteLine("Decide", "If these bounds are enough for you, add them to the file."))
    commands = [report_command(folder, "--all")]
    return replace(screen, gate=list(_gate(document)), table=table, steps=steps, notes=notes, commands=commands)


def violation_steps(violation: Violation) -> Iterator[StepLine]:
    """Yield the number of each step, and a sentence such as "n2 receives vote from n1: term 2"."""
    changes = dict(enumerate(violation.get("changes", ()), 1))
    for number, (step, is_duplicate) in enumerate(with_duplicates_marked(violation["steps"]), 1):
        text = f"{step.node} {input_words(step)}"
        if is_duplicate:
            text += " again"
        fields = [f"{name} {printable_json(value)}" for name, value in step.fields.items() if name != "type"]
        if fields:
            text += f": {printable(', '.join(fields))}"
        if ending := ending_words(step):
            text += f"; then it {ending}"
        yield StepLine(str(number), escape_controls(text))
        if changes.get(number):
            yield StepLine("", printable(f"so {changes[number]}"))


def _gate(document: VerifyDocument) -> Iterator[GateLine]:
    for noun, names in (("check", document["compared"]), ("invariant", document["invariants"])):
        if names:
            yield GateLine(Verdict.PASS, counted(len(names), noun), listed(names))
    undecided = document["undecided"]
    yield from labelled("partly checked", [listed([name for name in undecided if name in document["compared"]])])
    yield from labelled("not checked", [listed([name for name in undecided if name not in document["compared"]])])
    yield GateLine(None, counted(len(document["held_fixed"]), "assumption"), "listed by `chaosctl report --all`")


def _bounds_table(document: VerifyDocument, *, show_all: bool) -> ValueTable | None:
    finished: list[dict[str, object]] = [dict(each) for each in document["finished"][0 if show_all else -MAX_BOUNDS :]]
    if not finished:
        return None
    rows = [[name, *(f"{bounds[name]:,}" for bounds in finished)] for name in finished[0]]
    return ValueTable(["bounds"] * len(finished), rows)


def _coverage_notes(document: VerifyDocument) -> Iterator[NoteLine]:
    count = max((bounds["operations"] for bounds in document["finished"]), default=0)
    yield from (NoteLine("Request", printable(text)) for text in document["script"][:count])
    yield NoteLine("Checked", printable(", ".join(document["compared"] + document["invariants"]) or "nothing"))
    yield from (NoteLine("Untested", printable(f"{check} {why}.")) for check, why in document["undecided"].items())
    yield from (NoteLine("Assumed", printable(text)) for text in document["held_fixed"])
    yield NoteLine("Searched", f"{counted(document['states'], 'state')} in {document['wall_s']:.1f} s")
    if swarm := document["swarm"]:
        yield NoteLine("Swarm", f"{swarm['failed']:,} of {counted(swarm['seeds'], 'random run')} failed.")
        yield from notes_on_runs(swarm, show_all=True)

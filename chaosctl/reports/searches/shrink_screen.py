"""The screen of `chaosctl shrink`, which makes a failing experiment as small as it can while it still fails.

That of a simulation is the screen of its smallest run, with these last lines:

      Shrunk  to 1 fault and 2 requests, from 39 faults and 50 requests
      Test    chaosctl run --simulate results/tcc-accepts-late-try/shrink/seed-1.toml

A real system may not repeat its result, so it has no such run. Its screen says how many of several more runs failed.
"""

from collections.abc import Iterator
from dataclasses import replace

from chaosctl.recording.files.search_documents import RunSize, ShrinkDocument
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import Headline, NextCommand, NoteLine, Screen, StepLine
from chaosctl.reports.screen.gate import violation_line
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.reports.searches.search_screen import counted, labelled, report_command
from chaosctl.reports.wording.commands import rerun_command
from chaosctl.support.text import as_sentence, printable, shell_argument


def shrink_screen(document: ShrinkDocument, run: StoredRun | None, *, show_all: bool = False) -> Screen:
    """Return the screen of the smallest experiment, and of its `run` if it is a simulation."""
    headline = Headline(Verdict.PASS, "STILL FAILS", printable(document["experiment"]))
    notes = list(shrunk_notes(document, show_all=show_all))
    if run:
        screen = screen_of(run)
        commands = [*shrunk_commands(document), report_command(run.folder.parent)]
        return replace(
            screen, headline=headline._replace(subject=screen.headline.subject), notes=notes, commands=commands
        )

    answer = as_sentence(document["claim"])
    if (again := document["confirmed"]) and again["runs"]:  # Ctrl-C may come before the first one has ended.
        answer += f" It failed like this in {again['failed']} of {counted(again['runs'], 'more run')}."
    violated = [violation_line(Verdict.FAIL, name) for name in document["violates"]]
    return Screen(
        headline=headline._replace(subject=["real processes"]),
        answer=printable(answer),
        gate=[*violated, *labelled("faults left", document["faults"] or ["none"])],
        steps=[StepLine("", printable(text)) for text in document["evidence"]],
        notes=notes,
        commands=shrunk_commands(document),
    )


def shrunk_notes(document: ShrinkDocument, *, show_all: bool) -> Iterator[NoteLine]:
    """Yield how small the run has become. `show_all` adds how its file differs from the original."""
    if "after" in document:
        before, after = _size_text(document["before"]), _size_text(document["after"])
        yield NoteLine("Size", after if before == after else f"{after}, shrunk from {before}")
    if document["is_cut_short"]:
        yield NoteLine("Stopped", "Shrinking ended early, so a smaller run may exist.")
    if show_all:
        yield NoteLine("Work", f"Shrinking took {counted(document['runs'], 'run')}.")
        for name, entries in document["removed"].items():
            yield from (NoteLine("Removed", printable(f"from {name}: {entry}")) for entry in entries)
        for key, values in document["lowered"].items():
            yield NoteLine("Changed", printable(f"{key}: {values['before']} -> {values['after']}"))


def shrunk_commands(document: ShrinkDocument) -> list[NextCommand]:
    """Return the command that runs the file. It is a test only if a correct system passes it."""
    command = rerun_command(document["file"], *(["--simulate"] if "run" in document else []))
    commands = [NextCommand("Test" if document.get("is_regression_test") else "Repeat", printable(command))]
    if document["is_cut_short"]:
        commands.append(NextCommand("Shrink", printable(f"chaosctl shrink {shell_argument(document['file'])}")))
    return commands


def _size_text(size: RunSize) -> str:
    return f"{counted(size['faults'], 'fault')} and {counted(size['operations'], 'request')}"

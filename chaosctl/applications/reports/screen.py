"""The screen of `chaosctl explore` for an application: its worst finding, or else what it has tried.

    ✗ FOUND A BUG  votes  ·  your application, 9 trials
      Acknowledged work is duplicated.
      POST /votes/*, with status 201: totals.votes rose by 2.

    ✗ doubled          totals, in 1 trial
    ? to review        audit, in 2 trials

      fault  reset at db -> api: answer to COMMIT (INSERT votes, UPDATE totals)
          1  api -> db: UPDATE totals SET votes = votes + ?

The gate has a line for each finding, in the oracle's order. `findings_text.py` has the rest, for `chaosctl report`.
"""

from collections.abc import Iterator
from pathlib import Path

from chaosctl.applications.oracle.verdict.causes import answer_line
from chaosctl.applications.records.exploration import ApplicationExploration, Finding
from chaosctl.applications.reports.findings_text import place_of
from chaosctl.recording.files.run_lookup import is_latest
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import GateLine, Headline, NextCommand, NoteLine, Screen, StepLine, ValueTable
from chaosctl.reports.screen.gate import listed
from chaosctl.reports.searches.search_screen import counted, report_command, search_label
from chaosctl.reports.wording.commands import rerun_command
from chaosctl.support.text import printable, truncate

NEVER_TESTED = "two faults at once, load"

MAX_ANSWER_CHARS = 1000
MAX_FINDINGS = 4
MAX_STATEMENTS = 5
MAX_REQUESTS = 7
MAX_NAMES_CHARS = 40
STEP_CHARS = 71
"""What fits beside the label of a step. The SQL gives way, because the note after it says what happened."""


def exploration_screen(exploration: ApplicationExploration, folder: Path) -> Screen:
    """Return the screen of the exploration whose explore.json is in `folder`."""
    result, label = search_label(exploration.exit_code, exploration.expected, "NO BUG FOUND", "FOUND A BUG")
    subject = ["your application", counted(exploration.tried, "trial")]
    headline = Headline(result, label, printable(exploration.experiment), subject)
    report = folder.parent if is_latest(folder) else folder
    answer = printable(exploration.why, MAX_ANSWER_CHARS)
    if not exploration.findings:
        return Screen(
            headline=headline,
            answer=answer,
            gate=list(_gate(exploration)),
            table=_requests_table(exploration),
            notes=list(_not_compared(exploration)),
            commands=[report_command(report, "--all")],
        )
    worst = exploration.findings[0]
    repeat = [NextCommand("Repeat", printable(rerun_command(worst.file)))] if worst.file else []
    return Screen(
        headline=headline,
        answer=answer,
        gate=list(_gate(exploration)),
        steps=_steps(worst),
        notes=[NoteLine(label, printable(text)) for label, text in _notes(worst)],
        commands=[*repeat, report_command(report)],
    )


def _gate(exploration: ApplicationExploration) -> Iterator[GateLine]:
    """Yield the findings and the gaps, and then what has passed and what a search leaves out."""
    findings, gaps = exploration.findings, exploration.gaps
    yield from map(_finding_line, findings[:MAX_FINDINGS])
    if others := findings[MAX_FINDINGS:]:
        kinds = dict.fromkeys(each.kind for each in others)
        yield GateLine(Verdict(others[0].verdict), f"{len(others)} more", listed(list(kinds)))
    if gaps:
        what = "so this search cannot pass" if gaps[0] == exploration.why else printable(gaps[0])
        yield GateLine(Verdict.UNKNOWN, counted(len(gaps), "gap"), what)
    done, undone = exploration.endings.get("done", 0), exploration.endings.get("undone", 0)
    if done or undone:
        yield GateLine(Verdict.PASS, counted(done + undone, "trial"), f"{done:,} done, {undone:,} rolled back")
    if exploration.accepted:
        yield GateLine(None, "accepted", counted(len(exploration.accepted), "finding"))
    if not findings:
        more = len(exploration.not_tested) - 1  # The last note is the same for every search.
        yield GateLine(None, "untested", f"{NEVER_TESTED} and {more} more" if more else NEVER_TESTED)


def _not_compared(exploration: ApplicationExploration) -> Iterator[NoteLine]:
    """Yield the first kind of change that was not compared. Its tables alone would seem to be left out entirely."""
    kinds = [f"{reason}: {listed(names)}." for reason, names in exploration.not_compared.items()]
    if len(kinds) > 1:
        yield NoteLine("Not compared", printable(f"{kinds[0]} The whole report has {len(kinds) - 1} more."))
    elif kinds:
        yield NoteLine("Not compared", printable(kinds[0]))


def _finding_line(finding: Finding) -> GateLine:
    subjects, trials = listed(finding.subjects), f"in {counted(len(finding.faults), 'trial')}"
    if finding.ignore:
        value = f"{listed(finding.matters or finding.subjects, MAX_NAMES_CHARS)}, {trials}"
    elif finding.question:
        value = f"{trials}, perhaps as intended"
    else:
        value = f"{subjects}, {trials}" if subjects else trials
    return GateLine(Verdict(finding.verdict), printable(finding.kind), value)


def _steps(finding: Finding) -> list[StepLine]:
    """Return the fault, and the statements that tell most about it, in their order."""
    best = sorted(enumerate(finding.statements), key=lambda item: item[1].rank)[:MAX_STATEMENTS]
    fault, _, _request = finding.faults[0].rpartition(" [")
    steps = [StepLine("fault", printable(fault or finding.faults[0]))]
    for number, (_position, each) in enumerate(sorted(best, key=lambda item: item[0]), 1):
        note = printable(f" [{each.note}]") if each.note else ""
        sent = truncate(printable(f"{each.sender} -> {each.receiver}: {each.text}"), STEP_CHARS - len(note), "...")
        steps.append(StepLine(str(number), sent + note))
    return steps


def _notes(finding: Finding) -> Iterator[tuple[str, str]]:
    """Yield how to answer a question, or else where the bug is."""
    if finding.ignore:
        yield "If yes", f"set in [expect]: {answer_line('matters', finding.matters)}"
        yield "If no", f"set in [expect]: {answer_line('ignore', finding.ignore)}"
    elif finding.question:
        yield "If yes", "copy the lines for [expect.accept] from the whole report"
    if finding.stacks and finding.stacks[0].frames:
        yield "Code", place_of(finding.stacks[0].frames[0])


def _requests_table(exploration: ApplicationExploration) -> ValueTable | None:
    """Return the trials of each request. With more requests than fit, only the whole report lists them."""
    if not 0 < len(exploration.requests) <= MAX_REQUESTS:
        return None
    rows = [(printable(each.name, 60), str(each.faults), str(each.races)) for each in exploration.requests]
    return ValueTable(["faults", "races"], rows)

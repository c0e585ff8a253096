"""Adds the comparison with a baseline to the screen of a run, so that both have one verdict.

    ✗ FAIL  crash  ·  raft, 3 nodes, simulated
      The system is worse than its baseline. Downtime rose from 0.19 s to 0.52 s.

    ✗ downtime         median 0.19 s before, 0.52 s now
    ✓ 11 checks        no write lost, no stale read

A baseline holds the results of several runs, saved by `--save-baseline`. `search/baselines/` decides which changes are
regressions, and lists the worst first.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from operator import attrgetter
from pathlib import Path

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.recording.files.search_documents import BaselineChange, BaselineComparison, BaselineEdit, Sensitivity
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import GateLine, NextCommand, NoteLine, Screen
from chaosctl.reports.wording.commands import DEFAULT_RESULTS, run_command
from chaosctl.reports.wording.formatting import PHASE_LABELS, join_nonempty, slice_label
from chaosctl.reports.wording.numbers import median_text, quantity_text
from chaosctl.support.errors import ExitCode
from chaosctl.support.grouping import first_of_each
from chaosctl.support.text import abbreviate, as_clause, printable

MAX_GATE_LINES = 5
MAX_SAVED_CHANGES = 10

LESSER_LABELS = ("Range", "Counted")
"""These notes only explain a number of the run, so they leave their room to those of the comparison."""


def with_baseline(screen: Screen, run: StoredRun) -> Screen:
    """Return the screen of a run together with its comparison, if it has one. The worse of the two gives the answer."""
    comparison = run.baseline
    if comparison is None:
        return screen
    own_gate = [line for line in screen.gate if line.result]  # With a baseline, metrics do have a limit.
    gate = [GateLine(result, printable(name), printable(value)) for result, name, value in _gate(comparison)]
    notes = [NoteLine(label, printable(text)) for label, text in _notes(comparison)]
    if not is_decided_by_baseline(run):
        all_notes = sorted([*screen.notes, *notes], key=lambda note: note.label in LESSER_LABELS)
        return replace(screen, gate=[*own_gate, *gate], notes=all_notes)

    headline = screen.headline._replace(result=Verdict(comparison.verdict), label=comparison.verdict.upper())
    if comparison.has_run_error:
        headline = headline._replace(result=None, label="RUN ERROR")
    return Screen(  # It has no strip and no table, because this one run could seem to contradict the medians.
        alerts=screen.alerts,
        headline=headline,
        answer=printable(_answer(comparison)),
        gate=[*gate, *own_gate],
        notes=[*notes, *screen.notes],
        commands=[*_commands(comparison), *screen.commands[-1:]],
    )


def is_decided_by_baseline(run: StoredRun) -> bool:
    """Return whether the comparison with the baseline has made the exit code worse than that of the run alone."""
    if run.baseline is None or run.verdict is None:
        return False
    own = ExitCode(run.verdict.exit_code)
    return ExitCode.worst([own, run.baseline.exit_code]) != own


def brief_text(comparison: BaselineComparison) -> str:
    """Return the result in a few words, for a list with one line for each run. It is "" for a complete pass."""
    if comparison.verdict == "pass":
        left_out = _left_out_text(comparison)
        return f"no worse than its baseline, {left_out}" if left_out else ""
    if regressions := _regressions(comparison):
        return printable(f"worse than its baseline: {', '.join(change.what for change in regressions)}")
    obstacles = [edit.key for edit in comparison.edits if not edit.is_comparable]
    reason = f"{abbreviate(obstacles)} changed" if obstacles else as_clause(comparison.why_unknown)
    return printable(join_nonempty(": ", "cannot be compared with its baseline", reason))


def saved_text(path: Path, changes: Sequence[BaselineChange] | None, sensitivity: Sensitivity | None = None) -> str:
    """Return what a new baseline has changed. `changes` is None if there was no readable baseline before."""
    if changes is None:
        lines = [f"Saved {path}"]
    elif changes:
        worse_count = sum(change.is_worse for change in changes)
        shown = list(filter(_is_visible, changes))[: max(MAX_SAVED_CHANGES, worse_count)]
        lines = [f"Saved {path}. {count_text(len(changes), 'result')} changed."]
        lines += [f"  {_change_sentence(change)}" for change in shown]
    else:
        lines = [f"Saved {path}. No result has changed."]
    lines += [note.text for note in _sensitivity_notes(sensitivity)]
    return "\n".join(map(printable, lines))


def _answer(comparison: BaselineComparison) -> str:
    if regressions := _regressions(comparison):
        return f"The system is worse than its baseline. {_change_sentence(regressions[0])}"
    return comparison.why_unknown


def _gate(comparison: BaselineComparison) -> Iterator[GateLine]:
    """Yield a line for each regression, and for each thing that has prevented the comparison."""
    regressions = _regressions(comparison)
    for change in regressions[:MAX_GATE_LINES]:
        yield GateLine(Verdict.FAIL, change.what, _gate_value(change, comparison))
    if others := regressions[MAX_GATE_LINES:]:
        yield GateLine(Verdict.FAIL, f"{len(others)} more", ", ".join(change.what for change in others))

    doubtful = [change for change in comparison.changes if change.may_be_machine]
    for change in doubtful[:MAX_GATE_LINES]:
        yield GateLine(Verdict.UNKNOWN, change.what, _gate_value(change, comparison))
    obstacles = [edit for edit in comparison.edits if not edit.is_comparable]
    for edit in obstacles[:MAX_GATE_LINES]:
        yield GateLine(Verdict.UNKNOWN, edit.key, _edit_text(edit))

    if comparison.verdict == "pass":
        yield GateLine(Verdict.PASS, "baseline", join_nonempty(", ", "no regression", _left_out_text(comparison)))
    elif comparison.why_unknown and not doubtful and not obstacles:
        yield GateLine(Verdict.UNKNOWN, "baseline", "not fully compared")


def _regressions(comparison: BaselineComparison) -> list[BaselineChange]:
    """Return one regression per metric, the worst first.

    A metric often gets worse several times over: in the whole run, during the faults, and on one side of a partition.
    We keep the change of the whole run if there is one, and otherwise the worst.
    """
    worse = [change for change in comparison.changes if change.is_worse]
    of_whole_run = [change for change in worse if change.phase == "all" and not change.side]
    by_metric = first_of_each(of_whole_run + worse, attrgetter("what"))
    return [change for change in worse if by_metric[change.what] is change]


def _left_out(comparison: BaselineComparison) -> list[str]:
    """Return the metrics whose definition has changed. Their changes have a value neither before nor now."""
    without_values = [change.what for change in comparison.changes if change.before is None and change.now is None]
    return [name for name in without_values if name != "verdict"]


def _left_out_text(comparison: BaselineComparison) -> str:
    """Return a few words that name the metrics which were not compared because they are redefined, or ""."""
    names = ", ".join(_left_out(comparison))
    return printable(f"leaving out {names}") if names else ""


def _gate_value(change: BaselineChange, comparison: BaselineComparison) -> str:
    if change.what == "verdict":
        seeds = [str(each.seed) for each in comparison.changes if each.what == "verdict" and each.is_worse]
        return f"not as expected with {count_text(len(seeds), 'seed')}: {abbreviate(seeds)}"
    before, now = _medians(change)
    return join_nonempty(", ", _scope(change), change.why or f"median {before} before, {now} now")


def _change_sentence(change: BaselineChange) -> str:
    if change.what == "verdict":
        return f"The verdict of seed {change.seed} {as_clause(change.why)}."
    name = _name(change)
    name = name[0].upper() + name[1:]
    if change.why or change.before is None or change.now is None:  # Then the medians do not show what has changed.
        return f"{name}: {change.why}."
    before, now = _medians(change)
    return f"{name} {'fell' if change.now < change.before else 'rose'} from {before} to {now}."


def _medians(change: BaselineChange) -> tuple[str, str]:
    """Return the old and the new median, with enough digits to tell them apart."""
    before, now = change.before or 0, change.now or 0
    bound_before, bound_now = change.upper_bounds
    return median_text(before, change.unit, bound_before, [now]), median_text(now, change.unit, bound_now, [before])


def _name(change: BaselineChange) -> str:
    return join_nonempty(" ", change.what, _scope(change))


def _scope(change: BaselineChange) -> str:
    """Return words such as "during faults on the minority side", or "" for all requests of the whole run."""
    words = [f"for {part}" for part in (change.operation, change.fault) if part]
    if change.phase != "all" and not change.fault:
        words.append(PHASE_LABELS.get(change.phase, change.phase))
    if change.side:
        words.append(f"for the {slice_label(change.side)}")
    return " ".join(words)


def _edit_text(edit: BaselineEdit) -> str:
    return f"{edit.before or 'not set'} before, {edit.now or 'not set'} now"


def _notes(comparison: BaselineComparison) -> Iterator[NoteLine]:
    """Yield what may explain a regression, what was not compared, and then the changes that are no regressions."""
    if comparison.worse and comparison.why_unknown:
        yield NoteLine("Untested", comparison.why_unknown)
    left_out = _left_out(comparison)
    if left_out:
        yield NoteLine("Untested", f"chaosctl has redefined {', '.join(left_out)} since the baseline. Save a new one.")
    for edit in comparison.edits:
        if edit.is_comparable:
            yield NoteLine("Edited", f"{edit.key}: {_edit_text(edit)}")
    compared = [change for change in comparison.changes if change.what not in left_out]
    tolerated = [change for change in compared if not change.is_worse and not change.may_be_machine]
    yield from _uncompared_notes(tolerated)
    yield from _sensitivity_notes(comparison.sensitivity)
    yield from _tolerated_notes(tolerated)


def _uncompared_notes(tolerated: Sequence[BaselineChange]) -> Iterator[NoteLine]:
    if names := [_name(change) for change in tolerated if change.before is None and change.what != "verdict"]:
        yield NoteLine("Untested", f"The baseline has no value of {abbreviate(names)}.")
    if names := [_name(change) for change in tolerated if change.lost_seeds]:
        yield NoteLine("Untested", f"Fewer seeds than before have a value of {abbreviate(names)}.")


def _tolerated_notes(tolerated: Sequence[BaselineChange]) -> Iterator[NoteLine]:
    if names := list(dict.fromkeys(change.what for change in tolerated if change.is_internal)):
        yield NoteLine("Overhead", f"More {' and '.join(names)}, which fails only if the file names it.")
    for change in filter(_is_visible, tolerated):
        if change.spread or (change.phase == "all" and not change.side and not change.is_internal):
            yield NoteLine("Changed", join_nonempty(" ", _change_sentence(change), _noise_sentence(change)))


def _is_visible(change: BaselineChange) -> bool:
    """Return whether a change has anything to tell. Single seeds may differ although the median has stayed."""
    return bool(change.why) or change.before != change.now


def _noise_sentence(change: BaselineChange) -> str:
    if change.spread is None:
        return ""
    low, high = (quantity_text(end, change.unit) for end in change.spread)
    return f"That may be noise, because the baseline ranges from {low} to {high}."


def _sensitivity_notes(sensitivity: Sensitivity | None) -> Iterator[NoteLine]:
    """Yield how small a regression the baseline of a real program detects."""
    if sensitivity is None:
        return
    sizes = []
    if sensitivity.downtime_s is not None:
        sizes.append(f"{quantity_text(sensitivity.downtime_s, 's')} more downtime")
    if sensitivity.latency_s is not None:
        sizes.append(f"{quantity_text(1000 * sensitivity.latency_s, 'ms')} more latency")
    if sensitivity.failure_ratio is not None:
        sizes.append(f"errors in {quantity_text(sensitivity.failure_ratio, 'share')} of the requests")
    if sensitivity.is_saved_on_slow_machine:
        yield NoteLine("Baseline", "The baseline was saved on a busy or slower machine. Save it again on an idle one.")
    yield NoteLine("Baseline", f"The baseline can detect about {', or '.join(sizes)}.")
    if sensitivity.latency_s is None:
        yield NoteLine("Untested", "Latency is not compared, because the baseline has none without faults.")


def _commands(comparison: BaselineComparison) -> Iterator[NextCommand]:
    """Yield the run that shows the worst regression, and the command that accepts the change, if it may be accepted."""
    runtime = [] if comparison.real_runs else ["--simulate"]
    for change in _regressions(comparison)[:1]:
        options = [*runtime, "--seed", str(change.seed)]
        for override in comparison.overrides:
            options += ["--set", override]
        yield NextCommand("Worst", run_command(comparison.file, *options, results=Path(comparison.results)))
    # A baseline is of the file alone. A new one would also hide a regression that the machine only may explain.
    if not comparison.overrides and not any(each.is_failure or each.may_be_machine for each in comparison.changes):
        yield NextCommand("Accept", run_command(comparison.file, *runtime, "--save-baseline", results=DEFAULT_RESULTS))

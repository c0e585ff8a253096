"""A comparison with a baseline as text: what got worse, by how much, and what to do next.

A baseline holds the saved results of fixed seeds (`search/baseline.py`). A `Change` is a metric or a seed's verdict
that differs from it. A regression is a change for the worse that neither the tolerance nor chance explains.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from chaosctl.history.findings import BaselineComparison, Change
from chaosctl.reports.commands import run_command
from chaosctl.reports.symbols import Symbols
from chaosctl.reports.words import PHASES, SLICES, amount, join_nonempty
from chaosctl.text import align_table, plural, printable, shell_argument

MAX_METRICS = 10
"""Metrics that are shown; --json has them all."""

MAX_KEYS = 5
"""Changed keys of the experiment file that are named."""

COLUMNS = ("metric (median)", "baseline", "now", "change")


class Row(NamedTuple):
    """The cells of one metric, in the order of COLUMNS."""

    metric: str
    before: str
    now: str
    difference: str


class Step(NamedTuple):
    """A suggested next step: its purpose and the command."""

    aim: str
    command: str


def render(comparison: BaselineComparison, symbols: Symbols, *, quiet: bool = False) -> str:
    """Return the text for a terminal. With `quiet`, return only the headline."""
    verdict = "fail" if comparison.worse else "pass"
    headline = f"{symbols.verdicts[verdict]} {verdict.upper()}  {title(comparison)}"
    if quiet:
        return headline

    caveats = [f"  {caveat}" for caveat in not_shown(comparison)]
    if not comparison.worse:
        return "\n".join([headline, *_tolerated(comparison), *caveats])

    reason = f"  {what_got_worse(comparison)}"
    steps = [f"  {step.aim}: {step.command}" for step in next_steps(comparison)]
    return "\n".join([headline, reason, "", *table(comparison), *caveats, "", *steps])


def title(comparison: BaselineComparison) -> str:
    """Return the result in a sentence without its full stop."""
    return f"{printable(comparison.experiment)} is {'worse' if comparison.worse else 'not worse'} than its baseline"


def what_got_worse(comparison: BaselineComparison, *, briefly: bool = False) -> str:
    """Describe the most important regression, and count the others."""
    main = _main_regression(comparison)
    metrics = _metric_regressions(comparison)
    others = sum(change is not main for change in metrics)

    text = _sentence(main)
    if briefly and others:
        text += f" {others} other {plural(others, 'metric')} got worse."
    elif len(metrics) > 1:
        text += f" In total, {len(metrics)} metrics got worse."
    return text


def table(comparison: BaselineComparison) -> list[str]:
    """Return the regressed metrics as indented lines below their headings."""
    return [f"  {line}" for line in align_table([COLUMNS, *rows(comparison)])]


def rows(comparison: BaselineComparison) -> list[Row]:
    """Return one row per regressed metric, the worst first."""
    return [
        Row(
            metric=_name(change),
            before=_amount(change.before, change.unit),
            now=_amount(change.now, change.unit),
            difference=_difference(change),
        )
        for change in _metric_regressions(comparison)[:MAX_METRICS]
    ]


def not_shown(comparison: BaselineComparison) -> list[str]:
    """Return notes on omitted metrics, and on edits to the experiment that were not compared."""
    more = len(_metric_regressions(comparison)) - MAX_METRICS
    notes = [f"{more} more {plural(more, 'metric')} got worse: --json shows all."] if more > 0 else []
    if comparison.not_compared:
        keys = ", ".join(comparison.not_compared[:MAX_KEYS])
        if len(comparison.not_compared) > MAX_KEYS:
            keys += ", ..."
        notes.append(f"The file has changed since the baseline was saved: {printable(keys)}.")
        notes.append("These changes were not compared. Today's code ran the experiment as it was saved.")
    if any(key.startswith("expect") for key in comparison.not_compared):
        notes.append("Verdicts were not compared, because [expect] has changed.")
    return notes


def next_steps(comparison: BaselineComparison) -> list[Step]:
    """Return the commands that help to understand the change, or to accept it."""
    change = _main_regression(comparison)
    repeat = run_command(comparison.file, "--simulate", "--seed", str(change.seed), results=Path(comparison.results))
    accept = f"chaosctl report --save-baseline {shell_argument(comparison.file)}"
    return [
        Step(_aim(change), repeat),
        Step("If you intended this change, save and commit a new baseline", accept),
    ]


def _aim(change: Change) -> str:
    """Say what the suggested run shows. It may pass although a metric got worse."""
    if change.what == "verdict":
        return "To see this verdict"
    if change.seed_before is None or change.seed_now is None:
        return f"To see a run with this {_name(change)}"
    was, now = (_amount(value, change.unit) for value in (change.seed_before, change.seed_now))
    return f"To see the largest change of {_name(change)} ({was} to {now})"


def _main_regression(comparison: BaselineComparison) -> Change:
    """Return the change that a reader should know first: a verdict, availability, or else what changed most."""
    regressions = _regressions(comparison)
    for change in regressions:
        if change.what in ("verdict", "availability") and not change.side:
            return change
    return regressions[0]


def _metric_regressions(comparison: BaselineComparison) -> list[Change]:
    return [change for change in _regressions(comparison) if change.what != "verdict"]


def _regressions(comparison: BaselineComparison) -> list[Change]:
    """Return one regression per metric, preferring that of the whole run to that of a phase or side."""
    worse = [change for change in comparison.changes if change.is_worse]
    whole = [change for change in worse if change.phase == "all" and not change.side]
    chosen: dict[str, Change] = {}
    for change in whole + worse:
        chosen.setdefault(change.what, change)
    return [change for change in worse if chosen[change.what] is change]


def _sentence(change: Change) -> str:
    if change.what == "verdict":
        return f"The verdict of seed {change.seed} {printable(change.why)}."
    name = _name(change).capitalize()
    if change.before is None or change.now is None:
        return f"{name}: {printable(change.why)}."
    verb = "fell" if change.now < change.before else "rose"
    return f"{name} {verb} from {_amount(change.before, change.unit)} to {_amount(change.now, change.unit)}."


def _amount(value: float | None, unit: str) -> str:
    """Format a value with three significant digits."""
    return amount(None if value is None else float(f"{value:.3g}"), unit)


def _name(change: Change) -> str:
    """Return a label such as "availability (during faults, minority side)"."""
    phase = "" if change.phase == "all" else PHASES.get(change.phase, change.phase)
    scope = join_nonempty(", ", phase, SLICES.get(change.side, change.side))
    return printable(f"{change.what} ({scope})" if scope else change.what)


def _difference(change: Change) -> str:
    """Format a change in percentage points for a share, otherwise in percent of the baseline."""
    if change.before is None or change.now is None:
        return printable(change.why)
    difference = change.now - change.before
    if change.unit == "share":
        return f"{100 * difference:+.3g} points"
    if change.before == 0:
        return "was 0"
    return f"{100 * difference / abs(change.before):+.3g} %"


def _tolerated(comparison: BaselineComparison) -> Iterator[str]:
    """Yield lines for the changes that are not regressions."""
    if comparison.changes:
        yield "  These metrics changed, but within the tolerance or for the better:"
    for change in comparison.changes[:MAX_METRICS]:
        text = (
            printable(change.why)
            or f"{_amount(change.before, change.unit)} before, {_amount(change.now, change.unit)} now"
        )
        if change.spread:
            low, high = (_amount(end, change.unit) for end in change.spread)
            text += f". Chance explains this: the seeds of the baseline gave {low} to {high}"
        yield f"    {_name(change)}: {text}"
    if len(comparison.changes) > MAX_METRICS:
        yield f"    {len(comparison.changes) - MAX_METRICS} more changes: --json shows them."

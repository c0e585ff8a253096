"""What a baseline says of today's code, in words: what got worse, by how much, and what to do next."""

import shlex
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from chaosctl.history.findings import BaselineComparison, Change
from chaosctl.reports.symbols import Symbols
from chaosctl.reports.words import PHASES, SLICES, amount
from chaosctl.text import printable

SHOWN = 10
"""Metrics that are shown; --json has them all."""

MOST_KEYS = 5
"""Changed keys of the experiment file that are named."""

COLUMNS = ("metric (median)", "baseline", "now", "change")


class Step(NamedTuple):
    """What a reader may want next: for what, the command, and what to do then."""

    aim: str
    command: str
    then: str = ""


def render(found: BaselineComparison, symbols: Symbols, *, quiet: bool = False) -> str:
    """Return the text for a terminal; quiet: its first line alone."""
    sign, word = (symbols.verdicts["fail"], "FAIL") if found.worse else (symbols.verdicts["pass"], "PASS")
    lines = [f"{sign} {word}  {title(found)}"]
    if found.worse and not quiet:
        lines += [f"  {what_got_worse(found)}", "", *_aligned([COLUMNS, *rows(found)])]
        lines += [f"  {rest}" for rest in not_shown(found)]
        lines += ["", *(f"  {step.aim}: {step.command}{step.then}" for step in next_steps(found))]
    elif not quiet:
        lines += [*_tolerated(found), *(f"  {rest}" for rest in not_shown(found))]
    return "\n".join(lines)


def title(found: BaselineComparison) -> str:
    """Return the result in a sentence without its full stop."""
    return f"{printable(found.experiment)} is {'worse' if found.worse else 'not worse'} than its baseline"


def what_got_worse(found: BaselineComparison, *, briefly: bool = False) -> str:
    """Return in one or two sentences what got worse: a verdict, availability, or else what changed most."""
    first = _most_telling(found)
    count = sum(each.what != "verdict" for each in _by_metric(found))
    if briefly:
        others = count - (first.what != "verdict")
        more = f" {others} other metric{'s' * (others > 1)} got worse." if others else ""
    else:
        more = f" In total, {count} metrics got worse." if count > 1 else ""
    return f"{_sentence(first)}{more}"


def rows(found: BaselineComparison) -> list[tuple[str, str, str, str]]:
    """Return the rows below COLUMNS, the worst metric first, one for each."""
    return [
        (_name(each), _amount(each.before, each.unit), _amount(each.now, each.unit), _difference(each))
        for each in _by_metric(found)
        if each.what != "verdict"
    ][:SHOWN]


def not_shown(found: BaselineComparison) -> list[str]:
    """Return what `rows` does not have: more metrics, and what could not be compared."""
    more = sum(each.what != "verdict" for each in _by_metric(found)) - SHOWN
    said = [f"{more} more metric{'s' * (more > 1)} got worse: --json shows all."] if more > 0 else []
    if found.not_compared:
        keys = ", ".join([*found.not_compared[:MOST_KEYS], *(["..."] if len(found.not_compared) > MOST_KEYS else [])])
        said.append(f"The file has changed since the baseline was saved: {printable(keys)}.")
        said.append("These changes were not compared. Today's code ran the experiment as it was saved.")
    if any(key.startswith("expect") for key in found.not_compared):
        said.append("Verdicts were not compared, because [expect] has changed.")
    return said


def next_steps(found: BaselineComparison) -> list[Step]:
    """Return the commands that help to understand the change, or to accept it."""
    file, change = shlex.quote(printable(found.file)), _most_telling(found)
    return [
        Step(_aim(change), f"chaosctl run --simulate --seed {change.seed} {file}"),
        Step(
            "If you intended this change", f"chaosctl report --save-baseline {file}", ", then commit the new baseline."
        ),
    ]


def _aim(change: Change) -> str:
    """Return what the run of a change's seed shows: it may well pass, and be slower than before."""
    if change.what == "verdict":
        return "To see this verdict"
    if change.seed_before is None or change.seed_now is None:
        return f"To see a run with this {_name(change)}"
    was, now = (_amount(value, change.unit) for value in (change.seed_before, change.seed_now))
    return f"To see the largest change of {_name(change)} ({was} to {now})"


def _most_telling(found: BaselineComparison) -> Change:
    """Return the change that a reader should know first: a verdict, availability, or else what changed most."""
    metrics = _by_metric(found)
    return next((each for each in metrics if each.what in ("verdict", "availability")), metrics[0])


def _by_metric(found: BaselineComparison) -> list[Change]:
    """Return a change for each metric that got worse, by size: of the whole run if that is worse, else of a phase."""
    worse = [change for change in found.changes if change.is_worse]
    whole = [change for change in worse if change.phase == "all" and " " not in change.what]
    chosen = {change.what.split()[0]: change for change in [*reversed(worse), *reversed(whole)]}
    return [change for change in worse if chosen[change.what.split()[0]] is change]


def _sentence(change: Change) -> str:
    if change.what == "verdict":
        return f"The verdict of seed {change.seed} {printable(change.why)}."
    name = _name(change).capitalize()
    if change.before is None or change.now is None:
        return f"{name}: {printable(change.why)}."
    verb = "fell" if change.now < change.before else "rose"
    return f"{name} {verb} from {_amount(change.before, change.unit)} to {_amount(change.now, change.unit)}."


def _amount(value: float | None, unit: str) -> str:
    """Return a value with three digits that count."""
    return amount(None if value is None else float(f"{value:.3g}"), unit)


def _name(change: Change) -> str:
    metric, *sides = change.what.split()
    phase = [] if change.phase == "all" else [PHASES.get(change.phase, change.phase)]
    where = ", ".join([*phase, *(SLICES.get(side, side) for side in sides)])
    return printable(f"{metric} ({where})" if where else metric)


def _difference(change: Change) -> str:
    if change.before is None or change.now is None:
        return printable(change.why)
    if change.unit == "share":
        return f"{100 * (change.now - change.before):+.3g} points"
    return f"{100 * (change.now - change.before) / abs(change.before):+.3g} %" if change.before else "was 0"


def _aligned(table: Sequence[tuple[str, ...]]) -> Iterator[str]:
    widths = [max(map(len, column)) for column in zip(*table, strict=True)]
    for name, *values in table:
        cells = [name.ljust(widths[0]), *(cell.rjust(width) for cell, width in zip(values, widths[1:], strict=True))]
        yield "  " + "  ".join(cells).rstrip()


def _tolerated(found: BaselineComparison) -> Iterator[str]:
    """Yield what changed, and is not worse beyond what the experiment tolerates."""
    if found.changes:
        yield "  These metrics changed, but within the tolerance or for the better:"
    for change in found.changes[:SHOWN]:
        said = (
            printable(change.why)
            or f"{_amount(change.before, change.unit)} before, {_amount(change.now, change.unit)} now"
        )
        if change.spread:
            low, high = (_amount(end, change.unit) for end in change.spread)
            said += f". Chance explains this: the seeds of the baseline gave {low} to {high}"
        yield f"    {_name(change)}: {said}"
    if len(found.changes) > SHOWN:
        yield f"    {len(found.changes) - SHOWN} more changes: --json shows them."

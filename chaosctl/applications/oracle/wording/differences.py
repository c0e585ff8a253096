"""Words a mismatch, as the lines of a table that shows a trial beside a reference run."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Literal, get_args
from zlib import crc32

import msgspec

from chaosctl.applications.oracle.rules.endings import Case
from chaosctl.applications.records.trials import TIME, Change, Moment, Store
from chaosctl.applications.reference.comparison import Comparison, Mismatch, by_kind, kind_of
from chaosctl.applications.reference.projections import Step, step_s
from chaosctl.applications.reference.rows import CALL_LABEL, DIGEST_MARK, ENTRIES, ROW_REFERENCE, TOLERANCE_S, WORD
from chaosctl.support.text import plural, shorten

MAX_SHOWN_CHARS = 70
MAX_NAMES = 3

Trend = Literal["less", "more", "other"]
"""Whether a trial has less of the usual work than a reference run, more of it, or something else."""


class Difference(msgspec.Struct, frozen=True):
    """One line of that table."""

    table: str
    name: str
    """Such as `stock.count`, or `orders, new rows`."""
    found: str
    usual: str
    sentence: str
    """With `{}` for the words that introduce the reference run."""
    trend: Trend = "other"


def differences_of(mismatch: Mismatch, usual: Sequence[Change], case: Case) -> list[Difference]:
    """Return the lines, the most telling first. `usual` are all changes of the reference run."""
    comparison = case.comparison
    surplus, missing, totals = by_kind(mismatch.surplus), by_kind(mismatch.missing), by_kind(usual)
    tables = case.in_order(change.table for change in mismatch.changes)
    found = by_kind(comparison.compared(case.found) if any(usual is fit.usual for fit in case.fits) else [])
    ranked = []
    for kind in sorted(surplus.keys() | missing.keys()):
        rows = Mismatch(surplus[kind], missing[kind])
        for line in _lines(rows, comparison.compared(totals[kind]) or rows.missing, len(found[kind]), comparison):
            is_value = len(rows.surplus) == len(rows.missing) and line.trend == "other"
            is_doubled = case.trial.race == "twice" and line.trend == "more"
            ranked.append(((get_args(Store).index(kind[0]), not is_doubled, is_value, tables.index(line.table)), line))
    return [line for _rank, line in sorted(ranked, key=lambda pair: pair[0])]


def _lines(rows: Mismatch, usual: list[Change], total: int, comparison: Comparison) -> list[Difference]:
    if len(rows.surplus) == len(rows.missing):
        return list(_different_cells(rows, comparison))
    is_one_update_missing = not (rows.surplus or total) and len(usual) == 1 and usual[0].verb == "changed"
    lines = list(_unchanged_cells(usual[0], comparison)) if is_one_update_missing else []
    return lines or [_different_count(rows, usual, total, comparison)]


def difference_at(path: str, rows: Mismatch, comparison: Comparison) -> Difference:
    """Return the line for one path of rows of one kind."""
    table = rows.surplus[0].table
    name = f"{table}.{path}"
    found, usual = (_short(", ".join(sorted(cell_text(change, path) for change in side))) for side in rows)
    ours, theirs = ([each for each in side if isinstance(each, Step)] for side in _seen_at(path, rows, comparison))
    if len(ours) + len(theirs) == len(rows.changes):
        sentence = f"{_moves(ours, 'rose', 'fell')}. {{}}, it {_moves(theirs, 'rises', 'falls')}."
    else:
        sentence = f"is {_escaped(found)}. {{}}, it is {_escaped(usual)}."
    return Difference(table, name, found, usual, f"{_escaped(name)} {sentence}", _trend_at(path, rows, comparison))


def _trend_at(path: str, rows: Mismatch, comparison: Comparison) -> Trend:
    """Only a number or a time that usually moves by a fixed step can move too little or too far."""
    ours, theirs = (sorted(_fixed_step(change, path, comparison) for change in side) for side in rows)
    shares = [found / usual if usual else -1 for found, usual in zip(ours, theirs, strict=False) if found != usual]
    if shares and all(0 <= share < 1 for share in shares):
        return "less"
    return "more" if shares and all(share > 1 for share in shares) else "other"


def _fixed_step(change: Change, path: str, comparison: Comparison) -> float:
    seen = comparison.seen(change).get(path)
    if isinstance(seen, Step):
        return seen.size
    return (step_s(*change.cells[path]) or 0) if path in change.cells and type(seen) in (int, float) else 0


def _seen_at(path: str, rows: Mismatch, comparison: Comparison) -> list[list[object]]:
    return [[comparison.seen(change).get(path, ...) for change in side] for side in rows]


def _different_cells(rows: Mismatch, comparison: Comparison) -> Iterator[Difference]:
    def differs(path: str) -> bool:
        ours, theirs = _seen_at(path, rows, comparison)
        return Counter(ours) != Counter(theirs)

    paths = sorted({path for change in rows.changes for path in comparison.seen(change)})
    different = list(filter(differs, paths))
    readable = [path for path in different if not path.endswith(ENTRIES)]
    for path in readable or different:
        yield difference_at(path, rows, comparison)
    if not different:
        table = rows.surplus[0].table
        found, usual = (_short(_shared_cells(side[:1], comparison)) for side in rows)
        sentence = f"{_escaped(table)} has the usual values in the wrong rows."
        yield Difference(table, f"{table}, one of the rows", found, usual, sentence)


def _unchanged_cells(update: Change, comparison: Comparison) -> Iterator[Difference]:
    for path in _telling_paths(update, comparison):
        name, usual = f"{update.table}.{path}", _short(cell_text(update, path))
        step = comparison.seen(update).get(path)
        does = _moves([step], "rises", "falls") if isinstance(step, Step) else f"is {_escaped(usual)}"
        sentence = f"{_escaped(name)} did not change. {{}}, it {does}."
        yield Difference(update.table, name, "unchanged", usual, sentence, "less")


def _different_count(rows: Mismatch, usual: list[Change], total: int, comparison: Comparison) -> Difference:
    """The trial has `total` rows of this kind, if that is known. Some may be allowed, as the record of an abort is."""
    example = rows.changes[0]
    counts = len(usual) + len(rows.surplus) - len(rows.missing), len(usual)
    past, present, noun = _wording(example)
    amounts = [f"{number or 'no'} {plural(number or 1, noun)}" for number in counts]
    others = f", not counting {total - counts[0]} more" if total > counts[0] else ""
    sentence = f"{_escaped(example.table)} {past} {amounts[0]}{others}. {{}}, it {present} {amounts[1]}."
    if example.store == "effect" and example.verb == "new":
        times = [{1: "once", 2: "twice"}.get(number, f"{number} times") for number in counts]
        happened = f"happened {times[0]}" if counts[0] else "did not happen"
        happens = f"happens {times[1]}" if counts[1] else "does not happen"
        sentence = f'"{_escaped(example.table)}" {happened}. {{}}, it {happens}.'

    found, expected = (_count_text(count, odd, comparison) for count, odd in zip(counts, rows, strict=True))
    verb = "" if example.store in ("call", "mail") else f"{example.verb} "
    trend: Trend = "less" if counts[0] < counts[1] else "more" if usual and not rows.missing else "other"
    return Difference(example.table, f"{example.table}, {verb}{noun}s", found, expected, sentence, trend)


def _count_text(count: int, odd: list[Change], comparison: Comparison) -> str:
    """Return a number of rows, with what is true of all those that the other column lacks."""
    cells = _shared_cells(odd, comparison)
    which = "" if len(odd) == count else f"{len(odd)} only here: "
    return _short(f"{count} ({which}{cells})") if cells else str(count)


def _shared_cells(rows: list[Change], comparison: Comparison) -> str:
    cells = []
    for path in _telling_paths(rows[0], comparison) if rows else ():
        text, *others = {cell_text(row, path) for row in rows}
        if not others:
            cells.append(f"{path} {text}".removeprefix(f"{CALL_LABEL} "))
    return ", ".join(cells)


def _telling_paths(change: Change, comparison: Comparison) -> Iterator[str]:
    kind = kind_of(change)
    for path, (_old, new) in change.cells.items():
        is_random = (kind, path) in comparison.views and not comparison.is_whole(kind, path)
        if not (is_random or DIGEST_MARK in str(new) or path.endswith(ENTRIES)):
            yield path


def _wording(change: Change) -> tuple[str, str, str]:
    """Return the verb for a number of such changes, in the past and in the present tense, and the noun."""
    if change.store in ("call", "mail"):
        return "got", "gets", change.store
    verbs = {"new": ("gained", "gains"), "changed": ("changed in", "changes in"), "gone": ("lost", "loses")}
    return *verbs[change.verb], {"redis": "key", "effect": "ID"}.get(change.store, "row")


def _moves(steps: list[Step], up: str, down: str) -> str:
    return _short(" and ".join(f"{down if size < 0 else up} by {abs(size):.12g}" for (size,) in sorted(steps)))


def names_text(names: Sequence[str]) -> str:
    """Return the first of these tables, and count the rest."""
    if len(names) <= MAX_NAMES + 1:
        return ", ".join(names)
    return f"{', '.join(names[:MAX_NAMES])} and {len(names) - MAX_NAMES} more"


def cell_text(change: Change, path: str) -> str:
    if path not in change.cells:
        return "NULL" if change.verb == "new" else "unchanged"
    old, new = change.cells[path]
    if step := step_s(old, new):
        return _time_text(step, "later", "earlier")
    if isinstance(new, Moment):
        return "now" if abs(new.ahead_s) < TOLERANCE_S else _time_text(new.ahead_s, "ahead", "ago")
    if isinstance(new, float):
        return f"{new - old:+.12g} ({old:.12g} -> {new:.12g})" if isinstance(old, float) else f"{new:.12g}"
    return "NULL" if new is None else _quoted(new)


def _quoted(text: str) -> str:
    if DIGEST_MARK in text:
        count = len(WORD.findall(text))
        return f"text {text}" if count == 1 else f"text {DIGEST_MARK}{crc32(text.encode()):08x} of {count} words"
    if ROW_REFERENCE.fullmatch(text):
        return text.strip("<>")
    return {TIME: "a time", "true": "true", "false": "false"}.get(text, f'"{text}"')


def _time_text(seconds: float, forwards: str, backwards: str) -> str:
    units = {"day": 86400, "hour": 3600, "minute": 60, "second": 1}
    unit = next((name for name, size in units.items() if abs(seconds) >= 0.99 * size), "second")
    amount = round(abs(seconds) / units[unit], 1)
    return f"{amount:g} {unit}{'s' * (amount != 1)} {forwards if seconds > 0 else backwards}"


def _short(text: str) -> str:
    return shorten(text, MAX_SHOWN_CHARS)


def _escaped(text: str) -> str:
    return text.replace("{", "{{").replace("}", "}}")

"""Words a mismatch, as the lines of a table that shows a trial beside a sample."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import get_args
from zlib import crc32

import msgspec

from chaosctl.analysis.history.trials import TIME, Change, Moment, Store
from chaosctl.analysis.trials.comparison import Comparison, Kind, Mismatch, by_kind, kind_of
from chaosctl.analysis.trials.rows import CALL_LABEL, DIGEST_MARK, ENTRIES, ROW_REFERENCE, TOLERANCE_S, WORD
from chaosctl.analysis.trials.views import Step, step_s
from chaosctl.support.text import plural, shorten

MAX_SHOWN_CHARS = 70


class Difference(msgspec.Struct, frozen=True):
    """One line of that table."""

    table: str
    name: str
    """Such as `stock.count`, or `orders, new rows`."""
    found: str
    usual: str
    sentence: str
    """With `{}` for the words that introduce the sample."""


def differences_of(mismatch: Mismatch, usual: Sequence[Change], comparison: Comparison) -> list[Difference]:
    """Return the lines, the most telling first. `usual` are all changes of the sample."""
    surplus, missing, totals = by_kind(mismatch.surplus), by_kind(mismatch.missing), by_kind(usual)

    def rank(kind: Kind) -> tuple[int, bool, Kind]:
        return get_args(Store).index(kind[0]), len(surplus[kind]) == len(missing[kind]), kind

    lines: list[Difference] = []
    for kind in sorted(surplus.keys() | missing.keys(), key=rank):
        rows = Mismatch(surplus[kind], missing[kind])
        if len(rows.surplus) == len(rows.missing):
            lines += _different_cells(rows, comparison)
        else:
            lines.append(_different_count(rows, comparison.compared(totals[kind]) or rows.missing, comparison))
    return lines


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
    return Difference(table, name, found, usual, f"{_escaped(name)} {sentence}")


def _seen_at(path: str, rows: Mismatch, comparison: Comparison) -> list[list[object]]:
    return [[comparison.seen(change).get(path, ...) for change in side] for side in rows]


def _different_cells(rows: Mismatch, comparison: Comparison) -> Iterator[Difference]:
    def differs(path: str) -> bool:
        ours, theirs = _seen_at(path, rows, comparison)
        return Counter(ours) != Counter(theirs)

    paths = sorted({path for change in rows.changes for path in comparison.seen(change)})
    different = list(filter(differs, paths))
    readable = [path for path in different if not path.endswith(ENTRIES)]
    for path in readable or different or paths[:1]:  # The right values may be in the wrong rows.
        yield difference_at(path, rows, comparison)


def _different_count(rows: Mismatch, usual: list[Change], comparison: Comparison) -> Difference:
    example = rows.changes[0]
    counts = len(usual) + len(rows.surplus) - len(rows.missing), len(usual)
    past, present, noun = _wording(example)
    amounts = [f"{number or 'no'} {plural(number or 1, noun)}" for number in counts]
    sentence = f"{_escaped(example.table)} {past} {amounts[0]}. {{}}, it {present} {amounts[1]}."
    if example.store == "effect" and example.verb == "new":
        times = [{0: "never", 1: "once", 2: "twice"}.get(number, f"{number} times") for number in counts]
        sentence = f'"{_escaped(example.table)}" happened {times[0]}. {{}}, it happens {times[1]}.'

    found = _count_text(counts[0], rows.surplus or comparison.without(usual, rows.missing), comparison)
    expected = _count_text(counts[1], rows.missing or usual, comparison)
    verb = "" if example.store in ("call", "mail") else f"{example.verb} "
    return Difference(example.table, f"{example.table}, {verb}{noun}s", found, expected, sentence)


def _count_text(count: int, examples: list[Change], comparison: Comparison) -> str:
    """Return a number of rows, with the cells of one that tell a reader something."""
    cells = []
    for example in examples[:1]:
        kind = kind_of(example)
        for path, (_old, new) in example.cells.items():
            is_random = (kind, path) in comparison.views and not comparison.is_whole(kind, path)
            if not is_random and DIGEST_MARK not in str(new):
                cells.append(f"{path} {cell_text(example, path)}".removeprefix(f"{CALL_LABEL} "))
    return _short(f"{count} ({', '.join(cells)})") if cells else str(count)


def _wording(change: Change) -> tuple[str, str, str]:
    """Return the verb for a number of such changes, in the past and in the present tense, and the noun."""
    if change.store in ("call", "mail"):
        return "got", "gets", change.store
    verbs = {"new": ("gained", "gains"), "changed": ("changed in", "changes in"), "gone": ("lost", "loses")}
    return *verbs[change.verb], {"redis": "key", "effect": "ID"}.get(change.store, "row")


def _moves(steps: list[Step], up: str, down: str) -> str:
    return _short(" and ".join(f"{down if size < 0 else up} by {abs(size):.12g}" for (size,) in sorted(steps)))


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

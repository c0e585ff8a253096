"""How does a report show a mismatch? As the lines of a table, each of which can also be a sentence.

                    with the fault    without a fault
    totals.votes    +2 (5 -> 7)       +1 (1 -> 2)         "totals.votes rose by 2. Without a fault, it rises by 1."

Nothing is decided here. The mismatch comes from `rules/invariants.py`, mostly from `changes_match_an_ending`.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Literal, get_args
from zlib import crc32

import msgspec

from chaosctl.applications.oracle.rules.endings import TrialAnalysis
from chaosctl.applications.records.trials import TIME, Change, Moment, Store
from chaosctl.applications.reference.comparison import (
    ABSENT,
    Comparison,
    Mismatch,
    by_kind,
    kind_of,
    kinds_of,
    tables_of,
)
from chaosctl.applications.reference.projections import Step, step_s
from chaosctl.applications.reference.rows import (
    CALL_LABEL,
    DIGEST_MARK,
    ENTRIES,
    LENGTH,
    ROW_REFERENCE,
    TOLERANCE_S,
    WORD,
    without_items,
)
from chaosctl.support.text import plural, shorten

MAX_SHOWN_CHARS = 70
MAX_NAMES = 3

_NOUNS = {"table": "row", "redis": "key", "effect": "ID", "call": "call", "mail": "mail"}
_VERBS = {"new": ("gained", "gains"), "changed": ("changed in", "changes in"), "gone": ("lost", "loses")}
"""In the past tense for the trial, and in the present tense for the reference run."""

Trend = Literal["less", "more", "other"]
"""Whether a trial has less of the expected work, more of it, or something else."""


class Difference(msgspec.Struct, frozen=True):
    """One line of that table."""

    table: str
    name: str
    """Such as `stock.count`, or `orders, new rows`."""
    actual: str
    expected: str
    sentence: str
    """With `{}` for the ending that was compared, such as "Without a fault"."""
    trend: Trend = "other"

    def staying(self) -> "Difference":
        """Return this line for a status that should have been only a step on the way."""
        sentence = f"{_escaped(self.name)} stays {_escaped(self.actual)}. {{}}, it is {_escaped(self.expected)}."
        return msgspec.structs.replace(self, sentence=sentence)


def differences_of(mismatch: Mismatch, expected: Sequence[Change], analysis: TrialAnalysis) -> list[Difference]:
    """Return the lines, the most important first. `expected` has all changes of the ending that was compared."""
    comparison = analysis.comparison
    surplus, missing, all_expected = by_kind(mismatch.surplus), by_kind(mismatch.missing), by_kind(expected)
    is_about_own_work = any(expected is diff.expected for diff in analysis.diffs)
    all_actual = by_kind(comparison.comparable(analysis.actual) if is_about_own_work else [])
    tables = analysis.in_write_order(tables_of(mismatch.changes))

    ranked, extra_rows, without_amount = [], [], []
    for kind in sorted(kinds_of(mismatch.changes)):
        store, table, verb = kind
        rows = Mismatch(surplus[kind], missing[kind])
        expected_rows = comparison.comparable(all_expected[kind]) or rows.missing
        for line in _lines_for_kind(rows, expected_rows, len(all_actual[kind]), comparison):
            is_doubled = analysis.trial.race == "twice" and line.trend == "more"
            is_only_other_value = len(rows.surplus) == len(rows.missing) and line.trend == "other"
            rank = get_args(Store).index(store), not is_doubled, is_only_other_value, tables.index(table)
            ranked.append((rank, line))
            if (store, verb) == ("table", "new") and len(rows.surplus) > len(rows.missing) and not analysis.trial.race:
                extra_rows.append(line)
                if not any(_has_amount(row, comparison) for row in rows.surplus):
                    without_amount.append(line)
    lines = [line for _rank, line in sorted(ranked, key=lambda pair: pair[0])]

    # After a fault, extra rows may only log the attempts. So they follow lost work, and doubled amounts or calls.
    maybe_logs = extra_rows if any(line.trend == "less" for line in lines) else without_amount
    harms = [line for line in lines if line.trend != "other" and line not in maybe_logs]
    if harms and lines[0] in maybe_logs:
        lines.sort(key=lambda line: line not in harms)
    return lines


def _has_amount(row: Change, comparison: Comparison) -> bool:
    return any(row.step_at(path) for path in _readable_paths(row, comparison))


def _lines_for_kind(rows: Mismatch, expected: list[Change], total: int, comparison: Comparison) -> list[Difference]:
    """Return the lines for rows of one kind, of which the trial has `total`, or 0 if that is not known."""
    if len(rows.surplus) == len(rows.missing):
        return _different_cells(rows, comparison)
    expects_one_update = len(expected) == 1 and expected[0].verb == "changed"
    has_no_such_row = not rows.surplus and not total
    if expects_one_update and has_no_such_row and _readable_paths(expected[0], comparison):
        return list(_unchanged_cells(expected[0], comparison))
    is_one_extra_update = not expected and len(rows.surplus) == 1 and rows.surplus[0].verb == "changed"
    if is_one_extra_update and (lines := list(_moved_numbers(rows.surplus[0], comparison))):
        return lines
    return [_different_count(rows, len(expected), total, comparison)]


# The same number of rows, with other values.


def _different_cells(rows: Mismatch, comparison: Comparison) -> list[Difference]:
    paths = []
    for path in sorted({path for change in rows.changes for path in comparison.project(change)}):
        actual = _projected_at(path, rows.surplus, comparison)
        expected = _projected_at(path, rows.missing, comparison)
        if Counter(actual) != Counter(expected):
            paths.append(path)
    if not paths:
        return [_values_in_wrong_rows(rows.surplus[0], rows.missing[0], comparison)]
    without_checksums = [path for path in without_items(paths) if not path.endswith(ENTRIES)]
    return [difference_at(path, rows, comparison) for path in without_checksums or paths]


def _values_in_wrong_rows(actual: Change, expected: Change, comparison: Comparison) -> Difference:
    return Difference(
        table=actual.table,
        name=f"{actual.table}, one of the rows",
        actual=_short(_common_cells_text([actual], comparison)),
        expected=_short(_common_cells_text([expected], comparison)),
        sentence=f"{_escaped(actual.table)} has the usual values in the wrong rows.",
    )


def difference_at(path: str, rows: Mismatch, comparison: Comparison) -> Difference:
    """Return the line for one path of rows of one kind."""
    table = rows.surplus[0].table
    name = f"{table}.{path}"
    actual, expected = _column_text(path, rows.surplus), _column_text(path, rows.missing)
    actual_steps, expected_steps = _steps_at(path, rows.surplus, comparison), _steps_at(path, rows.missing, comparison)
    are_all_steps = len(actual_steps) + len(expected_steps) == len(rows.changes)
    if are_all_steps:
        did = _steps_text(actual_steps, "rose by", "fell by")
        does = _steps_text(expected_steps, "rises by", "falls by")
    else:
        did = "did not change" if actual == "unchanged" else f"is {_escaped(actual)}"
        does = f"is {_escaped(expected)}"
    sentence = f"{_escaped(name)} {did}. {{}}, it {does}."
    return Difference(table, name, actual, expected, sentence, _trend_at(path, rows, comparison))


def _trend_at(path: str, rows: Mismatch, comparison: Comparison) -> Trend:
    """Return "less" or "more" if a number or a time with a fixed step has moved too little or too far in all rows."""
    actual_steps = sorted(_fixed_step(row, path, comparison) for row in rows.surplus)
    expected_steps = sorted(_fixed_step(row, path, comparison) for row in rows.missing)
    trends: set[Trend] = set()
    for actual, expected in zip(actual_steps, expected_steps, strict=False):
        if actual == expected:
            continue
        if expected == 0 or actual / expected < 0:
            return "other"
        trends.add("less" if abs(actual) < abs(expected) else "more")
    return trends.pop() if len(trends) == 1 else "other"


def _fixed_step(change: Change, path: str, comparison: Comparison) -> float:
    """Return by how much a number or a time has moved if it is compared by its step, and otherwise 0."""
    projected = comparison.project(change).get(path)
    if isinstance(projected, Step):
        return projected.size
    if path.endswith(LENGTH):
        return change.step_at(path)
    may_be_step_of_time = type(projected) in (int, float)  # Months or seconds. `isinstance` would admit True too.
    if may_be_step_of_time and path in change.cells:
        return step_s(*change.cells[path]) or 0
    return 0


def _projected_at(path: str, rows: list[Change], comparison: Comparison) -> list[object]:
    return [comparison.project(row).get(path, ABSENT) for row in rows]


def _steps_at(path: str, rows: list[Change], comparison: Comparison) -> list[Step]:
    return [value for value in _projected_at(path, rows, comparison) if isinstance(value, Step)]


# Another number of rows.


def _unchanged_cells(update: Change, comparison: Comparison) -> Iterator[Difference]:
    """Yield a line for each cell of an update that the trial lacks."""
    for path in _readable_paths(update, comparison):
        name = f"{update.table}.{path}"
        expected = _column_text(path, [update])
        steps = _steps_at(path, [update], comparison)
        does = _steps_text(steps, "rises by", "falls by") if steps else f"is {_escaped(expected)}"
        sentence = f"{_escaped(name)} did not change. {{}}, it {does}."
        yield Difference(update.table, name, "unchanged", expected, sentence, "less")


def _moved_numbers(update: Change, comparison: Comparison) -> Iterator[Difference]:
    """Yield a line for each number of an update that the trial should not have."""
    for path in _readable_paths(update, comparison):
        old, new = update.cells[path]
        if isinstance(old, float) and isinstance(new, float):
            name = f"{update.table}.{path}"
            did = f"ends {abs(new - old):.12g} {'above' if new > old else 'below'} its old value"
            sentence = f"{_escaped(name)} {did}. {{}}, it does not change."
            yield Difference(update.table, name, cell_text(update, path), "unchanged", sentence)


def _different_count(rows: Mismatch, expected_count: int, total: int, comparison: Comparison) -> Difference:
    """Return a line such as "orders gained 2 rows. Without a fault, it gains 1 row"."""
    example = rows.changes[0]
    actual_count = expected_count + len(rows.surplus) - len(rows.missing)
    noun = _NOUNS[example.store]
    if example.store in ("call", "mail"):
        name, (did, does) = f"{example.table}, {noun}s", ("got", "gets")
    else:
        name, (did, does) = f"{example.table}, {example.verb} {noun}s", _VERBS[example.verb]

    if example.store == "effect" and example.verb == "new":
        sentence = _effect_sentence(example.table, actual_count, expected_count)
    else:
        actual = _number_text(actual_count, noun)
        if total > actual_count:  # The trial has further such rows that are allowed, such as the record of an abort.
            actual += f", not counting {total - actual_count} more"
        sentence = f"{_escaped(example.table)} {did} {actual}. {{}}, it {does} {_number_text(expected_count, noun)}."

    trend: Trend = "other"
    if actual_count < expected_count:
        trend = "less"
    elif expected_count and not rows.missing:
        trend = "more"
    return Difference(
        table=example.table,
        name=name,
        actual=_count_text(actual_count, rows.surplus, comparison),
        expected=_count_text(expected_count, rows.missing, comparison),
        sentence=sentence,
        trend=trend,
    )


def _effect_sentence(effect: str, actual_count: int, expected_count: int) -> str:
    def times(count: int) -> str:
        return {1: "once", 2: "twice"}.get(count, f"{count} times")

    did = f"happened {times(actual_count)}" if actual_count else "did not happen"
    does = f"happens {times(expected_count)}" if expected_count else "does not happen"
    return f'"{_escaped(effect)}" {did}. {{}}, it {does}.'


def _number_text(count: int, noun: str) -> str:
    return f"{count} {plural(count, noun)}" if count else f"no {noun}"


def _count_text(count: int, unmatched: list[Change], comparison: Comparison) -> str:
    """Return a number of rows, with the values of those that the other side lacks: "3 (1 only here: amount 30)"."""
    cells = _common_cells_text(unmatched, comparison)
    if not cells:
        return str(count)
    which = "" if len(unmatched) == count else f"{len(unmatched)} only here: "
    return _short(f"{count} ({which}{cells})")


# Values as text.


def _column_text(path: str, rows: list[Change]) -> str:
    return _short(", ".join(sorted(cell_text(row, path) for row in rows)))


def _common_cells_text(rows: list[Change], comparison: Comparison) -> str:
    """Return the readable cells on which all these rows agree."""
    if not rows:
        return ""
    cells = []
    for path in _readable_paths(rows[0], comparison):
        texts = {cell_text(row, path) for row in rows}
        if len(texts) == 1:
            cells.append(f"{path} {texts.pop()}".removeprefix(f"{CALL_LABEL} "))
    return ", ".join(cells)


def _readable_paths(change: Change, comparison: Comparison) -> list[str]:
    """Return the paths whose values mean something to a reader, unlike random IDs, digests and checksums."""
    kind = kind_of(change)
    paths = []
    for path, (_old, new) in change.cells.items():
        is_random = (kind, path) in comparison.projections and not comparison.is_exact(kind, path)
        is_hashed = DIGEST_MARK in str(new) or path.endswith(ENTRIES)
        if not (is_random or is_hashed):
            paths.append(path)
    return paths


def _steps_text(steps: list[Step], up: str, down: str) -> str:
    texts = [f"{down if step.size < 0 else up} {abs(step.size):.12g}" for step in sorted(steps)]
    return _short(" and ".join(texts))


def names_text(names: Sequence[str]) -> str:
    """Return the first of these tables, and count the rest."""
    if len(names) <= MAX_NAMES + 1:
        return ", ".join(names)
    return f"{', '.join(names[:MAX_NAMES])} and {len(names) - MAX_NAMES} more"


def cell_text(change: Change, path: str) -> str:
    """Return a cell as a report shows it, such as `+2 (5 -> 7)`, `30 days later` or `"paid"`."""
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
    noun = unit if amount == 1 else f"{unit}s"
    direction = forwards if seconds > 0 else backwards
    return f"{amount:g} {noun} {direction}"


def _short(text: str) -> str:
    return shorten(text, MAX_SHOWN_CHARS)


def _escaped(text: str) -> str:
    """Return a text that survives the `format` of a sentence, even if it is a key such as "cart:{id}"."""
    return text.replace("{", "{{").replace("}", "}}")

"""How does a report show a mismatch? As the lines of a table, each of which can also be a sentence.

                    with the fault    without a fault
    totals.votes    +2 (5 -> 7)       +1 (1 -> 2)         "totals.votes rose by 2. Without a fault, it rises by 1."

Nothing is decided here. Each line shows one `Deviation` (`rules/deviations.py`), with its surplus rows in the left
column, and its missing rows in the right.
"""

from collections import Counter
from collections.abc import Sequence
from zlib import crc32

import msgspec

from chaosctl.applications.oracle.rules.deviations import (
    Deviation,
    ExtraUpdate,
    MissingUpdate,
    SwappedValues,
    Trend,
    WrongCount,
    WrongValues,
    projected_at,
    readable_paths,
)
from chaosctl.applications.records.changes import CALL_LABEL, ROW_REFERENCE, TIME, Change, Moment
from chaosctl.applications.reference.cells import TOLERANCE_S
from chaosctl.applications.reference.comparison import DataComparison
from chaosctl.applications.reference.projections import Delta
from chaosctl.applications.reference.redaction import DIGEST_MARK, WORD
from chaosctl.applications.reference.times import step_s
from chaosctl.support.text import plural, shorten

MAX_SHOWN_CHARS = 70
MAX_NAMES = 3

_UNCHANGED = "unchanged"
_NOUNS = {"table": "row", "redis": "key", "effect": "ID", "call": "call", "mail": "mail"}
_VERBS = {"new": ("gained", "gains"), "changed": ("changed in", "changes in"), "gone": ("lost", "loses")}
"""The words for each verb of a change: in the past tense for the trial, and in the present for the reference run."""


class DifferenceLine(msgspec.Struct, frozen=True):
    """One line of the table of differences."""

    table: str
    name: str
    """Such as `stock.count`, or `orders, new rows`."""
    actual: str
    expected: str
    sentence: str
    """A template for `as_sentence`."""
    trend: Trend

    def as_sentence(self, ending: str) -> str:
        """Return the line as a sentence, given what the trial was compared with, such as "Without a fault"."""
        return self.sentence.format(ending)

    def as_stuck_status(self) -> "DifferenceLine":
        """Return this line with the wording "stays ...", for a status that should have been replaced."""
        sentence = _contrast(f"{self.name} stays {self.actual}", usually=f"is {self.expected}")
        return msgspec.structs.replace(self, sentence=sentence)

    def with_own_ending(self, ending: str) -> "DifferenceLine":
        """Return this line with its own ending written into it, for a table whose heading names a different ending."""
        sentence = _verbatim(self.as_sentence(ending))
        return msgspec.structs.replace(self, expected=f"{self.expected} ({ending.lower()})", sentence=sentence)


def _contrast(happened: str, *, usually: str) -> str:
    """Return a template with a place for the ending, such as "totals.votes rose by 2. {}, it rises by 1."."""
    return _verbatim(happened) + ". {}, it " + _verbatim(usually) + "."


def _verbatim(text: str) -> str:
    """Return a template that gives just this text, even if it has braces, as the key "cart:{id}" does."""
    return text.replace("{", "{{").replace("}", "}}")


def lines_of(deviations: Sequence[Deviation], comparison: DataComparison) -> list[DifferenceLine]:
    """Return one line for each deviation."""
    return [_line(deviation, comparison) for deviation in deviations]


def _line(deviation: Deviation, comparison: DataComparison) -> DifferenceLine:
    match deviation:
        case WrongValues():
            return _wrong_values(deviation, comparison)
        case SwappedValues():
            return _swapped_values(deviation, comparison)
        case MissingUpdate():
            return _missing_update(deviation, comparison)
        case ExtraUpdate():
            return _extra_update(deviation)
        case WrongCount():
            return _wrong_count(deviation, comparison)
    raise AssertionError(f"no words for {deviation}")


# The same number of rows, with other values.


def _swapped_values(deviation: SwappedValues, comparison: DataComparison) -> DifferenceLine:
    table, rows = deviation.table, deviation.rows
    actual, expected = _side_by_side(
        _common_cells(rows.surplus[:1], comparison), _common_cells(rows.missing[:1], comparison)
    )
    return DifferenceLine(
        table=table,
        name=f"{table}, one of the rows",
        actual=actual,
        expected=expected,
        sentence=_verbatim(f"{table} has the usual values in the wrong rows."),
        trend=deviation.trend,
    )


def _wrong_values(deviation: WrongValues, comparison: DataComparison) -> DifferenceLine:
    rows, path, name = deviation.rows, deviation.path, deviation.column
    actual, expected = _side_by_side(_column_values(path, rows.surplus), _column_values(path, rows.missing))
    actual_steps = _steps_at(path, rows.surplus, comparison)
    expected_steps = _steps_at(path, rows.missing, comparison)
    are_all_steps = len(actual_steps) + len(expected_steps) == len(rows.changes)
    if are_all_steps:
        did = _steps_text(actual_steps, "rose by", "fell by")
        does = _steps_text(expected_steps, "rises by", "falls by")
    else:
        did = "did not change" if actual == _UNCHANGED else f"is {actual}"
        does = f"is {expected}"
    sentence = _contrast(f"{name} {did}", usually=does)
    return DifferenceLine(deviation.table, name, actual, expected, sentence, deviation.trend)


def _steps_at(path: str, rows: list[Change], comparison: DataComparison) -> list[Delta]:
    return [value for value in projected_at(path, rows, comparison) if isinstance(value, Delta)]


# Another number of rows.


def _missing_update(deviation: MissingUpdate, comparison: DataComparison) -> DifferenceLine:
    rows, path, name = deviation.rows, deviation.path, deviation.column
    expected = _short(", ".join(_column_values(path, rows.missing)))
    steps = _steps_at(path, rows.missing, comparison)
    does = _steps_text(steps, "rises by", "falls by") if steps else f"is {expected}"
    sentence = _contrast(f"{name} did not change", usually=does)
    return DifferenceLine(deviation.table, name, _UNCHANGED, expected, sentence, deviation.trend)


def _extra_update(deviation: ExtraUpdate) -> DifferenceLine:
    update = deviation.rows.surplus[0]
    path, name = deviation.path, deviation.column
    step = update.delta_at(path)
    direction = "above" if step > 0 else "below"
    did = f"ends {abs(step):.12g} {direction} its old value"
    sentence = _contrast(f"{name} {did}", usually="does not change")
    return DifferenceLine(deviation.table, name, cell_text(update, path), _UNCHANGED, sentence, deviation.trend)


def _wrong_count(deviation: WrongCount, comparison: DataComparison) -> DifferenceLine:
    """Return a line such as "orders gained 2 rows. Without a fault, it gains 1 row"."""
    rows, actual_count, expected_count = deviation.rows, deviation.actual_count, deviation.expected_count
    example = rows.changes[0]
    noun = _NOUNS[example.store]
    if example.store in ("call", "mail"):
        name = f"{example.table}, {noun}s"
        did, does = "got", "gets"
    else:
        name = f"{example.table}, {example.verb} {noun}s"
        did, does = _VERBS[example.verb]

    if example.store == "effect" and example.verb == "new":
        sentence = _effect_sentence(example.table, actual_count, expected_count)
    else:
        actual = _rows_phrase(actual_count, noun)
        if deviation.excused_count:
            actual += f", not counting {deviation.excused_count} more"
        sentence = _contrast(f"{example.table} {did} {actual}", usually=f"{does} {_rows_phrase(expected_count, noun)}")
    surplus, missing = _side_by_side(_common_cells(rows.surplus, comparison), _common_cells(rows.missing, comparison))
    return DifferenceLine(
        table=example.table,
        name=name,
        actual=_count_cell(actual_count, len(rows.surplus), surplus),
        expected=_count_cell(expected_count, len(rows.missing), missing),
        sentence=sentence,
        trend=deviation.trend,
    )


def _effect_sentence(effect: str, actual_count: int, expected_count: int) -> str:
    def times(count: int) -> str:
        return {1: "once", 2: "twice"}.get(count, f"{count} times")

    did = f"happened {times(actual_count)}" if actual_count else "did not happen"
    does = f"happens {times(expected_count)}" if expected_count else "does not happen"
    return _contrast(f'"{effect}" {did}', usually=does)


def _rows_phrase(count: int, noun: str) -> str:
    return f"{count} {plural(count, noun)}" if count else f"no {noun}"


def _count_cell(count: int, unmatched_count: int, cells: str) -> str:
    """Return a number of rows, with the values of those that the other side lacks: "3 (1 only here: amount 30)"."""
    if not cells:
        return str(count)
    which = "" if unmatched_count == count else f"{unmatched_count} only here: "
    return f"{count} ({which}{cells})"


# Values as text.


def _side_by_side(actual: list[str], expected: list[str]) -> tuple[str, str]:
    """Return a short text for the actual items, and another for the expected items.

    Shortening must not hide the difference. So each text begins with the items that the other list lacks, and has room
    for the first such item.

    For example, ["a", "b", "x"] and ["a", "b", "y"] give "x, a, b" and "y, a, b".
    """

    def text(items: list[str], others: list[str]) -> str:
        own = Counter(items) - Counter(others)
        shared = Counter(items) & Counter(others)
        ordered = [*own.elements(), *shared.elements()]
        # If the other list is empty, even a shortened item shows the difference.
        least_chars = len(ordered[0]) + len(", ...") if own and others else 0
        return shorten(", ".join(ordered), max(MAX_SHOWN_CHARS, least_chars))

    return text(actual, expected), text(expected, actual)


def _column_values(path: str, rows: list[Change]) -> list[str]:
    return sorted(cell_text(row, path) for row in rows)


def _common_cells(rows: list[Change], comparison: DataComparison) -> list[str]:
    """Return the readable cells on which all these rows agree."""
    if not rows:
        return []
    cells = []
    for path in readable_paths(rows[0], comparison):
        texts = {cell_text(row, path) for row in rows}
        if len(texts) == 1:
            text = texts.pop()
            # The label of a call, such as "POST /charges", needs no name before it.
            cells.append(text if path == CALL_LABEL else f"{path} {text}")
    return cells


def _steps_text(steps: list[Delta], up: str, down: str) -> str:
    texts = []
    for step in sorted(steps):
        verb = down if step.size < 0 else up
        texts.append(f"{verb} {abs(step.size):.12g}")
    return _short(" and ".join(texts))


def names_text(names: Sequence[str]) -> str:
    """Return the names with commas between them. A long list is shortened to "a, b, c and 2 more"."""
    if len(names) <= MAX_NAMES + 1:  # "and 1 more" would save nothing.
        return ", ".join(names)
    return f"{', '.join(names[:MAX_NAMES])} and {len(names) - MAX_NAMES} more"


def cell_text(change: Change, path: str) -> str:
    """Return a cell as a report shows it, such as `+2 (5 -> 7)`, `30 days later` or `"paid"`."""
    if path not in change.cells:
        return "NULL" if change.verb == "new" else _UNCHANGED
    old, new = change.cells[path]
    if step := step_s(old, new):
        return _time_text(step, "later", "earlier")
    if isinstance(new, Moment):
        return "now" if abs(new.ahead_s) < TOLERANCE_S else _time_text(new.ahead_s, "ahead", "ago")
    if isinstance(new, float):
        if isinstance(old, float):
            return f"{new - old:+.12g} ({old:.12g} -> {new:.12g})"
        return f"{new:.12g}"
    return "NULL" if new is None else _quoted(new)


def _quoted(text: str) -> str:
    """Return a recorded text as a report shows it, with words in place of the markers that the recording uses."""
    # The recording has only digests of these words. Several digests are shown as one checksum.
    if DIGEST_MARK in text:
        count = len(WORD.findall(text))
        return f"text {text}" if count == 1 else f"text {DIGEST_MARK}{crc32(text.encode()):08x} of {count} words"
    if ROW_REFERENCE.fullmatch(text):  # A foreign key, such as "<new row>".
        return text.strip("<>")
    if text == TIME:
        return "a time"
    return text if text in ("true", "false") else f'"{text}"'


def _time_text(seconds: float, forwards: str, backwards: str) -> str:
    units = {"day": 86400, "hour": 3600, "minute": 60, "second": 1}
    # A time that is 1 % short of a unit still gets that unit: "1 day", and not "23.9 hours".
    unit = next((name for name, size in units.items() if abs(seconds) >= 0.99 * size), "second")
    amount = round(abs(seconds) / units[unit], 1)
    noun = unit if amount == 1 else f"{unit}s"
    direction = forwards if seconds > 0 else backwards
    return f"{amount:g} {noun} {direction}"


def _short(text: str) -> str:
    return shorten(text, MAX_SHOWN_CHARS)

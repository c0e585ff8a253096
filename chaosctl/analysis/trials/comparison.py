"""Compares the changes of a trial with those of a sample, row by row.

Even without a fault, no two requests write the same values. So each path of each table is compared in the first *view*
on which all samples agree:

    view          stock.count     orders.state    notes.text          orders.id
    difference    10 -> 8: -2     "paid"
    growth                                        3 more words
    presence                                                          any value

If their number of rows differs, a table is not compared at all.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple, get_args

import msgspec

from chaosctl.analysis.history.trials import Cell, Change, Store
from chaosctl.analysis.trials.rows import CALL_LABEL, DIGEST_MARK, TIME, WORD
from chaosctl.support.text import plural, shorten

MAX_SHOWN_CHARS = 70

MOVES = ("rose", "fell"), ("rises", "falls")

View = Callable[[Cell, Cell], object]
Kind = tuple[Store, str, str]
"""The store, the table and the verb of a change."""


def by_difference(old: Cell, new: Cell) -> object:
    """Comes before `by_value`: a shared counter may have the same value in all samples, and drift later."""
    if not (isinstance(old, float) and isinstance(new, float)):
        return new
    decimals = 15 - len(f"{max(abs(old), abs(new)):.0f}")  # A float has 15 reliable digits.
    return "by", round(new - old, min(6, max(0, decimals)))


def by_value(_old: Cell, new: Cell) -> object:
    return new


def by_growth(old: Cell, new: Cell) -> object:
    if isinstance(old, str) and isinstance(new, str):
        return len(WORD.findall(new)) - len(WORD.findall(old))
    return by_difference(old, new)


def by_presence(_old: Cell, new: Cell) -> object:
    return new is not None


VIEWS = (by_difference, by_value, by_growth, by_presence)


class Mismatch(NamedTuple):
    """The changes that only the trial has, and those that only the sample has."""

    surplus: list[Change]
    missing: list[Change]

    @property
    def size(self) -> int:
        return len(self.surplus) + len(self.missing)


class Difference(msgspec.Struct, frozen=True):
    """One line of the table that shows a trial beside a sample."""

    table: str
    name: str
    """Such as `stock.count`, or `orders, new rows`."""
    found: str
    usual: str
    sentence: str
    """With `{}` for the words that introduce the sample."""
    is_surplus: bool
    """Whether more has happened than in the sample."""


def kind_of(change: Change) -> Kind:
    return change.store, change.table, change.verb


class Comparison:
    """Learns from groups of samples. Within a group, the same requests were sent in the same order."""

    def __init__(self, groups: Sequence[Sequence[Sequence[Change]]]) -> None:
        by_kind = [[_by_kind(sample) for sample in group] for group in groups]
        changes = [change for group in groups for sample in group for change in sample]

        def agree(kind: Kind, measure: Callable[[list[Change]], object]) -> bool:
            return all(measure(sample[kind]) == measure(group[0][kind]) for group in by_kind for sample in group)

        self.values = {(each.table, path, new) for each in changes for path, (_old, new) in each.cells.items()}
        self.unsteady = {kind for kind in set(map(kind_of, changes)) if not agree(kind, len)}
        self.views: dict[tuple[Kind, str], View | None] = {}
        """None for a path that only some samples change."""
        for kind, path in {(kind_of(change), path) for change in changes for path in change.cells}:
            self.views[kind, path] = next((view for view in VIEWS if agree(kind, _counter(view, path))), None)

    def seen(self, change: Change) -> dict[str, object]:
        """Return the cells of a change as they are compared."""
        kind = kind_of(change)
        cells = {self._known_path(kind, path): pair for path, pair in change.cells.items()}
        views = {path: self.views.get((kind, path), by_presence) for path in cells}
        return {path: view(*cells[path]) for path, view in views.items() if view}

    def _known_path(self, kind: Kind, path: str) -> str:
        """Return the path of the samples for one with a random key that happens to look like the name of a field."""
        if (kind, path) in self.views:
            return path
        names = path.split(".")
        others = (".".join([*names[:position], "*", *names[position + 1 :]]) for position in range(1, len(names)))
        return next((each for each in others if (kind, each) in self.views), path)

    def compared(self, changes: Iterable[Change]) -> list[Change]:
        steady = (change for change in changes if kind_of(change) not in self.unsteady)
        return [change for change in steady if change.verb != "changed" or self.seen(change)]

    def mismatch(self, found: Sequence[Change], usual: Sequence[Change]) -> Mismatch:
        return Mismatch(self.without(found, usual), self.without(usual, found))

    def without(self, changes: Sequence[Change], others: Sequence[Change]) -> list[Change]:
        """Return the changes that are left if each of the others takes away one that looks the same."""
        unmatched = Counter(map(self._signature, others))
        left = []
        for change in self.compared(changes):
            unmatched[self._signature(change)] -= 1
            if unmatched[self._signature(change)] < 0:
                left.append(change)
        return left

    def differences(self, mismatch: Mismatch, usual: Sequence[Change]) -> list[Difference]:
        """Return a mismatch for a reader, the most telling first. `usual` are all changes of its sample."""
        surplus, missing, totals = _by_kind(mismatch.surplus), _by_kind(mismatch.missing), _by_kind(usual)
        found: list[Difference] = []

        def rank(kind: Kind) -> tuple[int, bool, Kind]:
            return get_args(Store).index(kind[0]), len(surplus[kind]) == len(missing[kind]), kind

        for kind in sorted(surplus.keys() | missing.keys(), key=rank):
            if len(surplus[kind]) == len(missing[kind]):
                found += self._different_cells(surplus[kind], missing[kind])
            else:
                found.append(self._different_count(surplus[kind], missing[kind], len(self.compared(totals[kind]))))
        return found

    def _signature(self, change: Change) -> tuple[Kind, frozenset[tuple[str, object]]]:
        return kind_of(change), frozenset(self.seen(change).items())

    def _different_cells(self, surplus: list[Change], missing: list[Change]) -> Iterator[Difference]:
        table = surplus[0].table
        paths = sorted({path for change in surplus + missing for path in self.seen(change)})
        views = {path: [[self.seen(each).get(path) for each in side] for side in (surplus, missing)] for path in paths}
        # Each column may have the right values, but in the wrong rows.
        for path in [path for path, (ours, theirs) in views.items() if Counter(ours) != Counter(theirs)] or paths[:1]:
            found, usual = (
                shorten(", ".join(sorted(_cell_text(change, path) for change in side)), MAX_SHOWN_CHARS)
                for side in (surplus, missing)
            )
            name = f"{table}.{path}"
            sentence = f"{_escaped(name)} is {_escaped(found)}. {{}}, it is {_escaped(usual)}."
            steps = [[seen[1] for seen in side if isinstance(seen, tuple)] for side in views[path]]
            if all(len(side) == len(surplus) for side in steps):
                moved, moves = (
                    " and ".join(_move_text(step, verbs) for step in sorted(side))
                    for side, verbs in zip(steps, MOVES, strict=True)
                )
                sentence = (
                    f"{_escaped(name)} {shorten(moved, MAX_SHOWN_CHARS)}. {{}}, it {shorten(moves, MAX_SHOWN_CHARS)}."
                )
            yield Difference(table, name, found, usual, sentence, _moves_further(surplus, missing, path))

    def _different_count(self, surplus: list[Change], missing: list[Change], usual: int) -> Difference:
        example = max(surplus, missing, key=len)[0]
        count = usual + len(surplus) - len(missing)
        past, present, noun = _wording(example)
        amounts = [f"{number or 'no'} {plural(number or 1, noun)}" for number in (count, usual)]
        sentence = f"{_escaped(example.table)} {past} {amounts[0]}. {{}}, it {present} {amounts[1]}."
        if example.store == "effect" and example.verb == "new":
            times = [{0: "never", 1: "once", 2: "twice"}.get(number, f"{number} times") for number in (count, usual)]
            sentence = f'"{_escaped(example.table)}" happened {times[0]}. {{}}, it happens {times[1]}.'

        stable = [path for path in example.cells if self.views.get((kind_of(example), path)) in VIEWS[:2]]
        telling = [path for path in stable if DIGEST_MARK not in str(example.cells[path][1])]
        cells = [f"{path} {_cell_text(example, path)}".removeprefix(f"{CALL_LABEL} ") for path in telling]
        found, expected = (
            shorten(f"{number} ({', '.join(cells)})", MAX_SHOWN_CHARS) if number and cells else str(number)
            for number in (count, usual)
        )
        verb = "" if example.store in ("call", "mail") else f"{example.verb} "
        return Difference(example.table, f"{example.table}, {verb}{noun}s", found, expected, sentence, count > usual)


def _by_kind(changes: Iterable[Change]) -> defaultdict[Kind, list[Change]]:
    groups: defaultdict[Kind, list[Change]] = defaultdict(list)
    for change in changes:
        groups[kind_of(change)].append(change)
    return groups


def _counter(view: View, path: str) -> Callable[[list[Change]], object]:
    return lambda changes: Counter(view(*change.cells[path]) for change in changes if path in change.cells)


def _moves_further(surplus: list[Change], missing: list[Change], path: str) -> bool:
    """Return whether the numbers of a column have moved in their usual direction, but further."""
    pairs = [[change.cells.get(path, (0.0, 0.0)) for change in side] for side in (surplus, missing)]
    found, usual = (
        [new - (old or 0) for old, new in side if isinstance(new, float) and not isinstance(old, str)] for side in pairs
    )
    return bool(found and usual) and sum(map(abs, found)) > sum(map(abs, usual)) and sum(found) * sum(usual) >= 0


def _wording(change: Change) -> tuple[str, str, str]:
    """Return the verb for a number of such changes, in the past and in the present tense, and the noun."""
    if change.store in ("call", "mail"):
        return "got", "gets", change.store
    verbs = {"new": ("gained", "gains"), "changed": ("changed in", "changes in"), "gone": ("lost", "loses")}
    return *verbs[change.verb], {"redis": "key", "effect": "ID"}.get(change.store, "row")


def _move_text(step: float, verbs: tuple[str, str]) -> str:
    return f"{verbs[step < 0]} by {abs(step):.12g}"


def _cell_text(change: Change, path: str) -> str:
    if path not in change.cells:
        return "NULL" if change.verb == "new" else "unchanged"
    old, new = change.cells[path]
    if isinstance(old, float) and isinstance(new, float):
        return f"{new - old:+.12g} ({old:.12g} -> {new:.12g})"
    if isinstance(new, str) and DIGEST_MARK in new:
        count = len(WORD.findall(new))
        return f"text {new}" if count == 1 else f"a text of {count} words"
    if isinstance(new, float):
        return f"{new:.12g}"
    return {None: "NULL", TIME: "a time", "true": "true", "false": "false"}.get(new, f'"{new}"')


def _escaped(text: str) -> str:
    return text.replace("{", "{{").replace("}", "}}")

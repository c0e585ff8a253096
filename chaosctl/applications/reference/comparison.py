"""Compares the changes of a trial with those of a reference run, row by row.

Even without a fault, no two requests write the same values. So each path of each table is compared in the first view
on which all reference runs agree. If their numbers of rows differ, the table is *unsteady*, and only that number is checked.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.applications.records.trials import Cell, Change, Store
from chaosctl.applications.reference.projections import PRESENCE, Pair, View, short_step_s, views_for
from chaosctl.applications.reference.rows import ENTRIES

MAX_CACHED_ROWS = 512
"""One verdict looks at each row dozens of times."""

Kind = tuple[Store, str, str]
"""The store, the table and the verb of a change."""

_ReferenceRun = defaultdict[Kind, list[Change]]


class Mismatch(NamedTuple):
    """The changes that only the trial has, and those that only the reference run has."""

    surplus: list[Change]
    missing: list[Change]

    @property
    def changes(self) -> list[Change]:
        return self.surplus + self.missing

    def without(self, changes: Iterable[Change]) -> "Mismatch":
        identities = set(map(id, changes))  # Equal changes are different rows.
        return Mismatch(*([each for each in side if id(each) not in identities] for side in self))


def kind_of(change: Change) -> Kind:
    return change.store, change.table, change.verb


def by_kind(changes: Iterable[Change]) -> _ReferenceRun:
    groups: _ReferenceRun = defaultdict(list)
    for change in changes:
        groups[kind_of(change)].append(change)
    return groups


def cells_at(path: str, changes: Iterable[Change]) -> list[Pair]:
    return [change.cells[path] for change in changes if path in change.cells]


class Comparison:
    """Learns from series of reference runs. Within a series, the same requests were sent in the same order."""

    def __init__(self, series: Sequence[Sequence[Sequence[Change]]]) -> None:
        self._series = [list(map(by_kind, reference_runs)) for reference_runs in series]
        self._stepping = {place for place in self._places() if self._has_fixed_step(*place)}
        self._series = [
            [by_kind(self.without_clock(reference_run)) for reference_run in reference_runs]
            for reference_runs in series
        ]

        kinds = {kind for reference_run in self._reference_runs() for kind in reference_run}
        self.unsteady = {kind: list(map(len, self.rows(kind))) for kind in kinds if not self._agree(kind, len)}
        """With the number of rows in each reference run."""
        self.views = {place: self._best_view(*place) for place in self._places()}
        """By kind and path. None for a path that only some reference runs change."""
        self._cached_view = lru_cache(MAX_CACHED_ROWS)(self._view)

    # Learning.

    def rows(self, kind: Kind) -> list[list[Change]]:
        """Return the changes of one kind in each reference run."""
        return [reference_run.get(kind, []) for reference_run in self._reference_runs()]

    def _reference_runs(self) -> list[_ReferenceRun]:
        return [reference_run for reference_runs in self._series for reference_run in reference_runs]

    def _places(self) -> set[tuple[Kind, str]]:
        changes = (
            change for reference_run in self._reference_runs() for rows in reference_run.values() for change in rows
        )
        return {(kind_of(change), path) for change in changes for path in change.cells}

    def _agree(self, kind: Kind, measure: Callable[[list[Change]], object]) -> bool:
        measured = (
            [measure(reference_run.get(kind, [])) for reference_run in reference_runs]
            for reference_runs in self._series
        )
        return all(each == results[0] for results in measured for each in results)

    def _has_fixed_step(self, kind: Kind, path: str) -> bool:
        has_step = any(short_step_s(*pair) for rows in self.rows(kind) for pair in cells_at(path, rows))
        return has_step and self._agree(kind, _counter(short_step_s, path))

    def _best_view(self, kind: Kind, path: str) -> View | None:
        views = views_for([cells_at(path, rows) for rows in self.rows(kind)])
        if path.endswith(ENTRIES):  # If they vary, other paths have their parts.
            views = (view for view in views if view.is_whole)
        return next((view for view in views if self._agree(kind, _counter(view.see, path))), None)

    # Comparing.

    def without_clock(self, changes: Iterable[Change]) -> list[Change]:
        """Drop the times that only follow the clock, and the rows in which nothing else has changed."""
        kept = []
        for change in changes:
            short = {path for path, pair in change.cells.items() if short_step_s(*pair)}
            dropped = {path for path in short if (kind_of(change), path) not in self._stepping}
            if not dropped:
                kept.append(change)
            elif cells := {path: pair for path, pair in change.cells.items() if path not in dropped}:
                kept.append(replace(change, cells=cells))
        return kept

    def is_whole(self, kind: Kind, path: str) -> bool:
        """Return whether all of a value is compared."""
        return (self.views.get((kind, path)) or PRESENCE).is_whole

    def seen(self, change: Change) -> dict[str, object]:
        """Return the cells of a change as they are compared."""
        return self._cached_view(kind_of(change), tuple(change.cells.items())).copy()

    def _view(self, kind: Kind, pairs: tuple[tuple[str, Pair], ...]) -> dict[str, object]:
        cells = {self._known_path(kind, path): pair for path, pair in pairs}
        views = {path: self.views.get((kind, path), PRESENCE) for path in cells}
        return {path: view.see(*cells[path]) for path, view in views.items() if view}

    def different_paths(self, found: Change, usual: Change) -> list[str]:
        ours, theirs = self.seen(found), self.seen(usual)
        return [path for path in ours | theirs if ours.get(path, ...) != theirs.get(path, ...)]

    def compared(self, changes: Iterable[Change]) -> list[Change]:
        steady = (change for change in self.without_clock(changes) if kind_of(change) not in self.unsteady)
        return [change for change in steady if change.verb != "changed" or self.seen(change)]

    def mismatch(self, found: Sequence[Change], usual: Sequence[Change]) -> Mismatch:
        return Mismatch(self.without(found, usual), self.without(usual, found))

    def without(self, changes: Sequence[Change], others: Sequence[Change]) -> list[Change]:
        """Return the changes that are left if each of the others takes away one that looks the same."""
        unmatched = Counter(map(self.signature, self.without_clock(others)))
        left = []
        for change in self.compared(changes):
            signature = self.signature(change)
            unmatched[signature] -= 1
            if unmatched[signature] < 0:
                left.append(change)
        return left

    def _known_path(self, kind: Kind, path: str) -> str:
        """Return the path of the reference runs for one with a random key that happens to look like the name of a field."""
        if (kind, path) in self.views:
            return path
        names = path.split(".")
        others = (".".join([*names[:position], "*", *names[position + 1 :]]) for position in range(1, len(names)))
        return next((each for each in others if (kind, each) in self.views), path)

    def signature(self, change: Change) -> tuple[Kind, frozenset[tuple[str, object]]]:
        return kind_of(change), frozenset(self.seen(change).items())


def _counter(see: Callable[[Cell, Cell], object], path: str) -> Callable[[list[Change]], object]:
    return lambda changes: Counter(see(*pair) for pair in cells_at(path, changes))

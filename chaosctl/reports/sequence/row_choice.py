"""Chooses the steps that get a row, if a diagram has more steps than rows.

A step gets a row only together with all that caused it. Only an essential step, such as a fault, or a decisive step
of a failure keeps its row if there is no room for its causes.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from itertools import pairwise

from chaosctl.reports.sequence.steps import Arrow, Step, StepRank

CANDIDATES_PER_ROW = 4
"""Bounds how many steps are tried for the available rows."""


class RowChooser:
    """Fills at most `limit` rows. It knows each step, also in `causes`, by its position in `steps`."""

    def __init__(self, steps: Sequence[Step], causes: Mapping[int, set[int]], limit: int) -> None:
        self._steps = steps
        self._causes = causes
        self._limit = limit
        self._kept: set[int] = set()

    def choose(self, decisive: Sequence[int], groups: Sequence[set[int]]) -> set[int]:
        """Return the positions to show, which include `decisive`. A group is shown whole or not at all."""
        keys = remoteness_of(self._steps)
        ranked = sorted(range(len(keys)), key=lambda position: (keys[position], -position))  # Later steps win a tie.
        grouped = set().union(*groups)

        self._kept = set(decisive)
        self._keep_essential_steps(ranked)
        for group in groups:
            self._keep_if_room(self._with_causes(group))
        self._fill_remaining_rows([position for position in ranked if position not in grouped])
        self._close_folds_of_one_arrow()
        return self._kept

    def _keep_essential_steps(self, ranked: list[int]) -> None:
        for position in ranked[: CANDIDATES_PER_ROW * self._limit]:
            if self._steps[position].rank == StepRank.ESSENTIAL:
                self._keep_if_room({position})

    def _fill_remaining_rows(self, ranked: list[int]) -> None:
        candidates = [position for position in ranked if self._steps[position].rank != StepRank.REPEAT]
        # A step that opens a new fold takes two rows. If it does not fit, one of the next few candidates still may.
        for position in candidates[: CANDIDATES_PER_ROW * self._limit]:
            self._keep_if_room(self._with_causes({position}))

    def _close_folds_of_one_arrow(self) -> None:
        """Show an arrow in place of the mark "1 more message", which takes as much room."""
        for position in sorted(self._kept):
            if position + 2 in self._kept and isinstance(self._steps[position + 1], Arrow):
                self._keep_if_room(self._with_causes({position + 1}))

    def _keep_if_room(self, positions: set[int]) -> None:
        if rows_needed(self._steps, self._kept | positions) <= self._limit:
            self._kept |= positions

    def _with_causes(self, positions: set[int]) -> set[int]:
        found = set(positions)
        pending = list(positions)
        while pending:
            for cause in self._causes.get(pending.pop(), ()):
                if cause not in found:
                    found.add(cause)
                    pending.append(cause)
        return found


def remoteness_of(steps: Sequence[Step]) -> list[tuple[StepRank, int]]:
    """Return a sort key for each step. Within a rank, we prefer steps close to a turning point."""
    turning_points = [position for position, step in enumerate(steps) if step.rank.is_turning_point] or [0]
    keys = []
    for position, step in enumerate(steps):
        after = bisect_left(turning_points, position)
        neighbours = turning_points[max(0, after - 1) : after + 1]
        keys.append((step.rank, min(abs(position - point) for point in neighbours)))
    return keys


def rows_needed(steps: Sequence[Step], positions: set[int]) -> int:
    """Count a row for each position, and one for each later fold that hides an arrow.

    Of arrows 1 to 7, keeping 2, 3 and 6 takes five rows: 2, 3, "2 more messages", 6, "1 more message".
    """
    rows = len(positions)
    for above, below in pairwise([*sorted(positions), len(steps)]):
        if any(isinstance(steps[position], Arrow) for position in range(above + 1, below)):
            rows += 1
    return rows

"""Projects a time from short runs to the real length, or finds that the runs do not allow it.

Each gap of a cell (long_times.py) enters a harm a whole number of times. That *multiple* is mostly 0, if the harm ends
by itself, or 1, if it lasts as long as the gap does:

    the fault lasts    2 s          4 s          8 s          multiple    4 h
    downtime           0.6-1.4 s    0.6-1.4 s    0.6-1.4 s    0           0.6-1.4 s
    downtime           1.9-2.4 s    3.9-4.3 s    7.9-8.5 s    1           4 h

We never fit a line, because hours would magnify its noise. The only tolerance is the bounds that each run has measured.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from typing import NamedTuple

from chaosctl.search.review.long_times import Gaps

CLOCK_TICK_S = 1e-9
"""The resolution of the simulated clock. It absorbs the rounding errors of sums of exact times."""

MAX_MULTIPLE = 4
"""It bounds only the search. A harm that grows faster is unknown."""


class ValueRange(NamedTuple):
    """The least and the most that a value may be. `high` is infinite for a lower bound."""

    low: float
    high: float

    def moved(self, by: float) -> "ValueRange":
        return ValueRange(self.low + by, self.high + by)

    def widened(self, by: float) -> "ValueRange":
        return ValueRange(max(0.0, self.low - by), self.high + by)

    def overlaps(self, other: "ValueRange") -> bool:
        return self.low <= other.high + CLOCK_TICK_S and other.low <= self.high + CLOCK_TICK_S

    def without_upper_bound(self) -> "ValueRange":
        return ValueRange(self.low, math.inf)


class ProjectedTime(NamedTuple):
    """A time at the real length."""

    seconds: ValueRange
    grows: bool


def gaps_to_simulate(real: Gaps, length_s: float, *, has_long_options: bool) -> list[Gaps]:
    """Return the gaps of the runs that `project` needs. The first are the shortest, and the last the longest.

    After the shortest run, one gap at a time is doubled, which shows its multiple. A run with all gaps four times as
    long must confirm the multiples. If that run has the real length, it is the only one.
    """
    short, doubled, long = (tuple(min(gap_s, factor * length_s) for gap_s in real) for factor in (1, 2, 4))
    if long == real:
        return [real]
    runs = [short]
    for index in range(len(real)):
        runs.append((*short[:index], doubled[index], *short[index + 1 :]))
    if has_long_options:
        # A harm of three timeouts lasts until the repair in all of these runs, and so seems to grow with the fault.
        # It ends by itself only if the longest gap stands out, as it does in reality.
        index = real.index(max(real))
        runs.append((*short[:index], long[index], *short[index + 1 :]))
    return list(dict.fromkeys([*runs, long]))


def project(measured: Mapping[Gaps, ValueRange], real: Gaps) -> ProjectedTime | None:
    """Return a time for the `real` gaps, or None unless exactly one choice of multiples agrees with all runs.

    `measured` has the runs of `gaps_to_simulate`, in that order. The result covers what each of them predicts.
    """
    if real in measured:
        return ProjectedTime(measured[real], grows=False)
    if any(math.isinf(each.high) for each in measured.values()):
        return ProjectedTime(ValueRange(max(each.low for each in measured.values()), math.inf), grows=False)

    agreeing = []
    for multiples in product(*_possible_multiples(measured)):
        first, *others = (each.moved(_growth_s(multiples, gaps, real)) for gaps, each in measured.items())
        if all(map(first.overlaps, others)):
            agreeing.append(ProjectedTime(covering([first, *others]), grows=any(multiples)))
    return agreeing[0] if len(agreeing) == 1 else None


def covering(ranges: Sequence[ValueRange]) -> ValueRange:
    return ValueRange(min(each.low for each in ranges), max(each.high for each in ranges))


def _possible_multiples(measured: Mapping[Gaps, ValueRange]) -> Iterator[range]:
    """Yield for each gap the multiples that are small enough for the longest run."""
    short, *_, long = measured
    most_growth_s = measured[long].high - measured[short].low + CLOCK_TICK_S
    for short_s, long_s in zip(short, long, strict=True):
        if short_s == long_s:  # This gap has its real length in every run.
            yield range(1)
        else:
            yield range(min(math.floor(most_growth_s / (long_s - short_s)), MAX_MULTIPLE) + 1)


def _growth_s(multiples: Sequence[int], gaps: Gaps, real: Gaps) -> float:
    return sum(multiple * (real_s - gap_s) for multiple, gap_s, real_s in zip(multiples, gaps, real, strict=True))

"""The sentences that answer `compare --vary KEY=LOW..HIGH`: which values hold, what fails elsewhere, and how surely.

    All thresholds and checks pass for election_timeout_min from 180 ms to 900 ms.
    leader-changes fails its threshold of at most 2 in some seeds from 50 ms to 170 ms, and in most from 50 ms
    to 120 ms.
    failover-time fails its threshold of at most 1 s from 940 ms to 2 s, in most seeds.

`document["range"]["values"]` has the values that were tried, the lowest first. A value that ran points to its *column*
in `document["columns"]`, which has the results of its seeds:

    text      outcome       column
    "0ms"     "rejected"    None      the experiment is not valid with this value, so nothing ran
    "50ms"    "fail"        0
    "180ms"   "pass"        1         all seeds pass: the value *holds*
    "900ms"   "pass"        2
    "2s"      "unknown"     3         no verdict, as with the outcome "error"

A *stretch* is a list of neighbours in this table. "From 180 ms to 900 ms" names a stretch, and so says nothing about
values that were not tried.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby, pairwise
from typing import NamedTuple

from chaosctl.experiment.suggestions import join_names
from chaosctl.recording.files.search_documents import (
    CompareDocument,
    ComparedThreshold,
    TriedValue,
)
from chaosctl.reports.wording.formatting import (
    PHASE_LABELS,
    format_limits,
    join_nonempty,
    slice_label,
    span_text,
)
from chaosctl.search.seed_job import RUN_ERROR_VERDICT
from chaosctl.search.statistics import failure_rate_bound
from chaosctl.support.text import printable, space_units


def sentences(document: CompareDocument) -> list[str]:
    """Return the answer, and then what qualifies it."""
    if document["is_interrupted"]:
        return ["The search was interrupted, so it names no range, and shows only the runs that had finished."]
    answer = _RangeWording(document)
    lines = [answer.range(), *answer.failures(), *answer.undecided(), *answer.certainty(), *answer.timers()]
    return [printable(line, limit=1000) for line in lines]


def value_text(value: TriedValue) -> str:
    return space_units(value["text"]).replace("%", " %")


def threshold_name(threshold: ComparedThreshold) -> str:
    """Return "latency-p95", or "availability (during faults, majority side)"."""
    phase = "" if threshold["phase"] == "all" else PHASE_LABELS[threshold["phase"]]
    scope = join_nonempty(", ", phase, *(slice_label(part) for part in threshold["slice"]))
    return printable(f"{threshold['metric']} ({scope})" if scope else threshold["metric"])


class _MissedGoal(NamedTuple):
    """A threshold or a check, and in how many seeds of each column it has failed."""

    words: str
    """The start of its sentence, such as "The check linearizable fails"."""
    counts: Sequence[int]


class _RangeWording:
    """Words the result of a range search. Each public method gives one part of the answer."""

    def __init__(self, document: CompareDocument) -> None:
        self._columns, self._seeds = document["columns"], document["seeds"]
        self._values = document["range"]["values"]
        self._thresholds = document["range"]["thresholds"]
        self._name = self._columns[0]["label"][0]["key"]  # The KEY that is varied.
        self._holding_stretches = _stretches(self._values, _holds)

    def range(self) -> str:
        goals = "thresholds and checks" if self._thresholds else "checks"
        whole = _stretch_text(self._values)
        if self._holding_stretches == [self._values]:
            return f"All {goals} pass for {self._name} {whole}, which is the whole range that was tried."
        if self._holding_stretches:
            # If the lowest or the highest value holds, the true range may reach further, so we say that. An end at 0
            # is taken for the natural limit of the setting.
            ends = (("below", self._values[0]), ("above", self._values[-1]))
            open_ends = [(side, end) for side, end in ends if _holds(end) and end["number"] != 0]
            beyond = " or ".join(f"{side} {value_text(end)}" for side, end in open_ends)
            untried = f" (nothing {beyond} was tried)" if beyond else ""
            return f"All {goals} pass for {self._name} {self._where(_holds)}{untried}."
        if any(value["outcome"] in ("unknown", "error") for value in self._values):
            return f"No value of {self._name} {whole} is proven to meet all {goals}."
        return f"No value of {self._name} that was tried {whole} meets all {goals}."

    def failures(self) -> list[str]:
        """Return a sentence for each threshold and check that fails anywhere, beginning at the low end."""
        failures = []
        for threshold in self._thresholds:
            bounds = format_limits(threshold["min"], threshold["max"], threshold["unit"], strict=threshold["strict"])
            missed = join_nonempty(" of ", f"{threshold_name(threshold)} fails its threshold", bounds)
            failures.append(_MissedGoal(missed, threshold["missed"]))
        for check, counts in self._failed_checks().items():
            failures.append(_MissedGoal(f"The check {check} fails", counts))
        failures = [failure for failure in failures if any(failure.counts)]
        failures.sort(key=_lowest_failure_first)
        return [f"{failure.words} {self._where_and_how_often(failure.counts)}." for failure in failures]

    def undecided(self) -> Iterator[str]:
        """Yield a sentence for each reason why values have no verdict, with the first of them as an example."""
        for outcome, opening in (
            ("unknown", "No seed fails, but some are inconclusive,"),
            ("error", "Some runs ended with an error"),
            ("rejected", "The experiment is not valid"),
        ):
            if values := [value for value in self._values if value["outcome"] == outcome]:
                # The reason of a run is only an example, so we say at which value it ran. A rejected value had no run:
                # its reason is the rule of the file that it breaks.
                place = f"At {value_text(values[0])}: " if len(values) > 1 and outcome != "rejected" else ""
                yield f"{opening} {self._where_are(values)}. {place}{self._why(values[0])}"

    def certainty(self) -> Iterator[str]:
        """Yield sentences on how far the reader can trust the range, given the seeds and the values that were tried."""
        if not self._thresholds:
            yield "The file has no thresholds, so a value may pass and still be slow. Add yours to expect.thresholds."
        if not self._holding_stretches:
            yield "The values between those that were tried are untested."
            return
        if chance_holes := self._chance_holes():
            where = self._where_are(chance_holes)
            yield f"The seeds disagree {where}, so the values on both sides may have passed only by chance."
        if self._seeds == 1:
            yield "One seed says little about the next run. Use --seeds 20 or more."
            return
        percent = math.ceil(100 * failure_rate_bound(self._seeds))
        yield (
            f"A value passes if all {self._seeds} seeds pass, so up to {percent} % of its runs could still fail (95 % "
            "confidence), and more seeds may narrow the range. Values between those that were tried are untested."
        )

    def timers(self) -> Iterator[str]:
        """Yield a sentence if the values were run with different default timers.

        If the timers change between a value that holds and a neighbour that does not, the timers may be the real cause
        of that border. A second sentence then says how to keep them equal.
        """
        changes = []
        for name in self._columns[0]["default_timers"]:
            lengths_s = [each["default_timers"][name] for each in self._columns if name in each["default_timers"]]
            if min(lengths_s) < max(lengths_s):
                changes.append(f"{name} from {_length(min(lengths_s))} to {_length(max(lengths_s))}")
        if not changes:
            return
        yield f"Each value has the default timers that `run` gives it, and these differ: {join_names(changes)}."

        for lower, higher in pairwise(self._values):
            if lower["column"] is None or higher["column"] is None or _holds(lower) == _holds(higher):
                continue
            if self._columns[lower["column"]]["timeout_factor"] != self._columns[higher["column"]]["timeout_factor"]:
                factor = max(column["timeout_factor"] for column in self._columns)
                yield (
                    f"They change between {value_text(lower)} and {value_text(higher)}, so they may be the cause of "
                    f"that boundary. To keep them equal, add --set network.timeout_factor={factor}."
                )
                return

    def _failed_checks(self) -> dict[str, list[int]]:
        """Return for each check in how many seeds of each column it has failed."""
        metrics = {threshold["metric"] for threshold in self._thresholds}
        violated = [name for column in self._columns for name in column["violated"]]
        checks = [name for name in violated if name not in metrics]  # "violated" names missed thresholds too.
        return {check: [column["violated"].get(check, 0) for column in self._columns] for check in checks}

    def _where_and_how_often(self, counts: Sequence[int]) -> str:
        """Return at which values something fails. `counts` has the number of such seeds for each column."""

        def count_at(value: TriedValue) -> int:
            return 0 if value["column"] is None else counts[value["column"]]

        def is_in_most(value: TriedValue) -> bool:
            return 2 * count_at(value) > self._seeds

        anywhere = self._where(lambda value: count_at(value) > 0)
        fewest = min(filter(None, counts))
        if fewest == self._seeds:
            return f"{anywhere}, in every seed"
        if 2 * fewest > self._seeds:
            return f"{anywhere}, in most seeds"
        if any(map(is_in_most, self._values)):
            return f"in some seeds {anywhere}, and in most {self._where(is_in_most)}"
        up_to = "up to " if fewest < max(counts) else ""
        return f"{anywhere}, in {up_to}{max(counts)} of {self._seeds} seeds"

    def _chance_holes(self) -> list[TriedValue]:
        """Return the values in the holes between ranges that hold, for the holes that chance may explain.

        Chance may explain a hole if at least one seed passes at each of its values.
        """
        holes = []
        for lower, higher in pairwise(self._holding_stretches):
            hole = self._values[self._values.index(lower[-1]) + 1 : self._values.index(higher[0])]
            if all(self._pass_count(value) > 0 for value in hole):
                holes += hole
        return holes

    def _pass_count(self, value: TriedValue) -> int:
        return 0 if value["column"] is None else self._columns[value["column"]]["verdicts"].get("pass", 0)

    def _why(self, value: TriedValue) -> str:
        """Return why a value has no verdict: its rejection, the reason of one seed, or else how a worker died."""
        if value["column"] is None:
            return value["rejection"][:1].upper() + value["rejection"][1:]
        column = self._columns[value["column"]]
        example = column["why"].get("unknown" if value["outcome"] == "unknown" else RUN_ERROR_VERDICT)
        return example["why"] if example else next(iter(column["died"].values()), "")

    def _where(self, is_meant: Callable[[TriedValue], bool]) -> str:
        """Return the stretches in which `is_meant` is true, such as "from 10 to 30 and at 50"."""
        return join_names([_stretch_text(stretch) for stretch in _stretches(self._values, is_meant)])

    def _where_are(self, values: Sequence[TriedValue]) -> str:
        return self._where(lambda value: value in values)


def _lowest_failure_first(failure: _MissedGoal) -> list[bool]:
    """Return a sort key that puts a failure first if it occurs at a lower value of the setting.

    The key has False for each column in which the failure occurs, and False sorts before True.
    """
    return [count == 0 for count in failure.counts]


def _holds(value: TriedValue) -> bool:
    return value["outcome"] == "pass"


def _stretches(values: Sequence[TriedValue], is_meant: Callable[[TriedValue], bool]) -> list[list[TriedValue]]:
    """Return each longest stretch of values for which `is_meant` is true."""
    return [list(stretch) for matches, stretch in groupby(values, is_meant) if matches]


def _stretch_text(values: Sequence[TriedValue]) -> str:
    first, last = value_text(values[0]), value_text(values[-1])
    return f"at {first}" if len(values) == 1 else f"from {first} to {last}"


def _length(seconds: float) -> str:
    return span_text(round(seconds, 9))  # Whole nanoseconds, without the noise of floats.

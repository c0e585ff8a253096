"""The lists of a run's page that name each lost write and each stale read.

They come from the functions that the metrics `lost-writes` and `stale-reads` count with, so a list is as long as its
figure. A figure and a mark in the plot link to the `id` of a list or of an entry.

Not every request has its messages in the page. `Figure.drawable` (sequence.py) tells which have, and templates get it
as `drawable`.
"""

from collections.abc import Iterable, Iterator
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.metrics.consistency import checked_reads, lost_writes
from chaosctl.recording.calls import Call
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.sequence.excerpt.scope import calls_by_row


class Harm(NamedTuple):
    """A lost write at the time of its acknowledgement, or a stale read at the time of its response."""

    id: str
    """The ID of its entry in the page, such as "lost-writes-7"."""
    time_ns: int
    call: Call | None
    """None for a message that a broker has lost."""


class HarmList(NamedTuple):
    """All that one metric counts, in order of time."""

    id: str
    """The name of the metric, which is also the ID of the list in the page."""
    entries: list[Harm]
    unidentified: int = 0
    """How many more the metric counts. A counter shows how many writes it lacks, but not which."""


def harms_of(run: StoredRun) -> list[HarmList]:
    """Return a list for each of the two metrics that is above 0."""
    lists = []
    if _is_above_zero(run, "lost-writes"):
        unidentified = lost_writes(run.recording).unidentified
        lists.append(_numbered("lost-writes", _lost_writes(run.recording), unidentified))
    if _is_above_zero(run, "stale-reads"):
        lists.append(_numbered("stale-reads", _stale_reads(run.recording)))
    return lists


class _Case(NamedTuple):
    time_ns: int
    call: Call | None


def _is_above_zero(run: StoredRun, metric: str) -> bool:
    measured = overall_value(run, metric)
    return bool(measured and measured.value)


def _lost_writes(recording: Recording) -> Iterator[_Case]:
    calls = calls_by_row(recording)
    for write in lost_writes(recording).writes:
        yield _Case(write.time_ns, None if write.row_index is None else calls[write.row_index])


def _stale_reads(recording: Recording) -> Iterator[_Case]:
    return (_Case(read.call.ended_ns, read.call) for read in checked_reads(recording) if read.is_stale)


def _numbered(metric: str, cases: Iterable[_Case], unidentified: int = 0) -> HarmList:
    in_order = sorted(cases, key=attrgetter("time_ns"))
    entries = [Harm(f"{metric}-{number}", case.time_ns, case.call) for number, case in enumerate(in_order, 1)]
    return HarmList(metric, entries, unidentified)

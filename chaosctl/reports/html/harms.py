"""The lists of a run's page that name each lost write and each stale read.

They come from the functions that the metrics `lost-writes` and `stale-reads` count with, so a list is as long as its
figure. A figure and a mark in the plot link to the `id` of a list or of an entry.

Not every request has its messages in the page. `Figure.drawable` (sequence.py) tells which have, and templates get it
as `drawable`. The first entries of each list have, and the others name the command that prints their messages.
"""

from collections.abc import Iterable
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.metrics.consistency import checked_reads, lost_writes
from chaosctl.recording.calls import Call
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import Span
from chaosctl.reports.details.anomalies import found_anomalies
from chaosctl.reports.details.tables import overall_value, unit_of
from chaosctl.reports.html.log import span_of
from chaosctl.reports.sequence.excerpt.scope import calls_by_row
from chaosctl.reports.sequence.words import answer_words, request_words
from chaosctl.reports.wording.record_ids import call_with_id
from chaosctl.reports.wording.threshold_text import threshold_text
from chaosctl.support.text import printable

MAX_DRAWN = 100
"""How many entries of each list the page can draw."""


class HarmEntry(NamedTuple):
    """A lost write at the time of its acknowledgement, or a stale read at the time of its response."""

    id: str
    """The ID of its entry in the page, such as "lost-writes-7"."""
    time_ns: int
    call: Call | None
    """None for a message that a broker has lost."""
    text: str

    @property
    def span_ns(self) -> Span:
        """When its messages were sent."""
        return span_of(self.call) if self.call else (self.time_ns, self.time_ns)


class HarmList(NamedTuple):
    """All that one metric counts, in order of time."""

    id: str
    """The name of the metric, which is also the ID of the list in the page."""
    entries: list[HarmEntry]
    unidentified: int = 0
    """How many more the metric counts. A counter shows how many writes it lacks, but not which."""
    is_lower_bound: bool = False

    @property
    def total(self) -> int:
        return len(self.entries) + self.unidentified

    @property
    def drawn(self) -> list[HarmEntry]:
        """The entries whose messages the page should have."""
        return self.entries[:MAX_DRAWN]


def harms_of(run: StoredRun) -> list[HarmList]:
    """Return a list for each of the two metrics that is above 0."""
    lists = []
    lost, stale = overall_value(run, "lost-writes"), overall_value(run, "stale-reads")
    if lost and lost.value:
        unidentified = lost_writes(run.recording).unidentified
        lists.append(HarmList("lost-writes", _lost_writes(run.recording), unidentified, lost.is_lower_bound))
    if stale and stale.value:
        lists.append(HarmList("stale-reads", _stale_reads(run.recording)))
    return lists


def links_to(lists: Iterable[HarmList], run: StoredRun) -> dict[str, str]:
    """Return the ID of a list by each text that stands for its figure in a table: a metric, damage or a threshold."""
    links = {each.id: each.id for each in lists}
    metrics = set(links)
    for anomaly in found_anomalies(run):
        if anomaly.counted_as in metrics:
            links[printable(anomaly.text)] = anomaly.counted_as
    for threshold in run.verdict.thresholds if run.verdict else ():
        if threshold.metric in metrics:
            links[printable(threshold_text(threshold, unit_of(run, threshold.metric)))] = threshold.metric
    return links


class _Case(NamedTuple):
    time_ns: int
    call: Call | None
    text: str


@cached_per_recording
def _lost_writes(recording: Recording) -> list[HarmEntry]:
    calls = calls_by_row(recording)
    cases = []
    for write in lost_writes(recording).writes:
        if write.row_index is None:
            cases.append(_Case(write.time_ns, None, printable(f"the broker acknowledged message {write.message}")))
        else:
            call = calls[write.row_index]
            cases.append(_Case(write.time_ns, call, _call_text(recording, call)))
    return _numbered("lost-writes", cases)


@cached_per_recording
def _stale_reads(recording: Recording) -> list[HarmEntry]:
    stale = [read.call for read in checked_reads(recording) if read.is_stale]
    return _numbered("stale-reads", [_Case(call.ended_ns, call, _call_text(recording, call)) for call in stale])


def _call_text(recording: Recording, call: Call) -> str:
    shown = call_with_id(recording, call)
    return f"{printable(call.invoked.client)} to {printable(call.node)}: {request_words(shown)} → {answer_words(shown)}"


def _numbered(metric: str, cases: Iterable[_Case]) -> list[HarmEntry]:
    in_order = sorted(cases, key=attrgetter("time_ns"))
    return [HarmEntry(f"{metric}-{number}", *case) for number, case in enumerate(in_order, 1)]

"""The *tracks* of a run's time plot: thin rows that tell what happened above the latencies of plots.py.

      partition         ███ a partition isolates n5 ███
         leader    ▒ n5 ▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒
    also leader             ▒ n4 ▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒
    6 writes lost          |  | |     |       |   |
       downtime         ███ 0.18 s

An x is a percentage of the run, as in plots.py. templates/plots.html.j2 draws the tracks. Which label of a bar has room
depends on the reader's screen and zoom, so templates/plots.js chooses it.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby, pairwise
from typing import Literal, NamedTuple

from chaosctl.analysis.facts.consensus.leadership import known_until_ns, terms_of
from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.analysis.findings.blame import blame_of, damage_seen_ns
from chaosctl.analysis.findings.shown_outages import counted_outages, listed_outages
from chaosctl.faults.wording import NO_ROLES
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Damage
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.anomalies import failed_checks, found_anomalies
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.html.plots import Scale
from chaosctl.reports.timeline.by_fault import FaultTimeline
from chaosctl.reports.timeline.facts import roles_at
from chaosctl.reports.timeline.outage_words import clients_text, outage_text
from chaosctl.reports.wording.fault_text import affected_nodes, fault_clause
from chaosctl.reports.wording.formatting import time_text
from chaosctl.support.text import printable

# With more tracks than these, the plot would not fit the first screen.
MAX_LEADER_TRACKS = 3
MAX_DAMAGE_TRACKS = 3

MAX_FAULTS = 1000
"""Bounds the size of a page. Blamed faults are drawn beyond this limit."""

MAX_DAMAGE_BARS = 500
"""Bounds the size of a track. Beyond this, close cases share a bar."""


class TrackBar(NamedTuple):
    """A span of time, or an instant. It shows the first of its `labels` that has room."""

    left: float
    right: float
    tooltip: str
    labels: Sequence[str]
    is_blamed: bool


class Track(NamedTuple):
    """A row of the plot. A track of "steps" has too many bars to label them in place, so its labels slant above it."""

    kind: Literal["fault", "steps", "leader", "damage", "outage", "partial-outage"]
    name: str
    bars: list[TrackBar]
    is_of_lost_writes: bool = False
    """Such ticks may come before the fault that lost the writes, so the legend explains them."""
    is_incomplete: bool = False
    """Whether some cases have no tick, because a check keeps only a sample of many times."""


class _Episode(NamedTuple):
    """What a bar shows. The first of its `labels` also goes into the tooltip."""

    start_ns: int
    end_ns: int
    labels: Sequence[str] = ()
    is_blamed: bool = False
    is_end_known: bool = True


def tracks_of(run: StoredRun, fault_timeline: FaultTimeline | None, scale: Scale) -> list[Track]:
    """Return the tracks for faults, leaders, anomalies and outages, without those that would be empty."""
    tracks = [
        *_fault_tracks(run, fault_timeline, scale),
        *_leader_tracks(run.recording, scale),
        *_damage_tracks(run, scale),
    ]
    if overall_value(run, "downtime"):
        tracks += _outage_tracks(run, scale)
    return [track for track in tracks if track.bars]


def _fault_tracks(run: StoredRun, fault_timeline: FaultTimeline | None, scale: Scale) -> Iterator[Track]:
    """Yield a track for each kind of fault, or a single one for the steps of a plan."""
    recording = run.recording
    faults = [fault for fault in Phases.of(recording).faults if not fault.commands.has_only_failed_starts]
    # A mark would say nothing if there is no other fault to tell it from.
    blamed = blame_of(run).causes if len(faults) > 1 else ()
    drawn = [fault for number, fault in enumerate(faults) if number < MAX_FAULTS or fault in blamed]
    by_kind: defaultdict[str, list[_Episode]] = defaultdict(list)
    for fault in drawn:
        by_kind[fault.row.kind].append(_fault_episode(recording, fault, is_blamed=fault in blamed))

    if fault_timeline and recording.info.setup.waits_for_recovery and len(fault_timeline.shown) > 2:
        bars = []
        for step in fault_timeline.shown:
            end_ns = max(fault.end_ns for fault in step.faults)
            episode = _Episode(step.start_ns, end_ns, [step.action], step.is_blamed)
            bars.append(_bar(episode, scale)._replace(labels=[step.cells.fault]))
        yield Track("steps", "faults", bars)
    else:
        for kind, episodes in by_kind.items():
            yield Track("fault", printable(kind), _bars(episodes, scale))


def _fault_episode(recording: Recording, fault: FaultPeriod, *, is_blamed: bool) -> _Episode:
    clause = fault_clause(fault.row, recording.info.nodes, roles_at(recording, fault.row, fault.start_ns))
    labels = [clause, fault_clause(fault.row, recording.info.nodes, NO_ROLES), affected_nodes(fault.row)]
    if is_blamed:
        labels = [*(f"blamed: {label}" for label in labels if label), "blamed"]
    return _Episode(fault.start_ns, fault.end_ns, labels, is_blamed)


def _leader_tracks(recording: Recording, scale: Scale) -> Iterator[Track]:
    """Yield a track for the oldest leader at each time. The tracks below it have bars only while several nodes lead."""
    starting: defaultdict[int, list[str]] = defaultdict(list)
    ending: defaultdict[int, list[str]] = defaultdict(list)
    for term in terms_of(recording):
        end_ns = min(scale.end_ns, known_until_ns(recording, term))
        if end_ns > max(0, term.start_ns):
            starting[term.start_ns].append(term.node)
            ending[end_ns].append(term.node)

    rows: list[list[_Episode]] = [[] for _ in range(MAX_LEADER_TRACKS)]
    leaders: list[str] = []
    for start_ns, end_ns in pairwise(sorted({*starting, *ending})):
        leaders = [node for node in leaders if node not in ending[start_ns]] + starting[start_ns]
        labels = leaders[: MAX_LEADER_TRACKS - 1]
        if rest := leaders[MAX_LEADER_TRACKS - 1 :]:
            labels.append(", ".join(rest))
        for row, label in zip(rows, labels, strict=False):
            if row and row[-1].end_ns == start_ns and row[-1].labels == [label]:
                row[-1] = row[-1]._replace(end_ns=end_ns)
            else:
                row.append(_Episode(start_ns, end_ns, [label]))
    for number, row in enumerate(rows):
        yield Track("leader", "also leader" if number else "leader", _bars(row, scale))


def _damage_tracks(run: StoredRun, scale: Scale) -> Iterator[Track]:
    """Yield a tick for each case of damage. If their times are unknown, mark when the check saw the damage."""
    for anomaly in found_anomalies(run)[:MAX_DAMAGE_TRACKS]:
        episodes = []
        if anomaly.damage and anomaly.damage.times_ns:
            episodes = _damage_episodes(anomaly.damage, scale)
        elif (
            anomaly.check and (seen_ns := damage_seen_ns(failed_checks(run)[anomaly.check], run.recording)) is not None
        ):
            episodes = [_Episode(seen_ns, seen_ns, [f"detected at {time_text(seen_ns)}"])]
        yield Track(
            "damage",
            printable(anomaly.text),
            _bars(episodes, scale),
            is_of_lost_writes=anomaly.counted_as == "lost-writes",
            is_incomplete=anomaly.damage is not None and 1 < len(anomaly.damage.times_ns) < anomaly.damage.amount,
        )


def _damage_episodes(damage: Damage, scale: Scale) -> list[_Episode]:
    """Return an instant for each case. If there are too many, return a span for those that lie close together."""
    times_ns = sorted(damage.times_ns)
    if len(times_ns) <= MAX_DAMAGE_BARS:
        return [_Episode(time_ns, time_ns) for time_ns in times_ns]
    episodes = []
    for _, group in groupby(times_ns, key=lambda time_ns: time_ns * MAX_DAMAGE_BARS // scale.end_ns):
        close_ns = list(group)
        labels = ["several"] if len(close_ns) > 1 else []
        episodes.append(_Episode(close_ns[0], close_ns[-1], labels))
    return episodes


def _outage_tracks(run: StoredRun, scale: Scale) -> Iterator[Track]:
    """Yield the outages. Availability does not show one that ends before the clients time out."""
    of_system, of_some = [], []
    for listed in listed_outages(run.recording):
        outage, length = listed.outage, outage_text(run, listed.outage)
        episode = _Episode(
            outage.start_ns, listed.recovered_ns or outage.end_ns, [length], is_end_known=not outage.is_open
        )
        if outage in counted_outages(run.recording):
            of_system.append(episode)
        else:
            of_some.append(episode._replace(labels=[f"{length} for the {clients_text(run.recording, listed)}", length]))
    yield Track("outage", "downtime", _bars(of_system, scale))
    yield Track("partial-outage", "down for some clients", _bars(of_some, scale))


# The bars.


def _bar(episode: _Episode, scale: Scale) -> TrackBar:
    when = f"at {time_text(episode.start_ns)}"
    if not episode.is_end_known:
        when = f"from {time_text(episode.start_ns)} until the load ended"
    elif episode.end_ns > episode.start_ns:
        when = f"from {time_text(episode.start_ns)} to {time_text(episode.end_ns)}"
    tooltip = printable(", ".join([*episode.labels[:1], when]))
    labels = [printable(label) for label in episode.labels if label]
    return TrackBar(scale.x(episode.start_ns), scale.x(episode.end_ns), tooltip, labels, episode.is_blamed)


def _bars(episodes: Iterable[_Episode], scale: Scale) -> list[TrackBar]:
    """Return the bars from left to right. Episodes with the same times, such as two nodes' crashes, share a bar."""
    by_span: dict[tuple[int, int], _Episode] = {}
    for episode in sorted(episodes, key=lambda each: (each.start_ns, -each.end_ns)):
        span = episode.start_ns, episode.end_ns
        by_span[span] = _joined(by_span[span], episode) if span in by_span else episode
    return [_bar(episode, scale) for episode in by_span.values()]


def _joined(one: _Episode, other: _Episode) -> _Episode:
    labels = ["; ".join(dict.fromkeys(pair)) for pair in zip(one.labels, other.labels, strict=False)]
    return one._replace(labels=labels, is_blamed=one.is_blamed or other.is_blamed)

"""Finds the faults that have tested nothing, because they never started or had no effect, and says what to change.

For example:

    Fault "loss" had no effect: it affected no node and no message. Raise its probability.
"""

from collections.abc import Container, Iterator
from operator import attrgetter

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.facts.consensus.chosen_values import (
    advice_for_open_decision,
    lacks_ballot_after_disk_loss,
    settings_for_open_decision,
    was_chosen_before,
)
from chaosctl.analysis.facts.run.fault_commands import commands_by_occurrence
from chaosctl.analysis.facts.run.fault_impact import effective_occurrences
from chaosctl.analysis.facts.run.node_lifetimes import nodes_down_at
from chaosctl.analysis.facts.run.phases import Phases, fault_periods
from chaosctl.analysis.findings.advice import setting_for_length, setting_for_start
from chaosctl.analysis.findings.inconclusive_reason import CoverageGap
from chaosctl.analysis.findings.result import Advice
from chaosctl.analysis.findings.unseen_faults import is_aimed_at_leader, unseen_faults
from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.faults.fault import Fault
from chaosctl.faults.link_faults import LinkFault
from chaosctl.faults.node_faults import Crash, Disk
from chaosctl.faults.row import FaultRow, MissedStart
from chaosctl.recording.calls import calls_of
from chaosctl.recording.event_types.runner import FileDamaged, NoFileDamaged, NotTried
from chaosctl.recording.events import events_of, was_emitted
from chaosctl.recording.recording import Recording, traffic_of
from chaosctl.support.grouping import grouped

UNSEEN = "unseen"
"""Begins the cause of the gap of a command that has changed nothing."""

NOT_STARTED = "not-started"
"""Begins the cause of the gap of a fault that never started."""

MISSED_CALLS = {
    "slow": (
        "chaosctl saw no fsync by its target meanwhile, and cannot see those through io_submit or io_uring",
        "If it uses neither, let the fault last longer, send writes, or check that the program fsyncs its data",
    ),
    "fsync-error": (
        "chaosctl saw no fsync in {data} meanwhile, and cannot see those through io_submit or io_uring",
        "If its target uses neither, let the fault last longer, send writes, or check that it fsyncs its data there",
    ),
    "full": (
        "chaosctl saw no write in {data} meanwhile, and cannot see those through mmap, io_submit or io_uring",
        "If its target uses none of these, let the fault last longer, send writes, or check that it keeps its data "
        "there",
    ),
}
"""Why a disk fault had no effect, and what to do, by its mode."""


class _FaultHistory:
    """The recorded rows of one fault, over all its occurrences.

    Each occurrence has a row for when it was "applied" and one for when it was "healed". The second says how many nodes
    or messages it `touched`. A fault that could not start has a row "never" instead.
    """

    def __init__(self, rows: list[FaultRow]) -> None:
        self.first_row, self.last_row = rows[0], rows[-1]
        self.name = self.first_row.name
        self.fault = self.first_row.fault
        self.occurrences = {row.occurrence for row in rows}
        self.starts = [row for row in rows if row.phase == "applied"]
        self.missed_starts = [MissedStart(row.why, row.advice) for row in rows if row.phase == "never" and row.why]

    def gap(self, why: str, advice: str = "", settings: tuple[str, ...] = ()) -> CoverageGap:
        """Return that the fault had no effect. `why` continues its name, and neither text has a full stop."""
        remedy = Advice(f"{advice}.", settings) if advice else None
        return CoverageGap(f"no-effect/{self.name}", f'Fault "{self.name}" {why}.', remedy)


def gaps_of_ineffective_faults(recording: Recording) -> Iterator[CoverageGap]:
    """Yield a reason for each fault that never started, or had no effect in any of its occurrences."""
    applied = [row for row in recording.faults if row.phase == "applied"]
    disk_faults = {row.name for row in applied if _needs_disk_calls(recording, row.fault)}
    any_effect = bool(effective_occurrences(recording))
    has_exact_advice = disk_faults or any(row.fault.selected_port() for row in applied)
    if not recording.info.sees_messages and applied and not any_effect and not has_exact_advice:
        # The nodes may share their state in a way that no partition cuts, so we advise a crash instead. A disk fault
        # has more exact advice, in MISSED_CALLS, and so has a fault on one port.
        why = "The faults had no effect: they affected no node and no connection."
        yield CoverageGap("no-effect", why, Advice('Add a fault with kind = "crash".'))
        return

    for name, history in _tried_faults(recording).items():
        if not history.starts:
            yield _missed_start(recording, history)
        elif gap := _missed_effect(recording, history, needs_disk_calls=name in disk_faults):
            yield gap
    yield from gaps_of_unseen_faults(recording)
    yield from _missing_ballot(recording)


def unreported_missed_starts(recording: Recording, reasons: Container[str]) -> list[FaultRow]:
    """Return the rows that say why a fault did not start, unless its gap is among these reasons of the verdict."""
    rows = [row for row in recording.faults if row.phase == "never" and row.why]
    if not rows:
        return []
    reported = {gap.cause for gap in gaps_of_ineffective_faults(recording) if gap.text in reasons}
    return [row for row in rows if f"{NOT_STARTED}/{row.name}" not in reported]


def gaps_of_unseen_faults(recording: Recording) -> Iterator[CoverageGap]:
    """Yield a reason for each command that was aimed at the leader, and changed nothing in any of its occurrences."""
    unseen = {fault.row.occurrence for fault in unseen_faults(recording)}
    if not unseen:
        return
    for name, faults in grouped(Phases.of(recording).faults, attrgetter("row.name")).items():
        is_unseen = all(fault.row.occurrence in unseen for fault in faults)
        if is_unseen and any(is_aimed_at_leader(fault, recording) for fault in faults):
            why = f'Fault "{name}" was aimed at the leader, but nothing that chaosctl observes changed.'
            advice = Advice("Check the output of its `start` in `chaosctl report --all`, or let it last longer.")
            yield CoverageGap(f"{UNSEEN}/{name}", why, advice, depends_on_timing=False)


def _missing_ballot(recording: Recording) -> Iterator[CoverageGap]:
    """Yield a reason if Paxos lost data, and no ballot has asked for the chosen value since."""
    # A user's pattern may report no ballots at all. Then only the response of its restarted proposer is checked.
    reports_ballots = was_emitted(recording, "promised") and was_emitted(recording, "proposed")
    if reports_ballots and lacks_ballot_after_disk_loss(recording):
        why = "No ballot ran after a node had lost its data, so nothing shows that the chosen value survived."
        advice = Advice("Let a proposer that has restarted run a ballot before it responds.")
        yield CoverageGap("no-ballot", why, advice)


def _tried_faults(recording: Recording) -> dict[str, _FaultHistory]:
    """Return each fault by its name, without the disk faults that the report lists as not tried."""
    not_tried = {event.fault for event in events_of(recording, NotTried)}
    tried = [row for row in recording.faults if not (isinstance(row.fault, Disk) and row.name in not_tried)]
    return {name: _FaultHistory(rows) for name, rows in grouped(tried, attrgetter("name")).items()}


def _missed_start(recording: Recording, history: _FaultHistory) -> CoverageGap:
    """Return why a fault never started, with advice unless the run was cut short."""
    missed = history.missed_starts[0] if history.missed_starts else MissedStart("its start time was never reached")
    why = f'Fault "{history.name}" did not start: {missed.why}.'
    advice = Advice(f"{missed.advice or 'Change its time or target'}.")
    was_aborted = any(each.has_failed_start or each.failed_ends for each in commands_by_occurrence(recording).values())
    is_whole = recording.complete and not was_aborted
    return CoverageGap(f"{NOT_STARTED}/{history.name}", why, advice if is_whole else None)


def _missed_effect(recording: Recording, history: _FaultHistory, *, needs_disk_calls: bool) -> CoverageGap | None:
    """Return why a fault that started has tested nothing, or None if it had an effect or needs none."""
    fault = history.fault
    if gap := _missed_damage(recording, history):
        return gap
    if why := _why_nothing_to_lose(recording, history):
        gap = history.gap(f"could lose no data: {why}", "Let the program keep its files there, or remove `disk`")
        return gap._replace(depends_on_timing=False)
    if history.occurrences & effective_occurrences(recording):
        return None
    if isinstance(fault, Disk) and needs_disk_calls:
        why, advice = MISSED_CALLS[fault.mode]
        return history.gap(f"had no effect: {why}", advice)
    if _is_excused_from_effect(recording, history):
        return None
    return _untouched(recording, history)


def _untouched(recording: Recording, history: _FaultHistory) -> CoverageGap:
    """Return what was seen of a fault that started but touched nothing, with advice only if its kind has some."""
    if message_type := _type_never_sent(recording, history.fault):
        return history.gap(f'had no effect: no "{message_type}" message was ever sent')
    start = history.starts[0]
    if was_chosen_before(recording, start.time):
        why = "had no effect: it began after consensus, when the value was already chosen"
        first_ns = min(row.time for row in recording.faults if row.phase == "applied")
        if first_ns < start.time:  # Later proposals would miss the earlier fault.
            setting = setting_for_start(recording, start, first_ns)
            return history.gap(why, "Let it begin together with the first fault", setting)
        return history.gap(why, advice_for_open_decision(start), settings_for_open_decision(start))
    if gap := _hidden_by_longer_stop(recording, history):
        return gap
    why = "had no effect: it affected no node and no message"
    if advice := history.last_row.why or history.fault.advice_for_effect():
        return history.gap(why, advice)
    sent_count = sum(start.time <= call.invoked.time <= history.last_row.time for call in calls_of(recording))
    return history.gap(f"{why}, while clients sent {count_text(sent_count, 'operation')}")


def _hidden_by_longer_stop(recording: Recording, history: _FaultHistory) -> CoverageGap | None:
    """Return the advice to outlast the fault that had already stopped the same nodes, or else to come before it."""
    start, end_ns = history.starts[0], history.last_row.time
    for other in fault_periods(recording, recording.info.end_ns):
        stops_same_nodes = other.row.fault.stops_node_as and set(start.targets) <= set(other.row.targets)
        is_around = other.start_ns <= start.time and end_ns <= other.end_ns
        if history.fault.stops_node_as and other.row.name != history.name and stops_same_nodes and is_around:
            why = f'had no effect: "{other.row.name}" had already stopped its target'
            if other.end_ns >= recording.info.load_end_ns:
                setting = setting_for_start(recording, start, other.start_ns // 2)
                return history.gap(why, "Let it begin before that fault", setting)
            length_ns = (other.end_ns - start.time) + (end_ns - start.time)  # Its own length, after the other one.
            return history.gap(
                why, "Let it last longer than that fault", setting_for_length(recording, start, length_ns)
            )
    return None


def _type_never_sent(recording: Recording, fault: Fault) -> str:
    """Return the type of message that a fault selects, if the whole message log has none of it. Otherwise ""."""
    knows_all_traffic = recording.traffic is not None or recording.client_messages is None
    has_whole_log = recording.info.sees_messages and recording.complete and knows_all_traffic
    if not (has_whole_log and isinstance(fault, LinkFault) and fault.message_type):
        return ""
    was_sent = fault.message_type in traffic_of(recording).types
    return "" if was_sent else fault.message_type


def _why_nothing_to_lose(recording: Recording, history: _FaultHistory) -> str:
    """Return why a power cut or a wipe that the user wrote was no more than a crash, or "" in any other case."""
    fault = history.fault
    if not isinstance(fault, Crash) or fault.disk not in (POWER_CUT, "wipe") or fault.adaptive:
        return ""
    return next((event.why for event in events_of(recording, NotTried) if event.fault == history.name), "")


def _missed_damage(recording: Recording, history: _FaultHistory) -> CoverageGap | None:
    """Return why a crash that should damage a file never did so, or None in any other case."""
    fault = history.fault
    occurrences = history.occurrences
    if not (isinstance(fault, Crash) and fault.damage):
        return None
    if any(event.occurrence in occurrences for event in events_of(recording, FileDamaged)):
        return None
    spared = next((event for event in events_of(recording, NoFileDamaged) if event.occurrence in occurrences), None)
    if spared is None:
        return history.gap("damaged no file, because its node did not restart")
    if spared.reason == "no-minority":
        why = f"with {spared.node}, more than a minority of the nodes would have been damaged in this run"
        advice = "Name the same node in each `target`, or add nodes"
    elif fault.file != "*":
        why = f'no file of {spared.node} that matches "{fault.file}" had data'
        advice = "Correct `file`, or crash it later"
    else:
        why = f"{spared.node} had stored nothing in {{data}}"
        advice = "Let the program keep its files there, or crash it later"
    return history.gap(f"damaged no file: {why}", advice)


def _needs_disk_calls(recording: Recording, fault: Fault) -> bool:
    """Return whether a fault has an effect only if its target uses the disk."""
    return isinstance(fault, Disk) and (fault.mode == "slow" or recording.info.subject_kind != "pattern")


def _is_excused_from_effect(recording: Recording, history: _FaultHistory) -> bool:
    """Return whether it is acceptable that a fault had no effect on a user's system.

    A crash may find its node still down from the previous one, so we excuse it if any node was down. A partition may
    separate nodes that exchange no messages, as in a correct generator of unique IDs.
    """
    if recording.info.subject_kind == "pattern":
        return False
    if history.fault.selected_port():  # The user expects traffic there, and may have named the wrong port.
        return False
    if recording.info.setup.waits_for_recovery and history.last_row.met_no_traffic:
        # A stepwise run tries its faults one at a time, and its report lists a fault without traffic as not tried.
        # That is enough, unless the user aimed the fault at a certain message and so expects that message to be sent.
        return not history.fault.targets_certain_messages(history.first_row)
    if isinstance(history.fault, Crash):
        return any(nodes_down_at(recording, row.time) for row in history.starts)
    return any(row.cuts for row in history.starts)

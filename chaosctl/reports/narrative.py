"""Narrate a run in a few sentences: the faults, the changes of leader, and the effect on clients.

    n2, the leader, was killed at 1.000 s. n4 took over after 103 ms. Clients got no successful answer
    for up to 131 ms. n2 restarted at 2.000 s.

A run with a few faults gets such a chronicle. With more, an overview only counts the faults and gives their worst
effects. Everything is derived from the recording and its metrics, and a sentence is omitted if the run has no data for
it.

A term (`LeaderTerm`) is a time in which one node led. A takeover lasts from a fault that hit the leader until a node
leads again. An outage is a time in which clients get no successful answer.
"""

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.history.events import node_events
from chaosctl.history.leadership import LeaderTerm, known_until_ns, leader_at, terms_of
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.phases import FAULTS, MAJORITY, FaultPeriod, Phases
from chaosctl.history.records import EventRow
from chaosctl.history.stored_run import StoredRun
from chaosctl.reports.fault_text import count_faults, fault_clause, name_nodes, timed_clause
from chaosctl.reports.formatting import span_text, time_text
from chaosctl.text import plural, printable
from chaosctl.units import NS_PER_MS, NS_PER_S, to_ns

MAX_NARRATED_FAULTS = 3
"""With more faults than this, the narrative only counts them by kind."""

MAX_TERM_GAP_NS = 10 * NS_PER_MS
"""A leader that steps down and leads again within this time has only changed its term."""

MIN_OUTAGE_S = 0.1
"""Shorter outages are not mentioned."""


class TimedSentence(NamedTuple):
    """A sentence of the chronicle, and the time by which it is sorted."""

    time_ns: int
    text: str


def narrate_run(run: StoredRun) -> str:
    """Return the narrative as one paragraph in chronological order."""
    phases = Phases.of(run.recording)
    if not phases.faults:
        return "No fault was active."
    if len(phases.faults) > MAX_NARRATED_FAULTS or _is_one_repeated_fault(run, phases):
        sentences = _overview(run, phases)
    else:
        sentences = _chronicle(run, phases)
    return " ".join([*sentences, *_describe_lost_writes(run, phases)])


def overall_value(run: StoredRun, metric: str, phase: str = "all", side: str = "") -> MeasuredValue | None:
    """Return a metric's value over all nodes and operations, or None if it has no sample."""
    outcome = "ok" if metric == "operations" else ""  # Operations are counted by outcome, without a total.
    measured = run.metrics.find(metric, phase=phase, side=side, type=outcome) if run.metrics else None
    return None if measured is None or measured.value is None else measured


# The two forms of the narrative.


def _overview(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Count the faults, and give only their worst effects."""
    yield from _describe_fault_counts(run, phases)
    yield from _longest_takeover(run)
    yield from _describe_outages(run, phases)
    yield from _final_restarts(run, phases)


def _chronicle(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Describe each fault and its effects in the order in which they happened."""
    sentences = list(_describe_faults(run, phases))
    sentences += [TimedSentence(_worst_outage_end(run, phases), text) for text in _describe_outages(run, phases)]
    for sentence in sorted(sentences, key=lambda sentence: sentence.time_ns):
        yield sentence.text


def _is_one_repeated_fault(run: StoredRun, phases: Phases) -> bool:
    """Return whether the run had only one fault, repeated at least three times on the same nodes."""
    descriptions = {fault_clause(fault.row, run.recording.info.nodes) for fault in phases.faults}
    return len(descriptions) == 1 and len(phases.faults) > 2


def _describe_fault_counts(run: StoredRun, phases: Phases) -> Iterator[str]:
    faults = phases.faults
    if _is_one_repeated_fault(run, phases):
        span = f"from {time_text(faults[0].start_ns)} to {time_text(max(fault.end_ns for fault in faults))}"
        yield f"{fault_clause(faults[0].row, run.recording.info.nodes)} {len(faults)} times {span}."
        return
    kinds = Counter(fault.row.kind for fault in faults)
    yield f"{len(faults)} faults ran: {', '.join(count_faults(kind, count) for kind, count in kinds.most_common())}."


def _longest_takeover(run: StoredRun) -> Iterator[str]:
    longest = overall_value(run, "takeover-time")
    if longest is None or longest.value is None:
        return
    if longest.is_lower_bound:
        yield "After the last one, no node became leader again."
    else:
        yield f"After a fault hit the leader, a node took over within {span_text(longest.value)}."


# One fault after another.


def _describe_faults(run: StoredRun, phases: Phases) -> Iterator[TimedSentence]:
    """Describe each fault, or say that it had no effect."""
    takeovers = _takeovers(run)
    # The row that ends a fault counts the messages or nodes that the fault touched.
    ineffective = {row.occurrence for row in run.recording.faults if row.phase == "healed" and not row.touched}
    for fault in phases.faults:
        if fault.row.occurrence in ineffective:
            yield TimedSentence(fault.start_ns, printable(f'Fault "{fault.row.name}" had no effect.'))
        else:
            yield from _describe_fault(run, phases, fault, takeovers.get(fault.row.occurrence))


def _describe_fault(
    run: StoredRun, phases: Phases, fault: FaultPeriod, takeover: "_Takeover | None"
) -> Iterator[TimedSentence]:
    """Describe a fault, the takeover that followed it, and the restart after a crash."""
    term = leader_at(terms_of(run.recording), fault.start_ns)
    leader = term.node if term else None
    clause = timed_clause(fault, run.recording.info.nodes, phases.end_ns, leader)
    # In an interrupted run, a crash that lasts to the end of the recording was never followed by a restart.
    has_ended = run.recording.complete or fault.end_ns < phases.end_ns
    is_restarted = fault.row.kind == "crash" and has_ended

    if is_restarted and takeover is None:  # Nothing to tell between the crash and the restart.
        yield TimedSentence(fault.start_ns, f"{clause} and {_restart_phrase(fault, phases)}.")
        return
    yield TimedSentence(fault.start_ns, f"{clause}.")
    if term is not None and takeover is not None:
        yield from _describe_succession(run, phases, fault, term, takeover)
    if is_restarted:
        yield TimedSentence(fault.end_ns, f"{name_nodes(fault.row.targets)} {_restart_phrase(fault, phases)}.")


def _restart_phrase(crash: FaultPeriod, phases: Phases) -> str:
    """Return when the crashed nodes restarted.

    If they were still down when the workload ended, chaosctl restarted them itself, so that clients could read their
    data one last time. The phrase says so, because the experiment file did not ask for that restart.
    """
    if crash.end_ns < phases.duration_ns:
        return f"restarted at {time_text(crash.end_ns)}"
    nodes = "it" if len(crash.row.targets) == 1 else "them"
    ended = f"the workload ended at {time_text(crash.end_ns)}"
    return f"stayed down until {ended}. chaosctl restarted {nodes} for the final reads"


def _final_restarts(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Describe the crashes that lasted until the end of the workload."""
    if not run.recording.complete:
        return
    for fault in phases.faults:
        if fault.row.kind == "crash" and fault.end_ns >= phases.duration_ns:
            yield f"{name_nodes(fault.row.targets)} {_restart_phrase(fault, phases)}."


# Changes of leader.


class _Takeover(NamedTuple):
    """The time from a fault that hit the leader until a node led again. A lower bound if none did."""

    seconds: float
    is_lower_bound: bool


def _takeovers(run: StoredRun) -> dict[int, _Takeover]:
    """Return the takeovers by the number of the fault occurrence that caused them."""
    value = overall_value(run, "takeover-time")
    if value is None:
        return {}
    rows = value.extra.get("each", [])  # The metric lists each takeover beside its own value.
    return {row["occurrence"]: _Takeover(row["seconds"], bool(row.get("at_least"))) for row in rows}


def _describe_succession(
    run: StoredRun, phases: Phases, fault: FaultPeriod, old_term: LeaderTerm, takeover: _Takeover
) -> Iterator[TimedSentence]:
    """Describe what happened to the leader that a fault hit, and who succeeded it."""
    takeover_ns = fault.start_ns + to_ns(takeover.seconds)

    def time_phrase(time_ns: int) -> str:
        """Give a time relative to the fault, unless another fault has started since."""
        if any(fault.start_ns < other.start_ns <= time_ns for other in phases.faults):
            return f"at {time_text(time_ns)}"
        return f"after {span_text((time_ns - fault.start_ns) / NS_PER_S)}"

    terms = terms_of(run.recording)
    if fault.row.kind == "partition" and _led_until(old_term, terms) < fault.end_ns and _stepped_down(run, old_term):
        yield TimedSentence(old_term.end_ns, printable(f"{old_term.node} stepped down {time_phrase(old_term.end_ns)}."))
    if takeover.is_lower_bound:
        yield TimedSentence(fault.start_ns, "No node became leader after that.")
        return

    new_term = min((other for other in terms if other.start_ns > fault.start_ns), key=lambda other: other.start_ns)
    for text in _describe_new_leader(run, fault, old_term, new_term, takeover_ns, time_phrase(takeover_ns)):
        yield TimedSentence(takeover_ns, printable(text))

    # While the fault lasts, the successor may be replaced too. Only the last such change is told.
    later_terms = [term for term in terms if new_term.end_ns <= term.start_ns < fault.end_ns]
    third_leaders = [term for term in later_terms if term.node not in (old_term.node, new_term.node)]
    if third_leaders:
        last_term = third_leaders[-1]
        text = f"{last_term.node} replaced {new_term.node} at {time_text(last_term.start_ns)}."
        yield TimedSentence(last_term.start_ns, printable(text))


def _describe_new_leader(
    run: StoredRun, fault: FaultPeriod, old_term: LeaderTerm, new_term: LeaderTerm, takeover_ns: int, time_phrase: str
) -> Iterator[str]:
    """Say who became leader at `takeover_ns`, and whether the old leader went on behind a partition."""
    kept_leading = fault.row.kind == "partition" and _led_until(old_term, terms_of(run.recording)) >= fault.end_ns
    # chaosctl polls a real server for its role. If the old leader stopped answering before its term or the fault
    # ended, it only seems to have kept leading. It may have stepped down unseen.
    fell_silent = kept_leading and known_until_ns(run.recording, old_term) < min(old_term.end_ns, fault.end_ns)
    led_together = kept_leading and takeover_ns < fault.end_ns
    are_on_different_sides = any((old_term.node in side) != (new_term.node in side) for side in fault.row.groups)

    if new_term.node == old_term.node:
        yield f"{new_term.node} became leader again {time_phrase}."
    elif fell_silent:
        yield f"{new_term.node} took over {time_phrase}. {old_term.node} could not be asked whether it led."
    elif not led_together:
        yield f"{new_term.node} took over {time_phrase}."
    elif are_on_different_sides:
        yield f"{old_term.node} kept leading its side."
        yield f"{new_term.node} took over the other side {time_phrase}."
    else:
        yield f"{old_term.node} kept leading."
        yield f"{new_term.node} also became leader {time_phrase}."


def _led_until(term: LeaderTerm, terms: list[LeaderTerm]) -> int:
    """Return when a node stopped leading, counting back-to-back terms as one."""
    end_ns = term.end_ns
    for other in terms:
        if other.node == term.node and term.start_ns < other.start_ns <= end_ns + MAX_TERM_GAP_NS:
            end_ns = max(end_ns, other.end_ns)
    return end_ns


def _stepped_down(run: StoredRun, term: LeaderTerm) -> bool:
    """Return whether a leader ended its term itself: it was not killed, and did not begin another term."""
    event = run.recording.info.stepped_down_event
    rows = node_events(run.recording, event) if event else []
    return any((row.node, row.time) == (term.node, term.end_ns) for row in rows)


# The effect on clients.


def _describe_outages(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Describe the longest outage, if it was noticeable and longer than any before the faults.

    The sides of a partition are described separately, because one side may have been unaffected.
    """
    availability = overall_value(run, "availability", FAULTS)
    if availability is not None and availability.value == 0:
        yield "Clients got no successful answer during the faults."
        return

    overall_s = _longest_outage_s(run, "all")
    noticeable_s = max(MIN_OUTAGE_S, _longest_outage_s(run, "before"))
    if availability is not None and availability.value == 1:
        # Every operation was answered within its timeout, so the clients only had to wait.
        if overall_s > noticeable_s:
            yield f"Clients waited up to {span_text(overall_s)} for answers."
        return

    outages_s = {side: _longest_outage_s(run, "all", side) for side in phases.named_sides}
    # If the run's longest outage exceeds that of every side, naming only the sides would hide it.
    if outages_s and overall_s <= max(outages_s.values()):
        spans: dict[str, str] = {}
        for side, seconds in outages_s.items():
            if seconds > noticeable_s:
                spans[side] = span_text(seconds)
        if spans:
            yield f"Clients got no successful answer{_worst_operation_phrase(run)} {_durations_by_side(spans)}."
    elif overall_s > noticeable_s:
        yield f"Clients got no successful answer{_worst_operation_phrase(run)} for up to {span_text(overall_s)}."


def _durations_by_side(spans: dict[str, str]) -> str:
    """Turn {"minority": "2 s"} into "for up to 2 s on the minority side"."""
    sides_agree = len(spans) == 2 and len(set(spans.values())) == 1
    if sides_agree:
        return f"for up to {spans[MAJORITY]} on both sides"
    return " and ".join(f"for up to {span} on the {side} side" for side, span in spans.items())


def _worst_operation_phrase(run: StoredRun) -> str:
    """Name the operations that an outage hit, as in " to write". Return "" if it hit all kinds alike.

    An operation counts as hit if its own longest outage is at least half the longest of any operation. With 2 s for
    writes and 0.1 s for reads, only writes were hit.
    """
    outages = run.metrics.values_of("longest-unavailability") if run.metrics else []
    overall = [outage for outage in outages if outage.phase == "all" and not outage.side and not outage.node]
    seconds_by_operation = {outage.f: outage.value or 0 for outage in overall if outage.f}

    longest_s = max(seconds_by_operation.values(), default=0)
    worst = sorted(name for name, seconds in seconds_by_operation.items() if seconds >= longest_s / 2)
    if len(worst) == len(seconds_by_operation):
        return ""
    return printable(f" to {' or '.join(worst)}")


def _longest_outage_s(run: StoredRun, phase: str, side: str = "") -> float:
    """Return the longest time without a successful answer in seconds, or 0 if it was not measured."""
    longest = overall_value(run, "longest-unavailability", phase, side)
    return 0 if longest is None or longest.value is None else longest.value


def _worst_outage_end(run: StoredRun, phases: Phases) -> int:
    """Return when the longest outage ended. With a partition, return when that healed."""
    if phases.named_sides:
        return max(side.end_ns for side in phases.sides)
    longest = overall_value(run, "longest-unavailability")
    return int(longest.extra.get("end_ns", phases.end_ns)) if longest else phases.end_ns


def _describe_lost_writes(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Yield how many acknowledged writes are missing in the end, and why if the nodes reported that."""
    lost = overall_value(run, "lost-writes")
    if lost is None or not lost.value:
        return
    count = int(lost.value)
    writes = f"{count} acknowledged {plural(count, 'write')}"
    were = "was" if count == 1 else "were"

    # A node reports "discarded" when it drops its own writes to copy another node's data, and "replaced" when one
    # write overwrites others.
    discards = [event for event in run.recording.events if event.event == "discarded"]
    if discards:
        yield f"{_who_adopted_data(discards, phases)} and discarded {writes}."
    elif any(event.event == "replaced" for event in run.recording.events):
        yield f"{writes} {were} lost, because concurrent writes replaced them."
    else:
        yield f"{writes} {were} lost."


def _who_adopted_data(discards: list[EventRow], phases: Phases) -> str:
    """Return "n1 adopted the data of another node". A partition is named if it was the only fault."""
    first = discards[0]
    # Other nodes that discarded the same are replicas of the first one.
    others = [event.node for event in discards if event.fields != first.fields]
    subject = name_nodes(list(dict.fromkeys([first.node, *others])))

    fault, *other_faults = phases.faults
    if other_faults or fault.row.kind != "partition" or fault.end_ns > first.time:
        return f"{subject} adopted the data of another node"
    source = "the other side" if fault.row.groups else "another node"
    return f"After the partition, {subject} adopted the data of {source}"

"""Narrate a run in a few sentences: the faults, the changes of leader, and the effect on clients.

Everything is derived from the recording and its metrics. A sentence is omitted if the run has no data for it.

    n1, the leader, was killed at 1.000 s. n3 took over after 212 ms. n1 restarted at 2.000 s.

A takeover is the time from a fault that hits the leader until a node leads again. An outage is a time in which clients
get no successful answer.
"""

from collections import Counter
from collections.abc import Iterator
from operator import itemgetter
from typing import NamedTuple

from chaosctl.history.events import node_events
from chaosctl.history.folder import StoredRun
from chaosctl.history.leadership import LeaderTerm, known_until_ns, leader_at, terms_of
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.phases import FAULTS, MAJORITY, Occurrence, Phases
from chaosctl.history.records import Event
from chaosctl.reports.fault_text import counted, fault_clause, names, timed_clause
from chaosctl.reports.words import span_text, time_text
from chaosctl.text import plural, printable

MAX_NARRATED_FAULTS = 3
"""With more faults than this, the summary only counts them by kind."""

MAX_TERM_GAP_NS = 10_000_000
"""A leader that steps down and leads again within this time has only changed its term."""

MIN_OUTAGE_S = 0.1
"""Shorter outages are not mentioned."""


TimedSentence = tuple[int, str]
"""A time in nanoseconds, and the sentence that describes what happened then."""


def happened(run: StoredRun) -> str:
    """Return the summary as one paragraph in chronological order."""
    phases = Phases.of(run.recording)
    if not phases.occurrences:
        return "No fault was active."
    if len(phases.occurrences) > MAX_NARRATED_FAULTS or _is_repeated(run, phases):
        sentences = _overview(run, phases)
    else:
        sentences = _chronicle(run, phases)
    return " ".join([*sentences, *_losses(run, phases)])


def value_of(run: StoredRun, metric: str, phase: str = "all", side: str = "") -> MeasuredValue | None:
    """Return a metric's value over all nodes and operations, or None if it has no sample."""
    outcome = "ok" if metric == "operations" else ""  # Operations are counted by outcome, without a total.
    found = run.metrics.find(metric, phase=phase, side=side, type=outcome) if run.metrics else None
    return None if found is None or found.value is None else found


def _overview(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Count the faults, and give only their worst effects."""
    yield from _faults_counted(run, phases)
    yield from _takeovers_counted(run)
    yield from _outages(run, phases)
    yield from _final_restarts(run, phases)


def _chronicle(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Describe each fault and its effects in the order in which they happened."""
    timed = list(_faults(run, phases))
    timed += [(_worst_outage_end(run, phases), text) for text in _outages(run, phases)]
    for _time_ns, text in sorted(timed, key=itemgetter(0)):
        yield text


def _is_repeated(run: StoredRun, phases: Phases) -> bool:
    """Return whether the run had only one fault, repeated at least three times on the same nodes."""
    descriptions = {fault_clause(fault.row, run.recording.info.nodes) for fault in phases.occurrences}
    return len(descriptions) == 1 and len(phases.occurrences) > 2


def _faults_counted(run: StoredRun, phases: Phases) -> Iterator[str]:
    faults = phases.occurrences
    if _is_repeated(run, phases):
        span = f"from {time_text(faults[0].start_ns)} to {time_text(max(fault.end_ns for fault in faults))}"
        yield f"{fault_clause(faults[0].row, run.recording.info.nodes)} {len(faults)} times {span}."
        return
    kinds = Counter(fault.row.kind for fault in faults)
    yield f"{len(faults)} faults ran: {', '.join(counted(kind, count) for kind, count in kinds.most_common())}."


def _takeovers_counted(run: StoredRun) -> Iterator[str]:
    longest = value_of(run, "takeover-time")
    if longest is None or longest.value is None:
        return
    if longest.is_lower_bound:
        yield "After the last one, no node became leader again."
    else:
        yield f"After a fault hit the leader, a node took over within {span_text(longest.value)}."


def _faults(run: StoredRun, phases: Phases) -> Iterator[TimedSentence]:
    """Describe each fault, or say that it had no effect."""
    takeovers = _takeovers(run)
    ineffective = {row.occurrence for row in run.recording.faults if row.phase == "healed" and not row.touched}
    for fault in phases.occurrences:
        if fault.row.occurrence in ineffective:
            yield fault.start_ns, printable(f'Fault "{fault.row.name}" had no effect.')
        else:
            yield from _fault(run, phases, fault, takeovers.get(fault.row.occurrence))


def _fault(run: StoredRun, phases: Phases, fault: Occurrence, takeover: "_Takeover | None") -> Iterator[TimedSentence]:
    """Describe a fault, the takeover that followed it, and the restart after a crash."""
    term = leader_at(terms_of(run.recording), fault.start_ns)
    leader = term.node if term else None
    clause = timed_clause(fault, run.recording.info.nodes, phases.end_ns, leader)
    has_ended = run.recording.complete or fault.end_ns < phases.end_ns
    is_restarted = fault.row.kind == "crash" and has_ended

    if is_restarted and takeover is None:  # Nothing to tell between the crash and the restart.
        yield fault.start_ns, f"{clause} and {_restart(fault, phases)}."
        return
    yield fault.start_ns, f"{clause}."
    if term is not None and takeover is not None:
        yield from _succession(run, phases, fault, term, takeover)
    if is_restarted:
        yield fault.end_ns, f"{names(fault.row.targets)} {_restart(fault, phases)}."


def _restart(crash: Occurrence, phases: Phases) -> str:
    """Return when the nodes restarted, and why if the file did not ask for it."""
    if crash.end_ns < phases.duration_ns:
        return f"restarted at {time_text(crash.end_ns)}"
    nodes = "it" if len(crash.row.targets) == 1 else "them"
    ended = f"the workload ended at {time_text(crash.end_ns)}"
    return f"stayed down until {ended}. chaosctl restarted {nodes} for the final reads"


def _final_restarts(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Describe the crashes that lasted until the end of the workload."""
    if not run.recording.complete:
        return
    for fault in phases.occurrences:
        if fault.row.kind == "crash" and fault.end_ns >= phases.duration_ns:
            yield f"{names(fault.row.targets)} {_restart(fault, phases)}."


class _Takeover(NamedTuple):
    """The time from a fault to the next leader. It is a lower bound if there was none."""

    seconds: float
    is_lower_bound: bool


def _takeovers(run: StoredRun) -> dict[int, _Takeover]:
    """Return the takeovers by the number of the fault occurrence that caused them."""
    value = value_of(run, "takeover-time")
    takeovers = value.extra.get("each", []) if value is not None else []
    return {
        takeover["occurrence"]: _Takeover(takeover["seconds"], bool(takeover.get("at_least"))) for takeover in takeovers
    }


def _succession(
    run: StoredRun, phases: Phases, fault: Occurrence, old: LeaderTerm, takeover: _Takeover
) -> Iterator[TimedSentence]:
    """Describe what happened to the leader that a fault hit, and who succeeded it."""
    begin_ns = fault.start_ns + round(takeover.seconds * 1e9)

    def when(time_ns: int) -> str:
        """Give a time relative to the fault, unless another fault has started since."""
        is_clear = not any(fault.start_ns < other.start_ns <= time_ns for other in phases.occurrences)
        return f"after {span_text((time_ns - fault.start_ns) / 1e9)}" if is_clear else f"at {time_text(time_ns)}"

    terms = terms_of(run.recording)
    if fault.row.kind == "partition" and _led_until(old, terms) < fault.end_ns and _stepped_down(run, old):
        yield old.end_ns, printable(f"{old.node} stepped down {when(old.end_ns)}.")
    if takeover.is_lower_bound:
        yield fault.start_ns, "No node became leader after that."
        return
    new = min((other for other in terms if other.start_ns > fault.start_ns), key=lambda other: other.start_ns)
    for text in _new_leader(run, fault, old, new, begin_ns, when(begin_ns)):
        yield begin_ns, printable(text)
    later = [
        term for term in terms if new.end_ns <= term.start_ns < fault.end_ns and term.node not in (old.node, new.node)
    ]
    if later:
        yield later[-1].start_ns, printable(f"{later[-1].node} replaced {new.node} at {time_text(later[-1].start_ns)}.")


def _new_leader(
    run: StoredRun, fault: Occurrence, old: LeaderTerm, new: LeaderTerm, begin_ns: int, when: str
) -> Iterator[str]:
    """Say who became leader at `begin_ns`, and whether the old leader went on behind a partition."""
    kept_leading = fault.row.kind == "partition" and _led_until(old, terms_of(run.recording)) >= fault.end_ns
    if new.node == old.node:
        yield f"{new.node} became leader again {when}."
    elif kept_leading and known_until_ns(run.recording, old) < min(old.end_ns, fault.end_ns):
        yield f"{new.node} took over {when}. {old.node} could not be asked whether it led."
    elif not kept_leading or begin_ns >= fault.end_ns:
        yield f"{new.node} took over {when}."
    elif any((old.node in group) != (new.node in group) for group in fault.row.groups):
        yield f"{old.node} kept leading its side."
        yield f"{new.node} took over the other side {when}."
    else:
        yield f"{old.node} kept leading."
        yield f"{new.node} also became leader {when}."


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


def _outages(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Describe the longest outage, if it was noticeable and longer than any before the faults.

    The sides of a partition are described separately, because one side may have been unaffected.
    """
    share = value_of(run, "availability", FAULTS)
    if share is not None and share.value == 0:
        yield "Clients got no successful answer during the faults."
        return
    overall_s = _longest_outage_s(run, "all")
    noticeable_s = max(MIN_OUTAGE_S, _longest_outage_s(run, "before"))
    if share is not None and share.value == 1:
        if overall_s > noticeable_s:
            yield f"Clients waited up to {span_text(overall_s)} for answers."
        return
    sides = {side: _longest_outage_s(run, "all", side) for side in phases.named_sides}
    if sides and overall_s <= max(sides.values()):
        spans = {side: span_text(seconds) for side, seconds in sides.items() if seconds > noticeable_s}
        if spans:
            yield f"Clients got no successful answer{_worst_operation(run)} {_by_side(spans)}."
    elif overall_s > noticeable_s:
        yield f"Clients got no successful answer{_worst_operation(run)} for up to {span_text(overall_s)}."


def _by_side(spans: dict[str, str]) -> str:
    """Turn {"minority": "2 s"} into "for up to 2 s on the minority side"."""
    sides_agree = len(set(spans.values())) < len(spans)
    if sides_agree:
        return f"for up to {spans[MAJORITY]} on both sides"
    return " and ".join(f"for up to {span} on the {side} side" for side, span in spans.items())


def _worst_operation(run: StoredRun) -> str:
    """Return " to write" if another kind of operation had less than half the outage; else nothing."""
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
    longest = value_of(run, "longest-unavailability", phase, side)
    return (longest.value or 0) if longest is not None else 0


def _worst_outage_end(run: StoredRun, phases: Phases) -> int:
    """Return when the longest outage ended. With a partition, return when that healed."""
    if phases.named_sides:
        return max(side.end_ns for side in phases.sides)
    longest = value_of(run, "longest-unavailability")
    return int(longest.extra.get("end_ns", phases.end_ns)) if longest else phases.end_ns


def _losses(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Yield how many acknowledged writes are missing in the end, and why if the nodes reported that."""
    lost = value_of(run, "lost-writes")
    if lost is None or not lost.value:
        return
    count = int(lost.value)
    writes = f"{count} acknowledged {plural(count, 'write')}"
    were = "was" if count == 1 else "were"

    discards = [event for event in run.recording.events if event.event == "discarded"]
    if discards:
        yield f"{_who_adopted_data(discards, phases)} and discarded {writes}."
    elif any(event.event == "replaced" for event in run.recording.events):
        yield f"{writes} {were} lost, because concurrent writes replaced them."
    else:
        yield f"{writes} {were} lost."


def _who_adopted_data(discards: list[Event], phases: Phases) -> str:
    """Return "n1 adopted the data of another node". A partition is named if it was the only fault."""
    first = discards[0]
    # Other nodes that discarded the same are replicas of the first one.
    others = [event.node for event in discards if event.fields != first.fields]
    who = names(list(dict.fromkeys([first.node, *others])))

    fault, *other_faults = phases.occurrences
    if other_faults or fault.row.kind != "partition" or fault.end_ns > first.time:
        return f"{who} adopted the data of another node"
    source = "the other side" if fault.row.groups else "another node"
    return f"After the partition, {who} adopted the data of {source}"

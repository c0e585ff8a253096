"""What happened in a run, in a few sentences: what the faults did, who led after that, what clients noticed.

Everything is derived from the recording and its metrics. A sentence for which a run has no data is left out.
"""

from collections import Counter
from collections.abc import Iterator
from operator import itemgetter

from chaosctl.history.findings import MeasuredValue
from chaosctl.history.folder import StoredRun
from chaosctl.history.leadership import LeaderTerm, known_until_ns, leader_at, terms_of
from chaosctl.history.phases import FAULTS, MAJORITY, Occurrence, Phases
from chaosctl.reports.fault_text import counted, deed, names, sentence
from chaosctl.reports.words import span_text, time_text
from chaosctl.text import printable

MOST_TOLD = 3
"""So many faults are told one by one; of more, each kind is counted."""

NEXT_TERM_NS = 10_000_000
"""A leader that steps down and is leader again so soon only changed its term."""

TRIFLE_S = 0.1
"""Shorter outages are not mentioned."""


Told = tuple[int, str]
"""When something happened (ns), and the sentence that tells it."""


def happened(run: StoredRun) -> str:
    """Return the sentences as one text, in the order of their times."""
    phases = Phases.of(run.recording)
    if not phases.occurrences:
        return "No fault was active."
    if len(phases.occurrences) > MOST_TOLD or _is_repeated(run, phases):
        told = [*_faults_counted(run, phases), *_takeovers_counted(run), *_clients(run, phases)]
        last_crashes = [
            one for one in phases.occurrences if one.row.kind == "crash" and one.end_ns >= phases.duration_ns
        ]
        told += [f"{names(one.row.targets)} {_restart(one, phases)}." for one in last_crashes if run.recording.complete]
    else:
        timed = [*_faults(run, phases), *((_worst_outage_end(run, phases), text) for text in _clients(run, phases))]
        told = [text for _time_ns, text in sorted(timed, key=itemgetter(0))]
    return " ".join([*told, *_losses(run, phases)])


def value_of(run: StoredRun, metric: str, phase: str = "all", side: str = "") -> MeasuredValue | None:
    """Return a metric's value of a phase and a side, all nodes and operations together; None without a sample."""
    found = run.metrics.get(metric) if run.metrics else None
    wanted = phase, side, "", ""
    for value in found.values if found is not None else ():
        if (value.phase, value.side, value.f, value.node) == wanted and value.value is not None:
            return value
    return None


def _is_repeated(run: StoredRun, phases: Phases) -> bool:
    """Return whether the same was done to the same nodes more than twice, and nothing else."""
    return (
        len(phases.occurrences) > 2
        and len({deed(one.row, run.recording.declared.nodes) for one in phases.occurrences}) == 1
    )


def _faults_counted(run: StoredRun, phases: Phases) -> Iterator[str]:
    found = phases.occurrences
    if _is_repeated(run, phases):
        span = f"from {time_text(found[0].start_ns)} to {time_text(max(one.end_ns for one in found))}"
        yield f"{deed(found[0].row, run.recording.declared.nodes)} {len(found)} times {span}."
        return
    kinds = Counter(one.row.kind for one in found)
    yield f"{len(found)} faults ran: {', '.join(counted(kind, count) for kind, count in kinds.most_common())}."


def _takeovers_counted(run: StoredRun) -> Iterator[str]:
    longest = value_of(run, "takeover-time")
    if longest is None or longest.value is None:
        return
    if longest.extra.get("at_least"):
        yield "After the last one, no node became leader again."
    else:
        yield f"After a fault hit the leader, a node took over within {span_text(longest.value)}."


def _faults(run: StoredRun, phases: Phases) -> Iterator[Told]:
    """Yield for each fault what it did, who led after it, and when a leader that was killed restarted."""
    takeovers, terms = _takeovers(run), terms_of(run.recording)
    idle = {row.occurrence for row in run.recording.faults if row.phase == "healed" and not row.touched}
    for one in phases.occurrences:
        if one.row.occurrence in idle:
            yield one.start_ns, printable(f'Fault "{one.row.name}" had no effect.')
            continue
        led = leader_at(terms, one.start_ns)
        told = sentence(one, run.recording.declared.nodes, phases.end_ns, led.node if led else None)
        is_restarted = one.row.kind == "crash" and (run.recording.complete or one.end_ns < phases.end_ns)
        if is_restarted and one.row.occurrence not in takeovers:
            told = f"{told.removesuffix('.')} and {_restart(one, phases)}."
        yield one.start_ns, told
        if led is not None and one.row.occurrence in takeovers:
            yield from _after(run, phases, one, led, takeovers[one.row.occurrence])
        if is_restarted and one.row.occurrence in takeovers:
            yield one.end_ns, f"{names(one.row.targets)} {_restart(one, phases)}."


def _restart(crash: Occurrence, phases: Phases) -> str:
    """Return when the nodes restarted, and why if the file did not ask for it."""
    if crash.end_ns < phases.duration_ns:
        return f"restarted at {time_text(crash.end_ns)}"
    nodes = "it" if len(crash.row.targets) == 1 else "them"
    ended = f"the workload ended at {time_text(crash.end_ns)}"
    return f"stayed down until {ended}. chaosctl restarted {nodes} for the final reads"


def _takeovers(run: StoredRun) -> dict[int, tuple[float, bool]]:
    """Return by the fault's occurrence how long it took until a node became leader, and whether none did."""
    value = value_of(run, "takeover-time")
    each = value.extra.get("each", []) if value is not None else []
    return {one["occurrence"]: (one["seconds"], bool(one.get("at_least"))) for one in each}


def _after(
    run: StoredRun, phases: Phases, fault: Occurrence, led: LeaderTerm, takeover: tuple[float, bool]
) -> Iterator[Told]:
    """Yield what became of the leader that a fault hit, and who led next."""
    seconds, is_open = takeover
    begin_ns = fault.start_ns + round(seconds * 1e9)

    def when(time_ns: int) -> str:
        is_clear = not any(fault.start_ns < other.start_ns <= time_ns for other in phases.occurrences)
        return f"after {span_text((time_ns - fault.start_ns) / 1e9)}" if is_clear else f"at {time_text(time_ns)}"

    terms = terms_of(run.recording)
    is_partition, kept = fault.row.kind == "partition", _led_until(led, terms) >= fault.end_ns
    if is_partition and not kept and _stepped_down(run, led):
        yield led.end_ns, printable(f"{led.node} stepped down {when(led.end_ns)}.")
    if is_open:
        yield fault.start_ns, "No node became leader after that."
        return
    new = min((other for other in terms if other.start_ns > fault.start_ns), key=lambda other: other.start_ns)
    if new.node == led.node:
        yield begin_ns, printable(f"{new.node} became leader again {when(begin_ns)}.")
    elif is_partition and kept and known_until_ns(run.recording, led) < min(led.end_ns, fault.end_ns):
        yield (
            begin_ns,
            printable(f"{new.node} took over {when(begin_ns)}. {led.node} could not be asked whether it led."),
        )
    elif is_partition and kept and begin_ns < fault.end_ns:
        is_other_side = any((led.node in group) != (new.node in group) for group in fault.row.groups)
        yield begin_ns, printable(f"{led.node} kept leading{' its side' if is_other_side else ''}.")
        took_over = "took over the other side" if is_other_side else "also became leader"
        yield begin_ns, printable(f"{new.node} {took_over} {when(begin_ns)}.")
    else:
        yield begin_ns, printable(f"{new.node} took over {when(begin_ns)}.")
    later = [one for one in terms if new.end_ns <= one.start_ns < fault.end_ns and one.node not in (led.node, new.node)]
    if later:
        yield later[-1].start_ns, printable(f"{later[-1].node} replaced {new.node} at {time_text(later[-1].start_ns)}.")


def _led_until(led: LeaderTerm, terms: list[LeaderTerm]) -> int:
    """Return when a node stopped leading: one that begins its next term within milliseconds has not stopped."""
    end_ns = led.end_ns
    for other in terms:
        if other.node == led.node and led.start_ns < other.start_ns <= end_ns + NEXT_TERM_NS:
            end_ns = max(end_ns, other.end_ns)
    return end_ns


def _stepped_down(run: StoredRun, led: LeaderTerm) -> bool:
    """Return whether a leader ended its term itself: it was not killed, and did not begin another term."""
    event = run.recording.declared.stepped_down_event
    return any(row.event == event and (row.node, row.time) == (led.node, led.end_ns) for row in run.recording.events)


def _clients(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Yield how long no client had an answer, where that was longer than without a fault, and no trifle.

    Where a partition had two sides, that is said of each: the clients of one may have noticed nothing.
    """
    share = value_of(run, "availability", FAULTS)
    if share is not None and share.value == 0:
        yield "Clients got no successful answer during the faults."
        return
    before, whole = (_outage(run, phase) for phase in ("before", "all"))
    if share is not None and share.value == 1:
        if whole > max(TRIFLE_S, before):
            yield f"Clients waited up to {span_text(whole)} for answers."
        return
    sides = {side: _outage(run, "all", side) for side in phases.named_sides}
    if sides and whole <= max(sides.values()):
        noticed = {side: span_text(seconds) for side, seconds in sides.items() if seconds > max(TRIFLE_S, before)}
        told = [f"for up to {span} on the {side} side" for side, span in noticed.items()]
        if len(told) > len({*noticed.values()}):
            told = [f"for up to {noticed[MAJORITY]} on both sides"]
        if told:
            yield f"Clients got no successful answer{_worst_operation(run)} {' and '.join(told)}."
    elif whole > max(TRIFLE_S, before):
        yield f"Clients got no successful answer{_worst_operation(run)} for up to {span_text(whole)}."


def _worst_operation(run: StoredRun) -> str:
    """Return " to write" if another kind of operation had a far shorter outage; else nothing."""
    values = run.metrics["longest-unavailability"].values if run.metrics else []
    by_f = {one.f: one.value or 0 for one in values if one.f and (one.phase, one.side, one.node) == ("all", "", "")}
    worst = [f for f, seconds in by_f.items() if 2 * seconds >= max(by_f.values())]
    return printable(f" to {' or '.join(sorted(worst))}") if len(worst) < len(by_f) else ""


def _outage(run: StoredRun, phase: str, side: str = "") -> float:
    """Return the longest time (s) without a successful answer; 0 where nothing is known of it."""
    found = value_of(run, "longest-unavailability", phase, side)
    return found.value or 0 if found is not None else 0


def _worst_outage_end(run: StoredRun, phases: Phases) -> int:
    """Return when the longest time without a successful answer during the faults ended; of sides, the partition."""
    if phases.named_sides:
        return max(side.end_ns for side in phases.sides)
    longest = value_of(run, "longest-unavailability")
    return int(longest.extra.get("end_ns", phases.end_ns)) if longest else phases.end_ns


def _losses(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Yield how many acknowledged writes are missing in the end, and which nodes discarded them."""
    lost = value_of(run, "lost-writes")
    if lost is None or not lost.value:
        return
    count = int(lost.value)
    what = f"{count} acknowledged {_writes(count)}"
    discards = [event for event in run.recording.events if event.event == "discarded"]
    if not discards:
        is_replaced = any(event.event == "replaced" for event in run.recording.events)
        why = ", because concurrent writes replaced them" if is_replaced else ""
        yield f"{what} {'was' if count == 1 else 'were'} lost{why}."
        return
    after = [one for one in phases.occurrences if one.row.kind == "partition" and one.end_ns <= discards[0].time]
    when = "After the partition, " if len(phases.occurrences) == len(after) == 1 else ""
    # Other nodes that discarded the same are replicas of the first one.
    nodes = [discards[0].node, *(event.node for event in discards if event.fields != discards[0].fields)]
    who = names(list(dict.fromkeys(nodes)))
    other = "the other side" if when and after[0].row.groups else "another node"
    yield f"{when}{who} adopted the data of {other} and discarded {what}."


def _writes(count: int) -> str:
    return "write" if count == 1 else "writes"

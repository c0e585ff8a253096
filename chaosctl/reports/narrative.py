"""Narrate a run in a few sentences: the faults, the changes of leader, and the effect on clients.

A run with a few faults gets a chronicle, which tells what happened in order:

    n2, the leader, was killed at 1.000 s. n4 took over after 103 ms. Clients got no successful answer
    for up to 131 ms. n2 restarted at 2.000 s.

With more faults, an overview only counts them and gives their worst effects:

    8 faults ran: 5 crashes, 3 partitions. After a fault hit the leader, a node took over within 240 ms.

The sentences about leaders come from `takeover_text.py`, and those about clients from `damage_text.py`.
"""

from collections import Counter
from collections.abc import Iterator

from chaosctl.history.leadership import leader_at, terms_of
from chaosctl.history.phases import FaultPeriod, Phases
from chaosctl.history.stored_run import StoredRun
from chaosctl.reports.damage_text import describe_lost_writes, describe_outages, worst_outage_end_ns
from chaosctl.reports.fault_text import count_faults, describe_fault, describe_with_times
from chaosctl.reports.formatting import time_text
from chaosctl.reports.node_names import name_nodes
from chaosctl.reports.takeover_text import (
    Succession,
    Takeover,
    TimedSentence,
    describe_longest_takeover,
    takeovers_by_fault,
)
from chaosctl.text import printable

MAX_CHRONICLE_FAULTS = 3


def narrate_run(run: StoredRun) -> str:
    """Return the narrative as one paragraph."""
    phases = Phases.of(run.recording)
    if not phases.faults:
        return "No fault was active."
    if len(phases.faults) > MAX_CHRONICLE_FAULTS or _is_one_repeated_fault(run, phases):
        sentences = _overview(run, phases)
    else:
        sentences = _chronicle(run, phases)
    return " ".join([*sentences, *describe_lost_writes(run, phases)])


def _is_one_repeated_fault(run: StoredRun, phases: Phases) -> bool:
    """Return whether the run had only one fault, repeated at least three times on the same nodes."""
    descriptions = {describe_fault(fault.row, run.recording.info.nodes) for fault in phases.faults}
    return len(descriptions) == 1 and len(phases.faults) > 2


# The chronicle.


def _chronicle(run: StoredRun, phases: Phases) -> list[str]:
    """Describe each fault and its effects in the order in which they happened."""
    takeovers = takeovers_by_fault(run)
    # The row that ends a fault counts the messages or nodes that the fault touched.
    ineffective = {row.occurrence for row in run.recording.faults if row.phase == "healed" and not row.touched}

    sentences: list[TimedSentence] = []
    for fault in phases.faults:
        if fault.row.occurrence in ineffective:
            sentences.append(TimedSentence(fault.start_ns, printable(f'Fault "{fault.row.name}" had no effect.')))
        else:
            sentences += _narrate_fault(run, phases, fault, takeovers.get(fault.row.occurrence))
    sentences += [TimedSentence(worst_outage_end_ns(run, phases), text) for text in describe_outages(run, phases)]

    sentences.sort(key=lambda sentence: sentence.time_ns)
    return [sentence.text for sentence in sentences]


def _narrate_fault(
    run: StoredRun, phases: Phases, fault: FaultPeriod, takeover: Takeover | None
) -> Iterator[TimedSentence]:
    """Describe a fault, the takeover that followed it, and the restart after a crash."""
    term = leader_at(terms_of(run.recording), fault.start_ns)
    leader = term.node if term else None
    clause = describe_with_times(fault, run.recording.info.nodes, phases.end_ns, leader)
    # In an interrupted run, a crash that lasts to the end of the recording was never followed by a restart.
    has_ended = run.recording.complete or fault.end_ns < phases.end_ns
    is_restarted = fault.row.kind == "crash" and has_ended

    if is_restarted and takeover is None:  # Nothing to tell between the crash and the restart.
        yield TimedSentence(fault.start_ns, f"{clause} and {_restart_phrase(fault, phases)}.")
        return
    yield TimedSentence(fault.start_ns, f"{clause}.")
    if term is not None and takeover is not None:
        yield from Succession(run, phases, fault, term).describe(takeover)
    if is_restarted:
        yield TimedSentence(fault.end_ns, f"{name_nodes(fault.row.targets)} {_restart_phrase(fault, phases)}.")


def _restart_phrase(crash: FaultPeriod, phases: Phases) -> str:
    """Return when the crashed nodes restarted.

    If they were still down when the workload ended, chaosctl restarted them itself, so that clients could read their
    data one last time. The phrase says so, because the experiment file did not ask for that restart.
    """
    if crash.end_ns < phases.duration_ns:
        return f"restarted at {time_text(crash.end_ns)}"
    pronoun = "it" if len(crash.row.targets) == 1 else "them"
    ended = f"the workload ended at {time_text(crash.end_ns)}"
    return f"stayed down until {ended}. chaosctl restarted {pronoun} for the final reads"


# The overview.


def _overview(run: StoredRun, phases: Phases) -> list[str]:
    """Count the faults, and give only their worst effects."""
    return [
        _fault_count_sentence(run, phases),
        *describe_longest_takeover(run),
        *describe_outages(run, phases),
        *_describe_final_restarts(run, phases),
    ]


def _fault_count_sentence(run: StoredRun, phases: Phases) -> str:
    faults = phases.faults
    if _is_one_repeated_fault(run, phases):
        start = time_text(faults[0].start_ns)
        end = time_text(max(fault.end_ns for fault in faults))
        return f"{describe_fault(faults[0].row, run.recording.info.nodes)} {len(faults)} times from {start} to {end}."

    counts_by_kind = Counter(fault.row.kind for fault in faults)
    counts = ", ".join(count_faults(kind, count) for kind, count in counts_by_kind.most_common())
    return f"{len(faults)} faults ran: {counts}."


def _describe_final_restarts(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Describe the crashes that lasted until the end of the workload."""
    if not run.recording.complete:
        return
    for fault in phases.faults:
        if fault.row.kind == "crash" and fault.end_ns >= phases.duration_ns:
            yield f"{name_nodes(fault.row.targets)} {_restart_phrase(fault, phases)}."

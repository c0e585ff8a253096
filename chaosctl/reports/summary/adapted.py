"""The rows that say how a run differs from what its file seems to describe, and what a run of Paxos has tested.

    tested    a value that was not yet chosen before "crash". To test a chosen value, set workload.options.start = "0s"
    adapted   protocol timeouts 2 times as long, because of a round trip of 22 ms; "crash" cut short at 3 s, ...

Single-decree Paxos decides once, so a fault can ask it only one of two questions: whether it reaches a decision in
spite of the fault, or whether a value that it has chosen survives the fault. The start of the proposals selects one.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress

from chaosctl.analysis.facts.chosen_values import (
    SINGLE_DECREE_WORKLOAD,
    advice_for_chosen_value,
    advice_for_open_decision,
    first_choices,
    was_chosen_before,
)
from chaosctl.analysis.facts.phases import FaultPeriod, Phases
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.event_types import MalformedEventError
from chaosctl.recording.recording import Recording
from chaosctl.reports.summary.rows import SummaryRow
from chaosctl.support.text import abbreviate, printable
from chaosctl.support.units import END_OF_TIME, NS_PER_S, to_ns

ADAPTED = "adapted"
TESTED = "tested"


def adapted_rows(recording: Recording) -> Iterator[SummaryRow]:
    """Yield one row with all that chaosctl has adapted, or no row if it has adapted nothing."""
    if clauses := [*recording.info.setup.adaptations, *_faults_cut_short(recording)]:
        yield SummaryRow(ADAPTED, printable("; ".join(clauses)))


def question_rows(recording: Recording) -> Iterator[SummaryRow]:
    """Yield a row for each question that faults have asked of Paxos, with how to ask the other one.

    A script gets none, because it states the time of each proposal.
    """
    info = recording.info
    if info.workload != SINGLE_DECREE_WORKLOAD or info.load.is_scripted:
        return
    first_proposal_ns = min((call.invoked.time for call in workload_calls(recording)), default=END_OF_TIME)
    before_proposals, during_decision, after_choice = [], [], []
    for fault in Phases.of(recording).faults:
        if _comes_after_choice(recording, fault):
            after_choice.append(fault)
        elif fault.end_ns < first_proposal_ns:
            before_proposals.append(fault)
        else:
            during_decision.append(fault)

    start_s = info.workload_options.get("start", 0.0)
    if before_proposals:
        advice = advice_for_open_decision(before_proposals[0].row)
        if before_proposals[0].start_ns >= to_ns(start_s):  # It fell between that start and the first proposal.
            advice = "To test an undecided value, let the fault last longer"
        yield _question_row(f"no decision during {_names(before_proposals)}, as proposals had not begun", advice)
    if during_decision:
        advice = advice_for_chosen_value(start_s)
        yield _question_row(f"a value that was not yet chosen before {_names(during_decision)}", advice)
    if after_choice:
        advice = advice_for_open_decision(after_choice[0].row)
        yield _question_row(f"a value that was chosen before {_names(after_choice)}", advice)


def _comes_after_choice(recording: Recording, fault: FaultPeriod) -> bool:
    """Return whether a quorum had accepted a value when the fault began, even if no client knew that yet."""
    with suppress(MalformedEventError):
        if choices := first_choices(recording):
            return choices[0][-1].time <= fault.start_ns
    return was_chosen_before(recording, fault.start_ns)  # The user's own pattern may report no acceptances.


def _question_row(question: str, advice: str) -> SummaryRow:
    return SummaryRow(TESTED, printable(f"{question}. {advice}"))


def _faults_cut_short(recording: Recording) -> Iterator[str]:
    """Yield a clause if faults did not get the end that the file states. One without an end is meant to last so."""
    if not recording.complete:
        return
    cut_short = []
    for period in Phases.of(recording).faults:
        fault = period.row.fault
        if period.row.stall_ns:  # The task stalls for its whole time anyway.
            continue
        if period.is_cut_short and (fault.length() or fault.ends_at()):
            cut_short.append(period)
    if cut_short:
        end_s = recording.info.load_end_ns / NS_PER_S
        yield f"{_names(cut_short)} cut short at {end_s:.4g} s, because the run's duration was over"


def _names(faults: Iterable[FaultPeriod]) -> str:
    return abbreviate(list(dict.fromkeys(f'"{fault.row.name}"' for fault in faults)))

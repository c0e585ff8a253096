"""What a run has not tried, not checked or not seen, which limits what its pass means.

A report prints these limits as notes. "Not tried" names faults that were left out or had no effect, "Not checked" names
checks that did not run, and "Not seen" names traffic whose messages chaosctl could not label. Other notes tell which
files were damaged, and which settings chaosctl chose during the run.
"""

from collections.abc import Collection, Iterator
from itertools import product

from chaosctl.analysis.checks import DURABILITY
from chaosctl.analysis.facts.damaged_files import damaged_nodes, failed_final_reads, nodes_that_stayed_down
from chaosctl.analysis.facts.leadership import successor_terms
from chaosctl.analysis.facts.phases import Phases
from chaosctl.analysis.facts.trials import has_ended_trial
from chaosctl.analysis.verdict.advice import error_text
from chaosctl.analysis.verdict.checking import skipped_checks
from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.faults.link_faults import Delay
from chaosctl.faults.node_faults import Crash, Disk, Pause
from chaosctl.faults.partition import Partition
from chaosctl.recording.event_types.runner import (
    CallRefused,
    Exited,
    FailoverAwaited,
    FaultLengthened,
    FileDamaged,
    LastRestart,
    NoFileDamaged,
    NotTried,
    OutsideTraffic,
    RateChosen,
    ScenarioLearned,
    StepEnded,
    UnlabelledTraffic,
    UnreadTraffic,
)
from chaosctl.recording.events import events_of
from chaosctl.recording.files.verdict_document import VerdictDocument
from chaosctl.recording.recording import Recording
from chaosctl.reports.timeline.steps import ineffective_faults
from chaosctl.reports.wording.fault_text import describe_damage
from chaosctl.support.text import as_clause, printable
from chaosctl.support.units import NS_PER_S

MAX_LISTED_DAMAGES = 3


def untested_notes(recording: Recording, *, tried_elsewhere: Collection[str] = ()) -> list[str]:
    """Return a sentence for each reason why faults, checks, operations or traffic were left out.

    `tried_elsewhere` names the faults that need no note, because another run covers them.
    """
    untried = {name: why for name, why in not_tried(recording).items() if name not in tried_elsewhere}
    notes = [*_adaptations(recording), *blind_spots(recording)]
    for title, reasons in (not_checked(recording) | {"Not tried": untried}).items():
        for why in dict.fromkeys(reasons.values()):
            names = ", ".join(name for name in reasons if reasons[name] == why)
            notes.append(f"{title}: {names} ({as_clause(why)}).")
    return list(map(printable, notes))


def largest_gaps(recording: Recording) -> str:
    """Return a line with the main kinds of fault that a service did not get, and whether no failover was observed.

    It is empty if there is no such gap. Only a change of the leader shows a failover, because requests also succeed
    again when a primary gives up on its standby.
    """
    info = recording.info
    if info.subject_kind != "service" or has_ended_trial(recording):  # A file of trials cannot have such faults.
        return ""
    gaps = []
    if missing := _missing_kinds(recording):
        *others, last = missing
        gaps.append(f"no {', '.join(others)} or {last}" if others else f"no {last}")
    has_several_nodes = len(set(info.nodes) - set(info.service.server_nodes)) > 1
    if has_several_nodes and not _has_failed_over(recording):
        gaps.append("no failover was observed")
    return f"Gaps: {'; '.join(gaps)}." if gaps else ""


def not_checked(recording: Recording) -> dict[str, dict[str, str]]:
    """Return the default checks that do not fit this run, each with the reason, by their title in a report."""
    why = 'they need terms: if the leader reports its term, add extract = "term" to `leader`'
    without_terms = (
        {} if recording.info.service.has_terms else dict.fromkeys(("election-safety", "monotonic-terms"), why)
    )
    skipped = skipped_checks(recording)
    skipped.pop(DURABILITY, None)  # The row about consistency says that.
    return {"Not checked": without_terms, "Not applicable": skipped}


def waiver_notes(verdict: VerdictDocument | None) -> list[str]:
    """Return a sentence about the checks that only an accepted loss has violated, if there are any."""
    if verdict is None or not verdict.waived:
        return []
    why = next(iter(verdict.waived.values()))
    return [printable(f"Waived: {', '.join(verdict.waived)} ({why}).")]


def not_tried(recording: Recording) -> dict[str, str]:
    """Return the faults that had no effect or were left out, each with the reason."""
    reasons = ineffective_faults(recording) | {event.fault: event.why for event in events_of(recording, NotTried)}
    if steps := events_of(recording, StepEnded):
        # Clients hold back an operation such as dequeue during faults, so that the queue has a backlog.
        why = "availability then covers only the other operations"
        reasons = {f"{operation} during faults": why for operation in steps[0].held_back} | reasons
    return reasons


def blind_spots(recording: Recording) -> Iterator[str]:
    """Yield a sentence for each thing that may have hidden a bug from the faults and the checks that did run.

    The sentences may contain control characters, so the caller must pass them through `printable`.
    """
    if events_of(recording, ScenarioLearned):
        yield "Not checked: the data and effects of the scenario. `chaosctl explore` finds lost or duplicate work."
    yield from _damage_notes(recording)
    yield from _sync_error_notes(recording)
    if (used_up_ns := recording.info.load.canaries_used_up_ns) is not None:
        yield (
            f"Not seen: a loss after {used_up_ns / NS_PER_S:.1f} s that later writes hide, because all canary keys "
            "were used up. Raise workload.options.canaries."
        )
    if recording.info.service.has_small_text_values:
        advice = 'If the service stores text, set workload.options.value_size = "8KiB".'
        yield f"Not tried: large values (all were a few bytes). {advice}"
    yield from (f"Not seen: {traffic.why}" for traffic in events_of(recording, UnlabelledTraffic))
    yield from (event.why for event in events_of(recording, CallRefused, OutsideTraffic, UnreadTraffic))


def _missing_kinds(recording: Recording) -> list[str]:
    """Return those of the faults that every deployment meets sooner or later, which this run has not injected."""
    faults = [row.fault for row in recording.faults if row.phase == "applied"]
    stops = {fault.stop_kind for fault in faults if isinstance(fault, Crash)}
    stops |= {restart.stop for restart in events_of(recording, LastRestart)}
    is_covered = {
        "crash": "crash" in stops or "power cut" in stops,
        "partition": any(isinstance(fault, Partition) for fault in faults),
        "graceful shutdown": "graceful shutdown" in stops,
        "power cut": "power cut" in stops,
        "pause": any(isinstance(fault, Pause) for fault in faults),
        "delay": any(isinstance(fault, Delay) for fault in faults),
    }
    if len(recording.info.nodes) == 1:  # It has no links to other nodes.
        del is_covered["partition"], is_covered["delay"]
    return [kind for kind in is_covered if not is_covered[kind]]


def _has_failed_over(recording: Recording) -> bool:
    since_ns = Phases.of(recording).faults_start_ns
    return since_ns is not None and any(term.start_ns >= since_ns for term in successor_terms(recording))


def _adaptations(recording: Recording) -> Iterator[str]:
    """Yield a sentence for each setting that chaosctl chose during the run: the rate, and the length of faults."""
    for chosen in events_of(recording, RateChosen):
        unit = "iterations of the scenario" if events_of(recording, ScenarioLearned) else "operations"
        yield f"From the warm-up, chaosctl chose workload.rate = {chosen.rate:g} ({unit} per second)."
    if lengthened := events_of(recording, FaultLengthened):
        last = lengthened[-1]
        failover_s, length_s = last.failover_ns / NS_PER_S, last.length_ns / NS_PER_S
        why = f"A failover took {failover_s:.1f} s" if failover_s else "No step measures a failover"
        yield f"{why}, so chaosctl made faults last up to {length_s:.1f} s, long enough to be detected."
    waits = events_of(recording, FailoverAwaited)
    if served := [_wait_text(wait) for wait in waits if wait.has_served]:
        yield f"chaosctl extended {', '.join(served)} until requests through the other nodes succeeded."
    if in_vain := [_wait_text(wait) for wait in waits if not wait.has_served]:
        yield (
            f"Requests through the other nodes still failed at the end of {', '.join(in_vain)}. If a failover takes "
            'longer, raise recovery_timeout. If there is none, promise = "no-failover" saves this wait.'
        )


def _wait_text(wait: FailoverAwaited) -> str:
    return f"{wait.fault} ({wait.length_ns / NS_PER_S:.1f} s)"


def _damage_notes(recording: Recording) -> Iterator[str]:
    """Yield which files were damaged, and what became of their nodes. A damaged node is allowed to stop serving."""
    for node in sorted(damaged_nodes(recording)):
        damages = [event for event in events_of(recording, FileDamaged) if event.node == node]
        clauses = [describe_damage(damage) for damage in damages[:MAX_LISTED_DAMAGES]]
        if len(damages) > MAX_LISTED_DAMAGES:
            clauses.append(f"and {len(damages) - MAX_LISTED_DAMAGES} more")
        text = f"Damaged: {'; '.join(clauses)}."
        if not recording.complete:
            yield text
        elif node in nodes_that_stayed_down(recording):
            exits = [each for each in events_of(recording, Exited) if each.node == node and each.time > damages[0].time]
            cause = next((f": {each.error}" for each in reversed(exits) if each.error), ".")
            yield f"{text} {node} stayed down, which is allowed{cause}"
        elif failed := failed_final_reads(recording, node):
            yield f"{text} {node} did not serve every final read, which is allowed ({error_text(failed[-1])})."
        else:
            yield f"{text} {node} was up at the end."
    spared = {event.node for event in events_of(recording, NoFileDamaged) if event.reason == "no-minority"}
    if spared:
        yield f"Not tried: damage to a file of {', '.join(sorted(spared))} (only a minority may be damaged in a run)."


def _sync_error_notes(recording: Recording) -> Iterator[str]:
    """Yield a note if the run made the syncs of a real program fail, but never cut its power meanwhile.

    A program that ignores a failed sync seems to work, because it can still read what it wrote. Only a power cut on the
    same node takes the unsynced data away, and so reveals the bug.
    """
    if recording.info.subject_kind != "service":
        return
    errors, cuts = [], []
    for period in Phases.of(recording).faults:
        fault = period.row.fault
        if isinstance(fault, Disk) and fault.mode == "fsync-error":
            errors.append(period)
        elif isinstance(fault, Crash) and fault.disk == POWER_CUT:
            cuts.append(period)
    if not errors:
        return
    for error, cut in product(errors, cuts):
        is_during_error = error.start_ns <= cut.start_ns <= error.end_ns
        if is_during_error and set(error.row.targets) & set(cut.row.targets):
            return

    when = " and `at`" if recording.info.setup.waits_for_recovery else ", before that fault ends"
    yield (
        f"Not tried: a power cut during {errors[0].row.name}, which shows whether a failed fsync was ignored. "
        f'Add a crash with disk = "{POWER_CUT}" and the same `target`{when}.'
    )

"""The sentence that tells how many acknowledged writes a run has lost.

A check stops at the first wrong answer, which is often a stale read. A reader must first learn of the worst anomaly:

    At least 19 acknowledged writes are lost. n1 acknowledged at least one of them during isolate-n1.
"""

from chaosctl.analysis.facts.phases import Phases
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.facts.visibility.accesses import kept_somewhere
from chaosctl.analysis.verdict.blame import describe_blamed
from chaosctl.analysis.verdict.losses import are_one_cause, main_losses
from chaosctl.faults.wording import name_nodes
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.support.text import plural


def loss_sentence(run: StoredRun) -> str:
    """Return how many acknowledged writes are lost, and where and when if that is known, or "" if none is."""
    lost = overall_value(run, "lost-writes")
    if lost is None or not lost.value:
        return ""
    count = int(lost.value)
    at_least = "At least " if lost.is_lower_bound else ""
    verb = "is" if count == 1 else "are"
    writes = f"{at_least}{count} acknowledged {plural(count, 'write')} {verb} lost"
    return join_nonempty(" ", f"{writes}{_where_lost(run.recording)}.", _when_lost(run))


def _where_lost(recording: Recording) -> str:
    """Return words such as " on n3" if only some nodes have lost the writes, and otherwise "".

    Every lost write must still exist on another node, which means that the replicas have diverged.
    """
    visibility = visibility_of(recording)
    if not visibility.lost or visibility.is_guess:
        return ""
    lost_everywhere = visibility.lost - kept_somewhere(visibility.lost, visibility.reads)
    if lost_everywhere:
        return ""
    finals = (read for read in visibility.reads if read.call.invoked.final)
    nodes = {read.call.node for read in finals if not visibility.lost.isdisjoint(read.missed)}
    return f" on {name_nodes(sorted(nodes))}" if nodes else ""


def _when_lost(run: StoredRun) -> str:
    """Return a sentence that ties a lost write to its fault, or "" if the run does not show which fault."""
    recording = run.recording
    losses = main_losses(recording)
    if not losses or not Phases.of(recording).faults:
        return ""
    write, read, faults = losses[0]
    which_write = "it" if len(visibility_of(recording).lost) == 1 else "at least one of them"
    if not faults:
        return f"Reads missed {which_write} before any fault."
    if not are_one_cause(recording, faults):
        return ""
    # A step with several crashes may go on after the read.
    fault = next((each for each in reversed(faults) if each.start_ns <= read.ended_ns), faults[-1])
    if fault.start_ns <= write.ended_ns < fault.end_ns:
        return f"{write.node} acknowledged {which_write} during {fault.row.name}."
    return f"Reads missed {which_write} after {describe_blamed(fault, recording)}."

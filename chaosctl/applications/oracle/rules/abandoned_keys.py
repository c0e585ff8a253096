"""Has a fault left a Redis key behind that keeps later requests out for good, such as a lock without an expiry?

    SETNX lock:export       the key exists,
    EXPIRE lock:export      a fault strikes here,
    DEL lock:export         and nothing will ever remove the key

A key is *abandoned* if it goes away without a fault, and stays without an expiry after one. That alone may be harmless,
so it is a difference to review. But if a later request fails as well, the user need not be asked.
"""

from itertools import chain

from chaosctl.applications.oracle.rules.anomalies import AnomalyType, TrialAnomaly
from chaosctl.applications.oracle.rules.endings import TrialAnalysis
from chaosctl.applications.records.changes import Change, Moment
from chaosctl.applications.reference.behavior import is_like
from chaosctl.applications.reference.table_names import is_among

STAYS_LOCKED = AnomalyType(
    "stays locked", "After a fault in {request}, the key {subjects} stays without an expiry, and {victim}."
)

ADVICE = "Without a fault, that key goes away. Give it an expiry in the command that creates it, as SET NX EX does."


def no_abandoned_key_blocks(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """No abandoned key makes a later request fail, be it a new request or the client's retry."""
    keys = _abandoned_keys(analysis)
    return _blocking_new_requests(keys, analysis) or _blocking_retry(keys, analysis)


def _abandoned_keys(analysis: TrialAnalysis) -> list[Change]:
    """Return the new keys without an expiry that the requests also write without a fault, but then never leave so."""
    if analysis.trial.not_injected_reason:
        return []
    new_keys = [change for change in analysis.trial.changes if change.store == "redis" and change.verb == "new"]
    return [key for key in new_keys if not key.expires and _usually_goes_away(key.table, analysis)]


def _usually_goes_away(name: str, analysis: TrialAnalysis) -> bool:
    warm_up = analysis.warm_up
    if is_among(name, warm_up.polled):  # That is a queue, whose job may only be late.
        return False
    is_written = any(is_among(name, warm_up.request(request).writes) for request in analysis.trial.requests)
    usual_changes = chain.from_iterable(run.changes for run in analysis.reference.runs)
    own_changes = [change for change in usual_changes if change.table == name]
    return is_written and all(change.verb == "gone" or change.expires for change in own_changes)


def _blocking_new_requests(keys: list[Change], analysis: TrialAnalysis) -> TrialAnomaly | None:
    """Blame the keys that requests share, if the probes failed. What a restart repairs was a state of the program."""
    outage = analysis.trial.outage
    shared = sorted({key.table for key in keys if "{id}" not in key.table})
    if not shared or outage is None or outage.did_restart_help or not outage.has_failed_request:
        return None
    doubt = "chaosctl waited only briefly for the key to go away." if analysis.trial.recovery.is_cut_short else ""
    facts = {"victim": "later requests fail"}
    return TrialAnomaly(STAYS_LOCKED, subjects=shared, facts=facts, details=[outage.what, ADVICE], doubt=doubt)


def _blocking_retry(keys: list[Change], analysis: TrialAnalysis) -> TrialAnomaly | None:
    """Blame the keys of the request itself, such as "lock:{id}", if its retry was rejected. No probe meets those."""
    trial = analysis.trial
    own = [key for key in keys if _is_per_request(key) and not _has_time(key)]
    names = sorted({key.table for key in analysis.reference.without_ignored(own)})
    if not names or trial.waiting.pending or not _is_retry_locked_out(keys, analysis):
        return None
    facts = {"victim": f"the client's retry is rejected with status {trial.answers[-1].status}"}
    return TrialAnomaly(STAYS_LOCKED, subjects=names, facts=facts, details=[ADVICE])


def _is_per_request(key: Change) -> bool:
    return "{id}" in key.table or "*" in key.table


def _has_time(key: Change) -> bool:
    """Return whether a key holds a time. A later retry may then take the lock over, and nothing has waited for that."""
    return any(isinstance(new, Moment) for _old, new in key.cells.values())


def _is_retry_locked_out(keys: list[Change], analysis: TrialAnalysis) -> bool:
    """Return whether a retry was rejected, and not just because the first attempt had done the work."""
    trial, name = analysis.trial, analysis.request.name
    if not (trial.is_retried and trial.answers[-1].is_refusal and analysis.has_failed[-1]):
        return False
    answers_to_repeat = [run.answers[1] for run in analysis.reference.runs_of([name, name], "twice")]
    has_done_work = any(change not in keys for change in analysis.actual)
    return not (has_done_work and is_like(trial.answers[-1], answers_to_repeat))

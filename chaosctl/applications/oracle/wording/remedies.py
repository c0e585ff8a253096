"""How is such a bug usually fixed? The answer is the *remedy* of a finding.

A wrong remedy is worse than no remedy, so a finding gets a remedy only if the evidence fits. A question to the user
gets no remedy, because the behavior may be intended.

A *symptom* is what is wrong after a trial. Its `kind` says how the data or the program looks, such as "doubled" or
"stuck". Its `harm` says what that means for the client, such as NOT_ATOMIC if a failed request has left data. Its
`subjects` are the wrong tables, keys and stubs. A *commit* is any message that asks for a lasting change.
"""

from typing import NamedTuple

from chaosctl.applications.oracle.rules.anomalies import SymptomKind
from chaosctl.applications.oracle.rules.harm import DataHarm
from chaosctl.applications.oracle.wording.symptoms import Symptom
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.records.warm_up import KnownRequest, UsualMessage, WarmUp
from chaosctl.applications.reference.table_names import is_among

_ONE_TRANSACTION = "Make these writes in one transaction, and return success only after its commit."
_OUTBOX = "Commit a record of the remaining work with the data (an outbox), and retry that work until it is confirmed."
_ONE_COMMAND = "Make these writes in one command, transaction or script."
_IDEMPOTENCY_KEY = "Give the work an idempotency key, and check and store that key atomically with the effect."
_ONE_CALL = "Let only one attempt claim the work before it calls, and send an idempotency key if the callee takes one."
_UNDO_ONCE = "Make a compensation undo only what was done, and only once: record it in the transaction of its effect."
_ROW_LOCK = "Take a row lock before the read (SELECT ... FOR UPDATE), or let one UPDATE or a unique constraint decide."
_ATOMIC_COMMAND = "Check and write in one atomic command or script, or hold a lock across both."
_CACHE = "If one store is a cache, clear it after the commit and version its keys. Otherwise, hold a lock across both."
_FENCING = (
    "Guard the write with a fencing token or a conditional write, because any lock or lease can expire while in use."
)
_DURABLE = "Make the server fsync before it acknowledges, or keep this data in one that does."
_LATE_ACK = "Mark or acknowledge a job only after its work is done, and commit the job with its data (an outbox)."
_BARRIER = "Make a compensation undo only what was done, and leave a record that rejects the step if it arrives later."
_DECISION = "Log the decision before the second phase, and resolve each prepared branch from it on recovery."
_ONE_LEADER = (
    "Let a replica be leader only while the store confirms its lease, and guard its writes with a fencing token."
)
_ONE_OUTCOME = "Let the check-back store its decision in a row that makes the late transaction fail."
_CURSOR = "Let the reader mark each row as done, because rows can be committed out of key order."

_BY_KIND: dict[SymptomKind, str] = {
    "harms others": "Limit each cleanup and recovery to the rows of its own request.",
    "stuck": "Reconnect after an error, give each wait a timeout, and release connections and locks on every path.",
    "in doubt": _DECISION,
    "repeats a part": _IDEMPOTENCY_KEY,
    "deadlock": "Take locks in the same order everywhere, and retry the transaction after a deadlock.",
    "refused": "Retry the transaction after a conflict, or return 409.",
    "hangs": "Set a timeout on that call.",
    "not undone": "Record each step first, retry its compensation until confirmed, and make that idempotent.",
    "unfinished": "Let a recovery job finish or roll back the rows that stay in this state.",
    "stays wrong": "After an error, roll back or discard the connection, and reset what the program keeps in memory.",
}


def remedy_for(symptom: Symptom, trial: Trial, warm_up: WarmUp) -> str:
    """Return the usual fix for a symptom as a sentence, or "" if no remedy clearly fits.

    After a few special cases, we go by how the message was held, then by the kind of symptom, and last by its harm.
    """
    if symptom.is_question:
        return ""
    crashed = warm_up.services.get(trial.fault.failed_service)
    # The crashed server is not durable, and has lost rows of this request or of earlier ones.
    if crashed and crashed.why_it_forgets and symptom.kind in ("harms others", "lost"):
        return _DURABLE
    if symptom.kind == "stuck" and trial.waiting.outage:
        # The work came only after a restart. We cannot tell whether the worker had lost its connection or abandoned a
        # single job, and the two need different fixes.
        return ""
    if symptom.harm is DataHarm.OVERCOMPENSATED:
        return _UNDO_ONCE
    return _for_hold(symptom, trial) or _BY_KIND.get(symptom.kind) or _for_harm(symptom, trial, warm_up)


def _for_hold(symptom: Symptom, trial: Trial) -> str:
    """Return the remedy that follows from how a message was held, if any. That tells more than the damage does.

    A trial may keep a message back `until` some event in the application, such as a compensation, a timer or a poll.
    """
    has_outlasted_lock = trial.hold.expired_lock or trial.has_stalled_leader
    if has_outlasted_lock and symptom.kind in ("race", "doubled"):
        return _FENCING
    is_leader_healthy = trial.is_failover and not trial.has_stalled_leader
    if is_leader_healthy and symptom.kind == "doubled":  # A second replica has worked beside the leader.
        return _ONE_LEADER
    has_event_come = not trial.hold.not_outlasted
    came_after_compensation = trial.until == "compensation" and has_event_come
    if came_after_compensation and symptom.kind in ("not undone", "unfinished"):
        return _BARRIER
    # A timer gave the transaction up, which then committed all the same. That explains wrong data, but no blocking.
    if trial.until == "timer" and has_event_come and symptom.kind not in ("stuck", "deadlock"):
        return _ONE_OUTCOME
    # A reader has polled a later row first, and so has skipped the held row.
    if trial.until == "poll" and symptom.kind == "race":
        return _CURSOR
    return ""


class _Footprint(NamedTuple):
    """What the requests of a trial send and commit without a fault."""

    messages: list[UsualMessage]
    commits: list[UsualMessage]
    uses_one_store: bool
    """Whether one program makes all commits, on one server."""

    @property
    def has_separate_commits(self) -> bool:
        """Whether there are several commits where one would do."""
        return self.uses_one_store and len(self.commits) > 1


def _footprint_of(trial: Trial, warm_up: WarmUp) -> _Footprint:
    messages: list[UsualMessage] = []
    for name in trial.requests:
        messages += warm_up.request(name).messages
    commits = [message for message in messages if message.commits and not message.is_answer]
    links = {(message.source, message.dest) for message in commits}
    uses_one_store = len(links) == 1 and warm_up.role_of(commits[0].dest) == "server"
    return _Footprint(messages, commits, uses_one_store)


def _for_harm(symptom: Symptom, trial: Trial, warm_up: WarmUp) -> str:
    """Return the remedy that suits the request's stores, because a transaction helps only within one database."""
    footprint = _footprint_of(trial, warm_up)
    # If the loser of a race has left half of its work, it needs a transaction rather than a lock.
    lacks_transaction = symptom.harm is DataHarm.NOT_ATOMIC and footprint.has_separate_commits
    if trial.race and not lacks_transaction:
        return _for_race(symptom, footprint.messages)
    if symptom.harm is DataHarm.DOUBLED:
        are_only_calls_doubled = all(warm_up.role_of(name) == "stub" for name in symptom.subjects)
        return _ONE_CALL if are_only_calls_doubled else _IDEMPOTENCY_KEY

    # A value that is merely wrong normally gets no remedy, because it may as well come from a fallback or a job that
    # ran again. It counts as missing work only if an error has interrupted a request with several commits.
    was_interrupted = symptom.harm is DataHarm.WRONG and footprint.has_separate_commits and trial.answers[0].is_error
    if symptom.harm in (DataHarm.LOST, DataHarm.NOT_ATOMIC) or was_interrupted:
        return _for_missing_work(symptom, footprint, warm_up.request(trial.requests[0]))
    return ""


def _for_missing_work(symptom: Symptom, footprint: _Footprint, request: KnownRequest) -> str:
    if any(commit.is_prepare for commit in footprint.commits):  # The request uses two-phase commit.
        return _DECISION
    if footprint.uses_one_store:
        if footprint.commits[0].is_sql:
            return _ONE_TRANSACTION
        return _ONE_COMMAND if footprint.has_separate_commits else ""
    if symptom.kind == "doubled":  # A failed attempt has left extra rows, and the remedies below only prevent losses.
        return ""
    return _LATE_ACK if request.is_async else _OUTBOX


def _for_race(symptom: Symptom, messages: list[UsualMessage]) -> str:
    if not any(message.is_sql for message in messages):
        return _ATOMIC_COMMAND
    written_keys: set[str] = set()
    for message in messages:
        if not message.is_sql:
            written_keys.update(message.writes)
    are_only_keys_wrong = written_keys and all(is_among(subject, written_keys) for subject in symptom.subjects)
    return _CACHE if are_only_keys_wrong else _ROW_LOCK

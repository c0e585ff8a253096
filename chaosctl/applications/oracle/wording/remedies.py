"""The usual remedy for each kind of symptom. A question has none, because it may be no bug."""

from chaosctl.applications.oracle.wording.symptoms import Symptom, SymptomKind
from chaosctl.applications.records.trials import Trial, UsualMessage, WarmUp
from chaosctl.applications.reference.behavior import is_among

_ONE_TRANSACTION = "Make these writes in one transaction, and answer with a success only after its commit."
_OUTBOX = "Commit a record of the remaining work with the data (an outbox), and retry that work until it is confirmed."
_ROW_LOCK = "Take a row lock before the read (SELECT ... FOR UPDATE), or let one UPDATE or a unique constraint decide."
_ATOMIC_COMMAND = "Check and write in one atomic command or script, or hold a lock across both."
_CACHE = "If one store is a cache, clear it after the commit and version its keys. Otherwise, hold a lock across both."
_FENCING = "Guard the write with a fencing token or a conditional write, because any lock or lease can be outlasted."
_DURABLE = "Let the server sync to disk before it confirms, or keep this data in one that does."
_LATE_ACK = "Mark or acknowledge a job only after its work is done, and commit the job with its data (an outbox)."
_BARRIER = "Let a compensation undo only what was done, and leave a record that refuses the step if it comes later."
_DECISION = "Store the decision before the second phase, and let a recovery end each prepared branch by it."
_ONE_LEADER = "Let a replica lead only while the store confirms its lease, and guard its writes with a fencing token."
_CURSOR = (
    "Let the reader mark each row as done, because rows can be committed in another order than that of their keys."
)

_BY_KIND: dict[SymptomKind, str] = {
    "harms others": "Limit each cleanup and recovery to the rows of its own request.",
    "stuck": "Reconnect after an error, give each wait a timeout, and release connections and locks on every path.",
    "in doubt": _DECISION,
    "doubled": "Give the work an idempotency key, and store it under a unique constraint together with the effect.",
    "deadlock": "Take locks in the same order everywhere, and retry the transaction after a deadlock.",
    "refused": "Retry the transaction after a conflict, or answer with 409.",
    "hangs": "Set a timeout on that call.",
    "not undone": "Record each step first, retry its compensation until confirmed, and make that idempotent.",
    "unfinished": "Let a recovery job finish or undo the rows that stay in this state.",
    "stays wrong": "After an error, roll back or discard the connection, and reset what the program keeps in memory.",
}


def remedy_for(symptom: Symptom, trial: Trial, warm_up: WarmUp) -> str:
    """Return one sentence, or "" for a question."""
    if symptom.is_question:
        return ""
    crashed = warm_up.services.get(str(trial.fault.get("target")))
    if crashed and crashed.why_it_forgets and symptom.kind in ("harms others", "lost"):
        return _DURABLE
    return _for_hold(symptom, trial) or _BY_KIND.get(symptom.kind) or _for_atomicity(symptom, trial, warm_up)


def _for_hold(symptom: Symptom, trial: Trial) -> str:
    """A late message tells more about the mistake than its damage does."""
    if symptom.kind in ("race", "doubled") and (trial.hold.expired_lock or trial.has_stalled_leader):
        return _FENCING
    if symptom.kind == "doubled" and trial.is_failover and not trial.hits_active_replica:
        return _ONE_LEADER
    if symptom.kind in ("not undone", "unfinished") and trial.until == "compensation" and not trial.hold.not_outlasted:
        return _BARRIER
    return _CURSOR if symptom.kind == "race" and trial.until == "poll" else ""


def _for_atomicity(symptom: Symptom, trial: Trial, warm_up: WarmUp) -> str:
    """A transaction or a row lock helps only within one database."""
    messages = [message for name in trial.requests for message in warm_up.request(name).messages]
    commits = [message for message in messages if message.commits and not message.is_answer]
    if trial.race:
        return _for_race(symptom, messages)
    if any(message.is_prepare for message in commits):
        return _DECISION
    if len({(each.source, each.dest) for each in commits}) == 1 and commits[0].is_sql:
        return _ONE_TRANSACTION
    return _LATE_ACK if warm_up.request(trial.requests[0]).is_async else _OUTBOX


def _for_race(symptom: Symptom, messages: list[UsualMessage]) -> str:
    if not any(message.is_sql for message in messages):
        return _ATOMIC_COMMAND
    keys = {key for message in messages if not message.is_sql for key in message.writes}
    return _CACHE if keys and all(is_among(subject, keys) for subject in symptom.subjects) else _ROW_LOCK

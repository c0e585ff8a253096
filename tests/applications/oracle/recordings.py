"""Builds small recordings of trials, from rows as a database has them.

shop = app([new("payments", amount=5)])             # What PAY does in each reference run.
shop.fault([new("payments", amount=5)] * 2).verdict()      # "doubled: payments"
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

import msgspec

from chaosctl.applications.experiment.trials import (
    ANOTHER_USER,
    ITSELF,
    TRIALS,
    TrialTable,
)
from chaosctl.applications.oracle.judge import Judgement, judge_trials
from chaosctl.applications.oracle.next_step import reason_to_wait
from chaosctl.applications.records.changes import CALL_LABEL, Change
from chaosctl.applications.records.encoding import encode
from chaosctl.applications.records.trials import (
    Answer,
    FirstAttempt,
    HoldResult,
    Injection,
    Observation,
    ReferenceRun,
    ScenarioResult,
    Trial,
    Waiting,
)
from chaosctl.applications.records.warm_up import KnownEffect, KnownRequest, KnownService, UsualMessage, WarmUp
from chaosctl.applications.reference.cells import Flattener
from chaosctl.applications.reference.rows import change_of
from chaosctl.recording.recording import ContractInfo, Recording
from chaosctl.recording.records import EventRow
from tests.analysis.checks.recording_builder import RecordingBuilder

NOW_S = 1_800_000_000
OWN_ID, EARLIER_ID, LATE_ID = "u1aaaaaaaaaaaaaa", "u2bbbbbbbbbbbbbb", "u3cccccccccccccc"
FLATTENER = Flattener(own_ids=[OWN_ID], all_ids=[OWN_ID, EARLIER_ID, LATE_ID], now_s=NOW_S, unsettled_ids=[LATE_ID])

PAY, CANCEL = "POST /pay", "POST /cancel"
OK, CONFLICT, UNAUTHORIZED = Answer(status="200"), Answer(status="409"), Answer(status="401")
ERROR = Answer(status="500", is_error=True)

RESET = {"kind": "reset", "when": {"from": "db", "to": "api", "message": "answer to COMMIT"}}
AT_COMMIT = {"from": "api", "to": "db", "message": "COMMIT"}
HOLD = {"kind": "hold", "when": AT_COMMIT, "until": "timeout"}
RACE = {"kind": "race", "when": AT_COMMIT, "against": ITSELF}
CRASH = {"kind": "crash", "target": "api", "restart_after": "10ms"}
FAILOVER = {"kind": "failover", "when": AT_COMMIT | {"from": "worker"}, "target": "worker", "by": "pause"}


def table_of(keys, request=PAY) -> TrialTable:
    """Return the trial that has these keys in a file."""
    return TRIALS[keys["kind"]].model_validate({"request": request} | keys)


SERVICES = {
    "api": KnownService(role="api"),
    "worker": KnownService(role="worker"),
    "db": KnownService(role="server", is_readable=True),
    "broker": KnownService(role="server", why_it_forgets="It keeps nothing on disk."),
    "bank": KnownService(role="stub"),
}


# Changes.


def new(table, store="table", **row) -> Change:
    return change_of(FLATTENER, store, table, None, row)


def gone(table, store="table", **row) -> Change:
    return change_of(FLATTENER, store, table, row, None)


def changed(table, **columns) -> Change:
    """A column that changes has a tuple of its old and its new value."""
    pairs = {name: value if isinstance(value, tuple) else (value, value) for name, value in columns.items()}
    return change_of(
        FLATTENER, "table", table, *({name: pair[side] for name, pair in pairs.items()} for side in (0, 1))
    )


def key(name, old, value, *, expires=False, is_fleeting=True) -> Change:
    rows = (None if each is None else {"expires": expires, "value": each} for each in (old, value))
    return msgspec.structs.replace(
        change_of(FLATTENER, "redis", name, *rows), expires=expires, is_fleeting=expires and is_fleeting
    )


def call(stub="bank", idempotency_key=0, store="call", **body) -> Change:
    change = new(stub, store, body=body)
    change.cells[CALL_LABEL] = None, "POST /charges"
    change.idempotency_key = idempotency_key
    return change


def mail(**body) -> Change:
    return call("smtp", store="mail", **body)


def effect(name, request_id=OWN_ID) -> Change:
    return new(name, "effect", id=request_id)


def message(source="api", dest="db", label="SELECT", **fields) -> UsualMessage:
    return UsualMessage(source=source, dest=dest, label=label, **fields)


COMMIT = message(label="CALL pay", writes=["pay()"], commits=True)

# Runs.

PHASES = {
    "hold": HoldResult,
    "injection": Injection,
    "observation": Observation,
    "first_attempt": FirstAttempt,
    "waiting": Waiting,
    "scenario": ScenarioResult,
}


def trial_with(**fields) -> Trial:
    """Return a trial, with each field in the first phase that has one of that name."""
    for name, phase in PHASES.items():
        own = {field: fields.pop(field) for field in phase.__struct_fields__ if field in fields}
        fields.setdefault(name, phase(**own))
    return Trial(**fields)


Changes = list[Change] | Callable[[int], list[Change]]
"""Those of every reference run, or a function of the reference run's number."""


@dataclass(frozen=True)
class Run:
    """The records of one instance. Each method returns a copy with more of them."""

    warm_up: WarmUp
    reference_runs: tuple[ReferenceRun, ...] = ()
    restarts: dict[str, list[Change]] = field(default_factory=dict)
    trials: tuple[Trial, ...] = ()
    ignore: Sequence[str] = ()
    matters: Sequence[str] = ("*",)
    """Most tests are about what differs, and not about what the user has declared."""
    other_events: tuple[tuple[str, dict], ...] = ()

    def with_reference_runs(self, requests, changes: Changes, *answers, race=None, first=()) -> "Run":
        reference_runs = [
            ReferenceRun(
                requests=requests,
                race=race,
                answers=list(answers or [OK] * len(requests)),
                changes=changes(number) if callable(changes) else changes,
                first_changes=list(first),
            )
            for number in range(3)
        ]
        return replace(self, reference_runs=(*self.reference_runs, *reference_runs))

    def twice(self, changes: Changes, *answers, race="twice") -> "Run":
        return self.with_reference_runs([PAY, PAY], changes, *answers, race=race)

    def restarted(self, service, changes) -> "Run":
        return replace(self, restarts=self.restarts | {service: changes})

    def ignoring(self, *patterns) -> "Run":
        return replace(self, ignore=patterns)

    def declaring(self, *patterns) -> "Run":
        return replace(self, matters=patterns)

    def fault(self, changes, *answers, fault=RESET, name="", request=PAY, **fields) -> "Run":
        table = table_of(fault, request)
        trial = trial_with(
            name=name or f"trial {len(self.trials) + 1}",
            fault=table,
            answers=list(answers or [OK] * len(table.requests)),
            changes=changes,
            **fields,
        )
        return replace(self, trials=(*self.trials, trial))

    def race(self, changes, *answers, race="twice", requests=(), **fields) -> "Run":
        requests = requests or (PAY, CANCEL)
        against = {"twice": ITSELF, "two-users": ANOTHER_USER, "together": requests[1]}[race]
        return self.fault(changes, *answers, fault=RACE | {"against": against}, request=requests[0], **fields)

    def recording(self) -> Recording:
        """Return the records as they are read back from JSON."""
        events = [
            ("warmed_up", {"warm_up": self.warm_up}),
            *(("reference_run_ended", {"reference_run": reference_run}) for reference_run in self.reference_runs),
            *(("restart_observed", {"service": name, "changes": rows}) for name, rows in self.restarts.items()),
            *(("trial_ended", {"trial": trial}) for trial in self.trials),
            *self.other_events,
        ]
        rows = [
            EventRow(time=0, node="runner", role="runner", event=name, fields=fields)
            for name, fields in msgspec.json.decode(encode(events))
        ]
        empty = RecordingBuilder().call("pay", 0, 1).recording()
        return replace(
            empty,
            events=rows,
            info=msgspec.structs.replace(empty.info, contract=ContractInfo(mattering_changes=tuple(self.matters))),
        )

    def judgement(self) -> Judgement:
        """Return that of the last trial."""
        return judge_trials(self.recording(), self.ignore, self.matters)[1][-1]

    def unfinished_jobs(self) -> list[str]:
        """Return the tables for whose jobs the runner would wait in the last trial."""
        reference, judgements = judge_trials(self.recording(), self.ignore, self.matters)
        wait = reason_to_wait(judgements[-1].trial, reference)
        return list(wait.unfinished_jobs) if wait else []

    def verdict(self) -> str:
        """Return "pass", "remark", or the symptom, such as "lost: orders". A doubt adds a question mark."""
        judgement = self.judgement()
        symptom, remarks = judgement.symptom, judgement.remarks
        if not symptom:
            return "remark" if remarks else "pass"
        return f"{symptom.kind}{'?' * bool(symptom.doubt)}: {', '.join(symptom.subjects)}".removesuffix(": ")


def app(changes: Changes, answer=OK, request: dict | None = None, others=(), **warm_up) -> Run:
    """Return three reference runs of PAY. `request` has fields of `KnownRequest`, and `warm_up` of `WarmUp`."""
    requests = [KnownRequest(name=PAY, **{"messages": [COMMIT]} | (request or {})), *others]
    return Run(WarmUp(services=SERVICES, requests=requests, **warm_up)).with_reference_runs([PAY], changes, answer)


EFFECTS = {"order": KnownEffect(may_repeat=True), "charge": KnownEffect()}


def effects(orders, charges) -> list[Change]:
    return [effect(name) for name in ["order"] * orders + ["charge"] * charges]


def operation(changes: Changes, **request) -> Run:
    """Return a run of an operation with two declared effects."""
    return app(changes, request={"is_operation": True} | request, effects=EFFECTS)


def with_effects(orders, charges, *answers, request=None) -> Run:
    """Return a trial in which the effects have happened this often. Without a fault, each happens once."""
    return operation(effects(1, 1), **request or {}).twice(effects(2, 2)).fault(effects(orders, charges), *answers)

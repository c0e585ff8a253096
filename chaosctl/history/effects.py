"""Compares the operations that clients sent to an application with the effects that its queries listed.

An effect, such as a payment, is a list of IDs. An outcome is a set of effects. An acknowledged ID must have exactly the
effects of one outcome. Any other ID may also have none. The runner uses this comparison to decide how long to wait.
The check `effects` and the metric `lost-writes` use it on the last reading.

For example, with the only outcome {order, payment}:

    ID   client was told   order   payment
    a    ok                1       1         complete
    b    ok                1       0         incomplete
    c    nothing           0       0         allowed: the request may not have arrived
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

import msgspec

from chaosctl.history.calls import calls_of
from chaosctl.history.event_types.runner import RunnerEvent
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.history.records import NOT_SENT, Operation


class Contract(msgspec.Struct, frozen=True):
    """What the experiment file requires of one operation."""

    effects: list[str]
    exactly_once: list[str]
    """The effects that may list an ID only once."""
    outcomes: dict[str, list[str]]
    """The valid combinations of effects, by name."""
    has_id_in_answer: bool
    """Whether the application chooses the ID, so that a client learns it only from the answer."""

    def repeated(self, counts: Mapping[str, int]) -> list[str]:
        """Return the effects that list an ID more often than they may."""
        return [effect for effect in self.exactly_once if counts[effect] > 1]

    def outcome_with(self, present: set[str]) -> str | None:
        """Return the name of the outcome that has exactly these effects, if any."""
        return next((name for name, effects in self.outcomes.items() if set(effects) == present), None)


class Reading(msgspec.Struct, frozen=True):
    """The results of all queries: the IDs of each effect, and the amount of each kind of pending work."""

    effects: dict[str, list[str]] = {}
    pending: dict[str, int] = {}
    error: str = ""
    """Why a query failed. Then there are no results."""

    @property
    def is_idle(self) -> bool:
        """Whether the application is known to have no work left."""
        return bool(self.pending) and not any(self.pending.values())


Ending = Literal["idle", "deadline", "backlog", "timeout"]
"""Why the final wait ended. `backlog`: the deadline came while missing effects were still arriving."""


class FinalReading(msgspec.Struct, frozen=True):
    """The last reading of a run, and the wait that led to it."""

    contracts: dict[str, Contract]
    reading: Reading
    ending: Ending
    since_ns: int
    until_ns: int
    never_stored: list[str] = []
    """The keys of requests for which no commit reached a server, so that no queue can have their work."""
    overtime_ns: int = 0
    """The part of the wait that only made up for time lost on a busy machine."""

    @property
    def is_conclusive(self) -> bool:
        """Whether a missing effect is lost, and not merely late."""
        return self.ending in ("idle", "deadline")


class EffectsRead(RunnerEvent):
    """The final wait for an application ended."""

    final: FinalReading


class Attempt(NamedTuple):
    """One request with the row that ended it. Retries have the same `key`, which is the value of `{id}`."""

    key: str
    sent_ns: int
    row: Operation


class Trace(NamedTuple):
    """What became of one ID."""

    operation: str
    id: str
    attempt: Attempt | None
    """The request that was acknowledged, or else the first one. None if no client has learned this ID."""
    counts: dict[str, int]
    """How often each effect of the operation lists the ID."""
    outcome: str | None

    @property
    def is_acknowledged(self) -> bool:
        return self.attempt is not None and self.attempt.row.type == "ok"

    @property
    def found(self) -> str:
        """Such as "1 x order, 2 x payment"."""
        return ", ".join(f"{count} x {effect}" for effect, count in self.counts.items())

    @property
    def is_incomplete(self) -> bool:
        """Whether the operation was acknowledged or has some effects, but these form no outcome."""
        return self.outcome is None and (self.is_acknowledged or any(self.counts.values()))


def trace_ids(contracts: Mapping[str, Contract], attempts: Sequence[Attempt], reading: Reading) -> list[Trace]:
    """Return a trace for each ID of each operation that has a contract."""
    listed = {effect: Counter(ids) for effect, ids in reading.effects.items()}
    traces = []
    for operation, contract in contracts.items():
        ids = _known_ids(contract, (attempt for attempt in attempts if attempt.row.f == operation))
        if contract.has_id_in_answer:  # The answer with the ID may have been lost.
            for effect in _own_effects(operation, contracts):
                ids |= {listed_id: None for listed_id in listed[effect] if listed_id not in ids}
        for traced_id, attempt in ids.items():
            counts = {effect: listed[effect][traced_id] for effect in contract.effects}
            present = {effect for effect, count in counts.items() if count}
            traces.append(Trace(operation, traced_id, attempt, counts, contract.outcome_with(present)))
    return traces


@cached_per_recording
def final_reading(recording: Recording) -> FinalReading | None:
    """Return the last reading, or None if the run did not get that far or has no application."""
    events = events_of(recording, EffectsRead)
    return events[-1].final if events else None


@cached_per_recording
def final_traces(recording: Recording) -> list[Trace]:
    """Return the traces of the last reading; none if it is missing or failed."""
    final = final_reading(recording)
    if final is None or final.reading.error:
        return []
    return trace_ids(final.contracts, attempts_of(recording), final.reading)


def attempts_of(recording: Recording) -> list[Attempt]:
    """Return all requests that may have reached the application, including retries."""
    sent = (call for call in calls_of(recording) if call.error not in (NOT_SENT, "connection-refused"))
    return [Attempt(call.invoked.value, call.invoked.time, call.last) for call in sent]


def _known_ids(contract: Contract, attempts: Iterable[Attempt]) -> dict[str, Attempt | None]:
    """Return the IDs that clients know, each with its acknowledged request, or else its first one."""
    ids: dict[str, Attempt | None] = {}
    for attempt in attempts:
        if attempt.row.type == "ok":
            ids[attempt.row.value] = attempt
        elif not contract.has_id_in_answer:
            ids.setdefault(attempt.key, attempt)
    return ids


def _own_effects(operation: str, contracts: Mapping[str, Contract]) -> Iterator[str]:
    """Yield the effects that only this operation has. An unknown ID in a shared effect may belong to another one."""
    shared = {effect for name, other in contracts.items() if name != operation for effect in other.effects}
    return (effect for effect in contracts[operation].effects if effect not in shared)

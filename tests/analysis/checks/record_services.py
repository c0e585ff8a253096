"""The clients of `records` meet models of services, over a network that delays and loses requests and responses."""

import heapq
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from random import Random

from msgspec.structs import replace

from chaosctl.node.messages import ErrorCode
from chaosctl.runner.workloads.operation_log import outcome_of, outcome_without_reply
from chaosctl.runner.workloads.parts.around_faults import AroundFaults
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.repeated_writes import RepeatedWrites
from chaosctl.runner.workloads.records import Records, RecordsOptions
from tests.analysis.checks.record_histories import FINAL_READS_MS
from tests.analysis.checks.recording_builder import RecordingBuilder

CHECKS = (
    "linearizable",
    "eventual-consistency",
    "durability",
    "no-resurrection",
    "unique-ids",
    "at-most-once",
    "list-matches-reads",
)
ROUNDS, ROUND_MS = 60, 12
CRASH_MS = 500
TIMEOUT_MS = 60
OPENING_MS, OPENING_CREATES = 3500, 20


@dataclass
class Service:
    """One copy of the data. `ids` says which ID a create gets, and `on_missing` what an update of no record does."""

    ids: str = "fresh"
    on_missing: str = "refuse"
    retried: tuple[str, ...] = ("create", "update")
    repeat_share: float = 0
    """The share of deletes and updates that a proxy sends twice, because it has lost the first response."""
    bug: str = ""
    values: dict[int, int] = field(default_factory=dict)
    deleted: dict[int, int] = field(default_factory=dict)
    applied: dict[int, int] = field(default_factory=dict)
    """The ID of the record to which each value was written. The value stands for the idempotency key."""
    unlisted: set[int] = field(default_factory=set)
    last_id: int = 0
    first_values: dict[int, int] = field(default_factory=dict)
    """By ID: the value of the create of its latest record."""
    revived: set[int] = field(default_factory=set)
    """The records that an update has brought back, by the value of their create."""

    def serve(self, request: dict, *, existed_at_arrival: bool = False) -> dict:
        f, key = request["type"], request.get("key")
        ok = {"type": f"{f}_ok"}
        if f == "list":
            return ok | {"values": [value for key, value in self.values.items() if key not in self.unlisted]}
        if f in self.retried and request["value"] in self.applied:
            return ok | {"id": self.applied[request["value"]]}
        if f == "create":
            key = self._new_id()
            self.first_values[key] = request["value"]
        elif f == "update" and key not in self.values and self._overlooks_delete(key, existed_at_arrival):
            self.revived.add(self.first_values[key])
        elif key not in self.values and (f, self.on_missing) != ("update", "upsert"):
            is_ignored = f != "read" and self.on_missing == "ignore"
            return ok if is_ignored else {"type": "error", "code": int(ErrorCode.KEY_DOES_NOT_EXIST)}
        if f == "read":
            return ok | {"value": self.values[key]}
        if f == "delete":
            self.deleted[key] = self.values.pop(key)
            self.revived.discard(self.first_values.get(key))
            self.applied = {value: holder for value, holder in self.applied.items() if holder != key}
            return ok
        self.values[key] = request["value"]
        self.applied[request["value"]] = key
        return ok | {"id": key}

    def _overlooks_delete(self, key: int, existed_at_arrival: bool) -> bool:
        return {"checks too early": existed_at_arrival, "never checks": key in self.deleted}.get(self.bug, False)

    def _new_id(self) -> int:
        self.last_id += 1
        if self.ids == "highest":
            return max(self.values, default=0) + 1
        if self.ids == "lowest":
            return next(number for number in count(1) if number not in self.values)
        return self.last_id

    def crash(self) -> None:
        match self.bug:
            case "forgets deletes":
                self.values |= self.deleted
            case "forgets records":
                self.values.clear()
            case "forgets updates":
                self.values = {key: self.first_values[key] for key in self.values}
            case "forgets its last ID":
                self.last_id = min(self.values) - 1
            case "forgets requests":
                self.applied.clear()
            case "forgets its index":
                self.unlisted = set(self.values)


class Simulation:
    """Runs the workload in virtual time, in ms. The service crashes once, and is back at once."""

    def __init__(self, service: Service, seed: int) -> None:
        self.service = service
        self.random = Random(seed)
        promises_to_refuse = service.on_missing != "upsert"
        options = {
            "retried": service.retried,
            "create_retries": 2,
            "update_retries": 2 * ("update" in service.retried),
            "update_refuses_deleted": promises_to_refuse,
            "races_deletes": promises_to_refuse,
        }
        self.workload = Records(RecordsOptions(**options), ("n1",), {})
        self.history = RecordingBuilder(
            nodes=1, subject_kind="service", paging="none", workload="records", facts=self.workload.options.facts()
        )
        self._now_ms = 0.0
        self._queue: list[tuple[float, int, Callable[[], object]]] = []
        self._order = count()
        self._written: Counter[int] = Counter()  # By record: the writes that were sent, and not acknowledged.
        self._acknowledged: set[int] = set()

    def run(self) -> RecordingBuilder:
        for number in range(ROUNDS):
            self._after(number * ROUND_MS, self._race if number % 2 else self._load)
        self._after(CRASH_MS, self._crash)
        return self._finish().fault(CRASH_MS, CRASH_MS + 1, kind="crash", targets=["n1"])

    def run_opening(self) -> RecordingBuilder:
        """Send only the first groups of a plan, beside a few creates that may take the ID of a deleted record."""
        for number in range(OPENING_CREATES):
            self._after(number * OPENING_MS / OPENING_CREATES, lambda: self._send(self.workload.create()))
        self._send_next_group(self.workload.opening(4, self.random))
        return self._finish()

    def _send_next_group(self, groups) -> None:
        if group := next(groups, None):
            for invocation in group:
                self._send(invocation)
            self._after(TIMEOUT_MS + 1, lambda: self._send_next_group(groups))

    def _finish(self) -> RecordingBuilder:
        self._after(FINAL_READS_MS, lambda: [self._send(read) for read in self.workload.final()])
        while self._queue:
            self._now_ms, _, action = heapq.heappop(self._queue)
            action()
        return self.history

    def _after(self, delay_ms: float, action: Callable[[], object]) -> None:
        heapq.heappush(self._queue, (self._now_ms + delay_ms, next(self._order), action))

    def _race(self) -> None:
        for invocation in self.workload.part(AroundFaults).race(4, self.random):
            self._send(invocation)

    def _load(self) -> None:
        for invocation in [
            self.workload.next(0, self.random),
            *self.workload.part(AroundFaults).last_writes(3, self.random),
        ]:
            self._send(invocation)
            if twin := self.workload.part(RepeatedWrites).twin(invocation, self.random):
                self._send(twin)

    def _crash(self) -> None:
        self.workload.part(AroundFaults).saw_fault(is_start=True)
        self.service.crash()
        if self.service.bug == "loses one record":
            self._lose_one_record()

    def _lose_one_record(self) -> None:
        """Lose the newest record whose writes were all acknowledged, so that nothing can excuse the loss."""
        names = {self.service.first_values[key]: key for key in self.service.values}
        name = max(name for name in names if name in self._acknowledged and not self._written[name])
        del self.service.values[names[name]]

    def _send(self, invocation) -> None:
        sent_ms, request = self._now_ms, self.workload.request(invocation)
        existed = request.get("key") in self.service.values
        is_write = invocation.f not in self.workload.read_only
        if is_write:
            self._written[invocation.value[0]] += 1

        def end(outcome) -> None:
            if is_write and outcome.type == "ok":
                self._written[invocation.value[0]] -= 1
                self._acknowledged.add(invocation.value[0])
            self.workload.observe(invocation, outcome)
            result = f"{outcome.type}:{outcome.error[0]}" if outcome.error else outcome.type
            row = {"value": invocation.value, "result": outcome.value, "final": invocation.final}
            self.history.call(invocation.f, sent_ms, self._now_ms, result, **row)
            self._after(0.001, lambda: self._follow(invocation, is_in_doubt=outcome.type == "info"))

        def serve() -> None:
            reply = self.service.serve(request, existed_at_arrival=existed)
            self._after(self.random.uniform(0, 30), lambda: end(outcome_of(self.workload, invocation, reply)))

        def serve_twice() -> None:
            """A late repeat does real harm, unless the service has fresh IDs and recognizes an update."""
            self.service.serve(request, existed_at_arrival=existed)
            is_harmless = self.service.ids == "fresh" and invocation.f in ("delete", *self.service.retried)
            if is_harmless:
                self._after(self.random.uniform(0, 20), serve)
            else:
                serve()

        if invocation.final or self.random.random() > 0.08:
            is_repeated = invocation.f in ("update", "delete") and self.random.random() < self.service.repeat_share
            self._after(self.random.uniform(0, 30), serve_twice if is_repeated else serve)
            return
        if self.random.random() < 0.75:  # The request arrives, perhaps long after its client has given up.
            self._after(self.random.uniform(0, 400), lambda: self.service.serve(request))
        self._after(TIMEOUT_MS, lambda: end(outcome_without_reply(self.workload, invocation, "net-timeout")))

    def _follow(self, invocation, *, is_in_doubt: bool) -> None:
        if is_in_doubt and (retry := self.workload.part(RepeatedWrites).retry(invocation)):
            self._send(replace(retry, retries=invocation.retries + 1))
        elif not invocation.final and (follow_up := self.workload.part(Probing).follow_up(invocation, "n1")):
            self._send(follow_up)

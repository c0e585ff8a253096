"""Checks for eventually consistent stores: replicas converge, keep acknowledged updates, and revive nothing.

Most of them use the final reads, which ask every node for every key after the grace period. Operations have values of
the form [key, value].

Convergence is the liveness property in P. Bailis and A. Ghodsi, "Eventual Consistency Today" (2013). Updates survive in
CRDTs (M. Shapiro et al., 2011) and in registers with siblings (G. DeCandia et al., "Dynamo", 2007, section 4.4). A
last-writer-wins register does not promise that; the metric `lost-writes` counts its losses.

*Siblings* are concurrent values of one key that the store keeps side by side. A *hint* is a write that a node keeps for
a replica that does not answer, and the *handoff* delivers it later.

For example, after the acknowledged operations add 1, add 2 and remove 1, the final reads of a set must be [2]:

    n1        n2
    [2]       []        fails `convergence` and `no-lost-update`
    [1, 2]    [1, 2]    fails `no-resurrection`
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import ClassVar, NamedTuple

import msgspec

from chaosctl.checkers.check import (
    MAX_EXAMPLES,
    client_name,
    event_evidence,
    missing_from_read,
    operation_evidence,
    timed_evidence,
    value_text,
)
from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.event_types.storage import Discarded, HandedBack, Replaced, Stored
from chaosctl.history.events import events_of, incarnation_of, key_of, was_emitted
from chaosctl.history.recording import Recording
from chaosctl.history.records import MessageRow
from chaosctl.history.registers import KeyValue, final_values, kept_values, values_of
from chaosctl.history.transactions import settled_by_ns
from chaosctl.verdict.advice import no_final_answer, not_applicable, too_few
from chaosctl.verdict.result import CheckResult, Rank, most_severe, overdue, passed, violated

HANDOFF_MARGIN = 1.5
"""A hint may take this many times as long as the pattern's options imply."""


class Convergence:
    """At the end, all nodes return the same value for each key."""

    needs: ClassVar[tuple[str, ...]] = ("f:read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        calls = calls_of(recording)
        written = {tuple(map(key_of, call.invoked.value)) for call in calls_of(recording, "write")}
        is_register = not any(call.invoked.f in ("add", "increment") for call in calls)
        by_key: defaultdict[bytes, list[Call]] = defaultdict(list)
        for read in answered(recording, "read", final=True):
            by_key[key_of(read.invoked.value[0])].append(read)
        updated_ns = _last_updates_ns(calls)

        differences = []
        for key, (first, *others) in by_key.items():
            read_key, value = first.result
            differing = [read for read in others if read.result[1] != value]
            if differing:
                finding = _divergence(first, differing[0])
                differences.append(missing_from_read(recording, first, updated_ns.get(key, 0), finding))
            elif is_register and any((key_of(read_key), sibling) not in written for sibling in values_of(value)):
                why = f"No client wrote the value that all replicas have at the end: {_read_text(first)}."
                return violated(why, operation_evidence(first.last, _read_text(first)))
        if oldest := most_severe(differences):
            return oldest

        compared = sum(_count_nodes(reads) > 1 for reads in by_key.values())
        if not compared:
            return no_final_answer(recording, "No key has final reads from two nodes.")
        return passed("At the end, all replicas were equal.", keys=compared)


class NoLostUpdate:
    """Every acknowledged update is in the final reads, unless a later one replaced it.

    Sets: an added element stays until a client removes it. Counters: the value is the sum of all acknowledged
    increments and any of the indeterminate ones. Registers: the store reports which values a write replaced
    (`replaced`).
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        finals = answered(recording, "read", final=True)
        updates = sum(len(answered(recording, f)) for f in ("add", "increment", "write"))
        if not finals:
            return no_final_answer(recording, "No final read was answered.")
        if not updates:
            return too_few(recording, "No update was acknowledged.")
        if answered(recording, "write") and not was_emitted(recording, "replaced"):
            return not_applicable(recording, "The store does not report which values a write replaced.")

        losses = [*_lost_elements(recording, finals), *_lost_writes(recording), *_wrong_sums(recording, finals)]
        if not losses:
            return passed("Every acknowledged update was kept.", updates=updates)
        more = f" {len(losses) - 1} more updates are missing." if len(losses) > 1 else ""
        evidence = (operation_evidence(loss.call.last, loss.text) for loss in losses[:MAX_EXAMPLES])
        finding = violated(f"{losses[0].text}.{more}", *evidence, lost=len(losses))
        return missing_from_read(recording, finals[0], losses[0].since_ns, finding)


class NoResurrection:
    """A removed element does not come back."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:remove", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        adds = Counter(key_of(call.invoked.value) for call in calls_of(recording, "add"))
        removals = {
            key_of(call.invoked.value): call
            for call in answered(recording, "remove")
            if adds[key_of(call.invoked.value)] == 1  # A second add may bring the element back.
        }
        finals = answered(recording, "read", final=True)
        if not removals or not finals:
            return too_few(recording, "No removal could be compared with a final read.")
        for read in finals:
            key, elements = read.result
            for element in elements or ():
                if removal := removals.get(key_of([key, element])):
                    finding = _resurrection(removal, read, element)
                    return missing_from_read(recording, read, removal.last.time, finding)
        return passed("No removed element came back.", removals=len(removals))


class HintsDelivered:
    """After the grace period, every write that a node kept for a silent replica has reached it."""

    needs: ClassVar[tuple[str, ...]] = ("messages", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        handoffs = events_of(recording, HandedBack)
        settled_ns = settled_by_ns(recording)
        delivered_ns = {(event.node, event.home, str(event.key)): event.time for event in handoffs}
        hints = [hint for hint in _confirmed_hints(recording) if hint.time <= settled_ns]
        for hint in hints:
            body = msgspec.json.decode(hint.body)
            node = hint.dest
            replica = body["home"]
            key = str(body["key"]).removeprefix("key/")
            if delivered_ns.get((node, replica, key), -1) < hint.time:
                return overdue(
                    f"{node} confirmed that it keeps a write of key {key} for {replica}, but never delivered it.",
                    timed_evidence(f"{node} received the write", hint.time, messages=(hint.id,)),
                    since_ns=hint.time,
                    waits_for=(node, replica),
                    needs_ns=_handoff_ns(recording),
                )
        return passed("Every write that a node kept for another one was delivered.", hints=len(hints))


class DiscardedForGood:
    """What a replica has replaced or discarded does not come back.

    Replicas report their versions of each key (`stored`), and the writes that they discard (`discarded`).
    """

    needs: ClassVar[tuple[str, ...]] = ("operations",)

    def judge(self, recording: Recording) -> CheckResult:
        violation = _revived_version(recording) or _revived_write(recording)
        return violation or passed("Nothing that a replica replaced or discarded came back.")


def _count_nodes(reads: list[Call]) -> int:
    return len({read.invoked.node for read in reads})


def _divergence(*reads: Call) -> CheckResult:
    evidence = [operation_evidence(read.last, _read_text(read)) for read in reads]
    return violated(f"At the end, replicas differ: {', '.join(map(_read_text, reads))}.", *evidence)


def _resurrection(removal: Call, read: Call, element: object) -> CheckResult:
    key, _elements = read.result
    removed = f"{client_name(removal.invoked)} removed {value_text(element)} from key {value_text(key)}"
    return violated(
        f"{removed}, but {read.invoked.node} returned it.",
        operation_evidence(removal.last, "the removal was acknowledged"),
        operation_evidence(read.last, _read_summary(read)),
    )


class _Loss(NamedTuple):
    call: Call
    """The lost update. For a counter, the read with the wrong sum."""
    since_ns: int
    text: str


def _lost_elements(recording: Recording, finals: list[Call]) -> Iterator[_Loss]:
    """Find added elements that a final read lacks, although no client may have removed them."""
    removed = {key_of(call.invoked.value) for call in calls_of(recording, "remove") if call.outcome != "fail"}
    for add in answered(recording, "add"):
        key, element = add.invoked.value
        if key_of([key, element]) in removed:
            continue
        for read in finals:
            read_key, elements = read.result
            if read_key == key and element not in (elements or ()):
                added = f"{client_name(add.invoked)} added {value_text(element)} to key {value_text(key)}"
                yield _Loss(add, add.last.time, f"{added}, but {read.invoked.node} does not return it")
                break


def _lost_writes(recording: Recording) -> Iterator[_Loss]:
    """Find acknowledged writes that are neither a final value nor an ancestor of one."""
    final = final_values(recording)
    kept = kept_values(final, events_of(recording, Replaced))
    for write in answered(recording, "write"):
        key, value = write.invoked.value
        if str(key) in final and (str(key), key_of(value)) not in kept:
            written = f"{client_name(write.invoked)} wrote {value_text(value)} to key {value_text(key)}"
            yield _Loss(write, write.last.time, f"{written}, but this write was lost: no later write replaced it")


def _wrong_sums(recording: Recording, finals: list[Call]) -> Iterator[_Loss]:
    """Find final reads of a counter outside the range that its increments allow."""
    increments = [call for call in calls_of(recording, "increment") if call.outcome != "fail"]
    if not increments:
        return
    updated_ns = _last_updates_ns(calls_of(recording))
    for read in finals:
        key, value = read.result
        low, high = _sum_bounds(increments, key)
        if not low <= (value or 0) <= high:
            expected = low if low == high else f"between {low} and {high}"
            text = f"{_read_summary(read)}, but the acknowledged increments add up to {expected}"
            yield _Loss(read, updated_ns.get(key_of(key), 0), text)


def _sum_bounds(increments: list[Call], key: object) -> tuple[int, int]:
    """Return the lowest and the highest value of a counter. An indeterminate increment may count or not."""
    low = high = 0
    for call in increments:
        counter, amount = call.invoked.value
        if counter != key:
            continue
        if call.outcome == "ok":
            low += amount
            high += amount
        else:
            low += min(0, amount)
            high += max(0, amount)
    return low, high


def _last_updates_ns(calls: list[Call]) -> dict[bytes, int]:
    """Return when a client last asked to change each key."""
    updates = (call.invoked for call in calls if call.invoked.f != "read" and isinstance(call.invoked.value, list))
    return {key_of(row.value[0]): row.time for row in updates}


def _confirmed_hints(recording: Recording) -> Iterator[MessageRow]:
    """Yield the `hint` messages that their receiver answered, and so must have on disk."""
    hints: dict[tuple[str, int | None], MessageRow] = {}
    for row in recording.messages():
        if row.status == "sent" and row.type == "hint":
            hints[row.process, row.msg_id] = row
        elif row.status == "sent" and row.type == "hint_ok" and (row.dest, row.in_reply_to) in hints:
            yield hints.pop((row.dest, row.in_reply_to))


def _handoff_ns(recording: Recording) -> int:
    """Return how long a hint may take: until the next attempt, plus one timeout per node."""
    options = recording.info.options
    nodes = recording.info.nodes
    seconds: float = options.get("handoff_retry", 0) + len(nodes) * options.get("request_timeout", 0)
    return round(HANDOFF_MARGIN * seconds * 1e9)


def _revived_version(recording: Recording) -> CheckResult | None:
    """Find a replica that returned to an old version within one incarnation. A restart may lose the newest ones."""
    # The versions of each copy, numbered in the order of their first appearance.
    histories: defaultdict[tuple[str, int, str], dict[bytes, int]] = defaultdict(dict)
    for event in events_of(recording, Stored):
        versions = histories[event.node, incarnation_of(event), str(event.key)]
        position = versions.setdefault(key_of(event.version), len(versions))
        if position < len(versions) - 1:
            why = f"{event.node} returned to a version of key {event.key} that it had replaced."
            return violated(why, event_evidence(event, f"stored version {value_text(event.version)} again"))
    return None


def _revived_write(recording: Recording) -> CheckResult | None:
    """Find a read that began after a write was discarded, and returned it."""
    for event in events_of(recording, Discarded):
        if not event.values:
            continue
        discarded = {_key_value(key, value) for key, value in event.values}
        for row in recording.messages():
            if row.type == "write" and row.dest != event.node:  # Another node may rightly apply the same request.
                body = msgspec.json.decode(row.body)
                discarded.discard(_key_value(body["key"], body["value"]))
        for read in calls_of(recording, "read"):
            if read.invoked.time > event.time and read.result and _key_value(*read.result) in discarded:
                return violated(
                    f"{event.node} had discarded a write, but {_read_summary(read)}.",
                    event_evidence(event, "discarded it"),
                    operation_evidence(read.last, _read_summary(read)),
                )
    return None


def _key_value(key: object, value: object) -> KeyValue:
    return str(key), key_of(value)


def _read_text(read: Call) -> str:
    key, value = read.result
    return f"{read.invoked.node} returned {value_text(value)} for key {value_text(key)}"


def _read_summary(read: Call) -> str:
    """Like `_read_text`, but give only the size of a set."""
    key, value = read.result
    if isinstance(value, list):
        return f"{read.invoked.node} returned {len(value)} elements for key {value_text(key)}"
    return _read_text(read)

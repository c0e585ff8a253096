"""Convergence: when writes have stopped and all has healed, every copy says the same.

P. Bailis, A. Ghodsi, "Eventual Consistency Today" (CACM 2013): the liveness half of eventual consistency. The final
reads ask every node for every key, after the grace period; what a read never finished says nothing.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any, ClassVar

import msgspec

from chaosctl.checkers.check import (
    at,
    event_evidence,
    missing_from_read,
    operation_evidence,
    value_text,
)
from chaosctl.checkers.objects import who
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.events import events_of, incarnation_of, key_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import MessageRow
from chaosctl.history.registers import final_values, kept_values, values_of
from chaosctl.history.transactions import settled_by_ns
from chaosctl.verdict.advice import no_answer, not_applicable, too_few
from chaosctl.verdict.result import CheckResult, Evidence, Rank, most_severe, overdue, passed, violated

FEWEST_COPIES = 2
"""One answer agrees with itself."""


class Convergence:
    """At the end, all nodes return the same value for each key."""

    needs: ClassVar[tuple[str, ...]] = ("f:read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the final reads of every key."""
        calls = calls_of(recording)
        writes = [call.invoked.value for call in calls if call.invoked.f == "write"]
        written = {(key_of(key), key_of(value)) for key, value in writes}
        is_register = not any(call.invoked.f in ("add", "increment") for call in calls)
        answers: dict[bytes, list[Call]] = defaultdict(list)
        for call in calls:
            if call.invoked.f == "read" and call.invoked.final and call.completed is not None and call.outcome == "ok":
                answers[key_of(call.invoked.value[0])].append(call)
        updated_ns = _last_updates_ns(calls)
        differences = []
        for key, copies in answers.items():
            if apart := next((call for call in copies if _value(call) != _value(copies[0])), None):
                why = f"At the end, replicas differ: {_said(copies[0])}, {_said(apart)}."
                finding = violated(why, _told(copies[0]), _told(apart))
                differences.append(missing_from_read(recording, copies[0], updated_ns.get(key, 0), finding))
            elif is_register and not _are_written(copies[0], written):
                return violated(
                    f"No client wrote the value that all replicas have at the end: {_said(copies[0])}.",
                    _told(copies[0]),
                )
        if oldest := most_severe(differences):
            return oldest
        compared = [
            copies for copies in answers.values() if len({call.invoked.node for call in copies}) >= FEWEST_COPIES
        ]
        if not compared:
            return no_answer(recording, "No key has final reads from two nodes.")
        return passed("At the end, all replicas were equal.", keys=len(compared))


def _last_updates_ns(calls: list[Call]) -> dict[bytes, int]:
    """Return when a client last asked to change each key."""
    updates = (call.invoked for call in calls if call.invoked.f != "read" and isinstance(call.invoked.value, list))
    return {key_of(row.value[0]): row.time for row in updates}


def _value(call: Call) -> Any:
    return call.result[1]


def _are_written(read: Call, written: set[tuple[bytes, bytes]]) -> bool:
    """Return whether somebody wrote what a read of a register showed, each sibling of several."""
    return {(key_of(read.result[0]), value) for value in values_of(_value(read))} <= written


def _said(call: Call) -> str:
    return f"{call.invoked.node} returned {value_text(_value(call))} for key {value_text(call.result[0])}"


def _told(call: Call) -> Any:
    assert call.completed is not None, "only a call that ended has an answer"
    return operation_evidence(call.completed, _said(call))


# Acknowledged updates are there in the end, and what was removed stays removed (for stores that promise it).
#
# For objects whose updates merge: M. Shapiro and others, "Conflict-free Replicated Data Types" (2011), section 2.2; and
# for registers with siblings, G. DeCandia and others, "Dynamo" (2007), section 4.4: "writes are never lost". A register
# of which the last writer wins promises no such thing: there the figure `lost-writes` counts.


MOST_SHOWN = 3
"""Of lost updates so many are shown."""


class NoLostUpdate:
    """Every acknowledged update is in the final reads, unless a later one replaced it.

    Sets: an added element stays until a client removes it. Counters: the value is the sum of all acknowledged
    increments and any of the indeterminate ones. Registers: the store reports which values a write replaced
    (`replaced`).
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the final reads."""
        calls = calls_of(recording)
        finals = [call for call in calls if call.invoked.final and call.invoked.f == "read" and call.outcome == "ok"]
        acked = [call for call in calls if call.outcome == "ok" and call.invoked.f in ("add", "increment", "write")]
        if not finals:
            return no_answer(recording, "No final read was answered.")
        if not acked:
            return too_few(recording, "No update was acknowledged.")
        if any(call.invoked.f == "write" for call in acked) and not events_of(recording, "replaced"):
            return not_applicable(recording, "The store does not report which values a write replaced.")
        lost = [*_lost_elements(calls, finals), *_lost_writes(recording, acked), *_wrong_sums(calls, finals)]
        if lost:
            first, why = lost[0]
            shown = [operation_evidence(each.last, text) for each, text in lost[:MOST_SHOWN]]
            finding = violated(
                f"{why}. {len(lost) - 1} more updates are missing." if len(lost) > 1 else f"{why}.",
                *shown,
                lost=len(lost),
            )
            since_ns = (
                _last_updates_ns(calls).get(key_of(first.invoked.value[0]), 0)
                if first.invoked.final
                else first.last.time
            )
            return missing_from_read(recording, finals[0], since_ns, finding)
        return passed("Every acknowledged update was kept.", updates=len(acked))


class NoResurrection:
    """A removed element does not come back."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:remove", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the final reads."""
        calls = calls_of(recording)
        added = Counter(key_of(call.invoked.value) for call in calls if call.invoked.f == "add")
        removed = {
            key_of(call.invoked.value): call
            for call in calls
            if call.invoked.f == "remove" and call.outcome == "ok" and added[key_of(call.invoked.value)] == 1
        }
        finals = [call for call in calls if call.invoked.final and call.invoked.f == "read" and call.outcome == "ok"]
        if not removed or not finals:
            return too_few(recording, "No removal could be compared with a final read.")
        for read in finals:
            key, elements = read.result
            for element in elements or ():
                if remove := removed.get(key_of([key, element])):
                    what = f"{who(remove)} removed {value_text(element)} from key {value_text(key)}"
                    why = f"{what}, but {read.invoked.node} returned it."
                    gone, back = (
                        operation_evidence(remove.last, "the removal was acknowledged"),
                        operation_evidence(read.last, f"{_where(read)}"),
                    )
                    return missing_from_read(recording, read, remove.last.time, violated(why, gone, back))
        return passed("No removed element came back.", removals=len(removed))


class HintsDelivered:
    """After the grace period, every write that a node kept for a silent replica has reached it."""

    needs: ClassVar[tuple[str, ...]] = ("messages", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the hints that were confirmed. A hint may be delivered before that."""
        delivered = events_of(recording, "handed_back")
        last = {(event.node, event.fields["home"], str(event.fields["key"])): event.time for event in delivered}
        hints = [row for row in _confirmed_hints(recording) if row.time <= settled_by_ns(recording)]
        for hint in hints:
            body = msgspec.json.decode(hint.body)
            node, replica, key = hint.dest, body["home"], str(body["key"]).removeprefix("key/")
            if last.get((node, replica, key), -1) < hint.time:
                why = f"{node} confirmed that it keeps a write of key {key} for {replica}, but never delivered it."
                text = f"{node} received the write {at(hint.time)}"
                shown = Evidence(text, messages=(hint.id,), time_ns=hint.time)
                return overdue(
                    why, shown, since_ns=hint.time, waits_for=(node, replica), needs_ns=_handoff_ns(recording)
                )
        return passed("Every write that a node kept for another one was delivered.", hints=len(hints))


def _handoff_ns(recording: Recording) -> int:
    """Return how long a hint may take: the next attempt, after a timeout for each other node, plus a margin."""
    declared = recording.declared
    seconds: float = declared.options.get("handoff_retry", 0) + len(declared.nodes) * declared.options.get(
        "request_timeout", 0
    )
    return round(1.5 * seconds * 1e9)


def _confirmed_hints(recording: Recording) -> Iterator[MessageRow]:
    """Yield the hints that a node said it has on disk."""
    hints: dict[tuple[str, int | None], MessageRow] = {}
    for row in recording.messages():
        if row.fate == "sent" and row.type == "hint":
            hints[row.process, row.msg_id] = row
        elif row.fate == "sent" and row.type == "hint_ok" and (row.dest, row.in_reply_to) in hints:
            yield hints.pop((row.dest, row.in_reply_to))


class DiscardedForGood:
    """What a replica has replaced or discarded does not come back.

    Replicas report their versions of each key (`stored`), and the writes that they discard (`discarded`).
    """

    needs: ClassVar[tuple[str, ...]] = ("operations",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, at the first that came back."""
        return (
            _old_version(recording)
            or _discarded_write(recording)
            or passed("Nothing that a replica replaced or discarded came back.")
        )


def _old_version(recording: Recording) -> CheckResult | None:
    """Return a conviction if a replica returned to an old version. After a restart, it may lack the last ones."""
    held: defaultdict[tuple[str, int, str], list[Any]] = defaultdict(list)
    for event in events_of(recording, "stored"):
        key, version = str(event.fields["key"]), event.fields["version"]
        versions = held[event.node, incarnation_of(event), key]
        if version in versions[:-1]:
            why = f"{event.node} returned to a version of key {key} that it had replaced."
            return violated(why, event_evidence(event, f"stored version {value_text(version)} again"))
        if version not in versions:
            versions.append(version)
    return None


def _discarded_write(recording: Recording) -> CheckResult | None:
    """Return a conviction if a read began after a write was discarded, and returned it.

    The write may be done again if another node has got a copy of the request.
    """
    for event in events_of(recording, "discarded"):
        gone = {key_of([str(key), value]) for key, value in event.fields.get("values", ())}
        if gone:
            gone -= {_written(row) for row in recording.messages() if row.type == "write" and row.dest != event.node}
        for read in calls_of(recording, "read"):
            if read.invoked.time > event.time and read.result and key_of([str(read.result[0]), read.result[1]]) in gone:
                why = f"{event.node} had discarded a write, but {_where(read)}."
                return violated(why, event_evidence(event, "discarded it"), operation_evidence(read.last, _where(read)))
    return None


def _written(row: MessageRow) -> bytes:
    """Return the key and the value of a write."""
    body = msgspec.json.decode(row.body)
    return key_of([str(body["key"]), body["value"]])


Lost = Iterator[tuple[Call, str]]


def _lost_elements(calls: list[Call], finals: list[Call]) -> Lost:
    """Yield the added elements that nobody asked to remove, and that some final read lacks."""
    doomed = {key_of(call.invoked.value) for call in calls if call.invoked.f == "remove" and call.outcome != "fail"}
    for add in calls:
        if add.invoked.f != "add" or add.outcome != "ok" or key_of(add.invoked.value) in doomed:
            continue
        key, element = add.invoked.value
        for read in finals:
            if read.result[0] == key and element not in (read.result[1] or ()):
                yield (
                    add,
                    f"{who(add)} added {value_text(element)} to key {value_text(key)}, "
                    f"but {read.invoked.node} does not return it",
                )
                break


def _lost_writes(recording: Recording, acked: list[Call]) -> Lost:
    """Yield the writes that are neither there in the end nor replaced, step by step, by what is."""
    writes = [call for call in acked if call.invoked.f == "write"]
    if not writes:
        return
    final = final_values(recording)
    kept = kept_values(final, events_of(recording, "replaced"))
    for write in writes:
        key, value = write.invoked.value
        if str(key) in final and (str(key), key_of(value)) not in kept:
            written = f"{who(write)} wrote {value_text(value)} to key {value_text(key)}"
            yield write, f"{written}, but this write was lost: no later write replaced it"


def _wrong_sums(calls: list[Call], finals: list[Call]) -> Lost:
    """Yield the final reads of a counter that no set of increments explains."""
    increments = [call for call in calls if call.invoked.f == "increment" and call.outcome != "fail"]
    for read in finals if increments else ():
        key, value = read.result
        mine = [call for call in increments if call.invoked.value[0] == key]
        sure = sum(call.invoked.value[1] for call in mine if call.outcome == "ok")
        unsure = [call.invoked.value[1] for call in mine if call.outcome != "ok"]
        low, high = sure + sum(min(0, amount) for amount in unsure), sure + sum(max(0, amount) for amount in unsure)
        if not low <= (value or 0) <= high:
            expected = f"{sure}" if low == high else f"between {low} and {high}"
            yield read, f"{_where(read)}, but the acknowledged increments add up to {expected}"


def _where(read: Call) -> str:
    key, value = read.result
    return f"{read.invoked.node} returned {_text(value)} for key {value_text(key)}"


def _text(value: Any) -> str:
    return f"{len(value)} elements" if isinstance(value, list) else value_text(value)

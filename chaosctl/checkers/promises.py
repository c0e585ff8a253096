"""Checks of what a service promises about its reads (`expect.promise`): current, cached or eventually consistent.

A *miss* is a read that finds no value, and a *hit* is one that finds a value. Suppose that one node has acknowledged a
write of 1 and then a write of 2 to the same key. A later read is judged like this:

    result     `cache-reads`    `eventual-reads`
    2          allowed          allowed
    1          violation        allowed before the final reads
    nothing    allowed          allowed before the final reads
    3          violation        violation
"""

from collections import defaultdict
from collections.abc import Hashable, Iterator
from dataclasses import replace
from typing import ClassVar

from chaosctl.checkers.check import missing_from_read, operation_evidence, value_text
from chaosctl.checkers.linearizable import Linearizable
from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.events import key_of
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import no_final_answer, not_applicable, too_few
from chaosctl.verdict.result import CheckResult, Rank, most_severe, passed, violated

_Writes = defaultdict[Hashable, dict[bytes, Call]]
"""The writes that may have taken effect, by key and by the JSON of their value."""


class CounterCurrent:
    """A read of a growing counter includes every add that was acknowledged or read before."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:add", "ok:read")

    def judge(self, recording: Recording) -> CheckResult:
        adds = answered(recording, "add")
        reads = answered(recording, "read")
        if any(call.invoked.value < 0 for call in calls_of(recording, "add")):
            return not_applicable(recording, "This counter can also shrink.")
        return _stale_count(adds, reads) or passed("Every read included all earlier adds.", reads=len(reads))


class CacheReads:
    """A read may find nothing at any time. All other answers are linearizable."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:write", "ok:read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Check the history without its misses. A refused cas may be a miss too."""
        misses = [call for call in answered(recording, "read") if call.result[1] is None]
        misses += [call for call in calls_of(recording, "cas") if call.outcome == "fail"]
        ignored = {row.index for call in misses for row in call.rows}
        rows = [row for row in recording.operations if row.index not in ignored]
        return Linearizable().judge(replace(recording, operations=rows))


class EventualReads:
    """Reads return only written values. At the end all nodes agree, and no key is lost or has gone back.

    Of writes through different nodes, any may win. For a cache, only the first sentence applies.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:write", "ok:read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        writes = _writes_by_key(recording)
        hits = [read for read in answered(recording, "read") if read.result[1] is not None]
        for read in hits:
            key, value = read.result
            write = writes[key].get(key_of(value))
            if write is None or write.invoked.index > read.last.index:
                return _violation(read, "no client had written that")
        if "cache" not in recording.info.promises:
            finals = answered(recording, "read", final=True)
            if not finals:
                return no_final_answer(recording, "No final read was answered.")
            if finding := most_severe(_final_read_violations(finals, writes)):
                return missing_from_read(recording, finals[0], recording.info.end_ns, finding)
        if not hits:
            return too_few(recording, "No read found a value.")
        return passed("Every read returned a value that the promise allows.", reads=len(hits))


def _stale_count(adds: list[Call], reads: list[Call]) -> CheckResult | None:
    """Compare each read with the lowest value that the counter can have had when the read began."""
    rows = [(row, call) for call in (*adds, *reads) for row in call.rows]
    sent = acknowledged = highest_read = 0
    surplus = 0  # What reads have shown of indeterminate adds. It cannot make up for a later loss.
    for row, call in sorted(rows, key=lambda pair: pair[0].index):
        match row.f, row.type:
            case "add", "invoke":
                sent += call.invoked.value
            case "add", "ok":
                acknowledged += call.invoked.value
            case "read", "ok":
                highest_read = max(highest_read, call.result)
                surplus = max(surplus, call.result - sent)
            case "read", "invoke":
                lowest = max(highest_read, acknowledged + surplus)
                if call.result < lowest:
                    answer = f"{call.last.node} returned {call.result}"
                    why = f"{answer}, but earlier reads and acknowledged adds make at least {lowest}."
                    return violated(why, operation_evidence(call.last, answer))
    return None


def _writes_by_key(recording: Recording) -> _Writes:
    writes: _Writes = defaultdict(dict)
    for call in calls_of(recording):
        if call.invoked.f != "read" and call.outcome != "fail":
            key, value = call.invoked.value
            new_value = value[1] if call.invoked.f == "cas" else value  # A cas has [old, new].
            writes[key][key_of(new_value)] = call
    return writes


def _final_read_violations(finals: list[Call], writes: _Writes) -> Iterator[CheckResult]:
    """Yield the final reads that disagree with another node, or that lack a newer acknowledged write."""
    first_reads: dict[Hashable, Call] = {}
    for read in finals:
        key, value = read.result
        other = first_reads.setdefault(key, read)
        winner = writes[key].get(key_of(value))
        if other.result != read.result:
            yield _violation(read, f"{other.last.node} returned {value_text(other.result[1])} at the end")
        for written, write in writes[key].items():
            if write.outcome == "ok" and _must_replace(write, winner):
                yield _violation(read, f"{write.last.node} had acknowledged the newer value {written.decode()}")
                break


def _must_replace(write: Call, winner: Call | None) -> bool:
    """Return whether a write is certainly newer than `winner`, the write whose value a final read returned, if any."""
    if winner is None:
        return True
    is_same_node = write.last.node == winner.last.node
    return winner.outcome == "ok" and is_same_node and write.invoked.index > winner.last.index


def _violation(read: Call, but: str) -> CheckResult:
    key, value = read.result
    answer = f"{read.last.node} returned {value_text(value)} for key {value_text(key)}"
    return violated(f"{answer}, but {but}.", operation_evidence(read.last, answer))

"""Checks for Maelstrom's simple workloads: echo, unique IDs, grow-only sets (also broadcast) and counters.

Two are stricter than the originals. Unlike Jepsen's `set-full`, ours requires each element on every node, and rejects
duplicate and unknown elements. Unlike Maelstrom's counter check, `counter-sums` also checks the reads before the final
ones.

An element of a set is *known* once its add was acknowledged or a read returned it. A later read without it is *stale*.
If that is a final read, the element is *lost*. An *unread* node is one that answered no final read.

    set        add 1: ok    add 2: ok           a final read of [2] has lost 1
    counter    add 1: ok    add 2: no answer    a final read may be 1 or 3, but not 2
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterable
from itertools import accumulate
from typing import ClassVar

from chaosctl.checkers.check import count_text, missing_from_read, operation_evidence, timed_evidence, value_text
from chaosctl.checkers.sentences import who
from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.events import key_of
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import no_answer, no_final_answer, too_few, unsettled
from chaosctl.verdict.result import CheckResult, Evidence, Rank, passed, untested, violated

MAX_SHOWN_ANSWERS = 5

ADDS = ("add", "broadcast")
"""The operations that add an element to a set."""

MAX_SUMS = 100_000
"""Limit on the possible sums of indeterminate adds. The built-in workloads stay far below it."""

PLAIN = {int, str}
"""Types for which Python's equality agrees with JSON's."""


NO_FINAL_READ = "Nothing was compared: no read began after the last add. End the history with a read."
QUANTILES = (("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("max", 1.0))


class Echo:
    """Each `echo` returns its own text."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:echo",)

    def judge(self, recording: Recording) -> CheckResult:
        completed = answered(recording, "echo")
        wrong = [call for call in completed if not _is_echoed(call)]
        if wrong:
            why = f"{len(wrong)} of {len(completed)} answers differ from the request."
            return violated(why, *map(_echo_evidence, wrong[:MAX_SHOWN_ANSWERS]), echoes=len(completed))
        why = f"{count_text(len(completed), 'answer')} compared: each returned what was sent."
        return passed(why, echoes=len(completed))


class UniqueIds:
    """No two requests return the same ID. `1` and `"1"` are different."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:generate",)

    def judge(self, recording: Recording) -> CheckResult:
        by_id: dict[bytes, list[Call]] = defaultdict(list)
        for call in answered(recording, "generate"):
            by_id[key_of(call.result)].append(call)
        duplicates = [calls for calls in by_id.values() if len(calls) > 1]
        counts = {"ids": len(by_id), "given_twice": len(duplicates)}
        if not duplicates and len(by_id) == 1:
            return too_few(recording, "Nothing was compared: only one ID was generated.", **counts)
        if not duplicates:
            return passed(f"All {len(by_id)} IDs are different.", **counts)
        example, *others = duplicates
        times = "twice" if len(example) == 2 else f"{len(example)} times"
        why = f"Clients received the ID {value_text(example[0].result)} {times}."
        if others:
            why += f" {count_text(len(others), 'other ID')} came more than once."
        return violated(why, *map(_id_evidence, example[:2]), **counts)


class SetFull:
    """Every acknowledged element is in all final reads, once, and no unknown one is.

    If a read lacks a known element, it counts as `stale`, and `stable_ms` is the time until the last such read. This
    does not fail the check. Use `linearizable` for sets that promise more.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:add|broadcast", "f:read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        adds = [call for call in calls_of(recording) if call.invoked.f in ADDS]
        reads = answered(recording, "read")
        if wrong := _first_wrong_read(adds, reads, recording.info.initial or []):
            read, why = wrong
            return violated(why, operation_evidence(read.last, f"{_reader(read)} answered"))
        finals = _final_reads(recording, adds, reads)
        unread = _unread_nodes(recording, finals)
        if not any(call.outcome == "ok" for call in adds):
            return too_few(recording, "No added element was acknowledged.")
        if not finals and not unread:
            return untested(NO_FINAL_READ)
        return _FinalSets(recording, adds, reads, finals).result()


class CounterSums:
    """Every read of a counter is a possible sum. The final reads contain every acknowledged add.

    Indeterminate adds may be included or not. Failed adds must not be. A read may miss adds that run at the same time.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:add", "f:read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        adds = [call for call in calls_of(recording) if call.invoked.f == "add" and call.outcome != "fail"]
        reads = answered(recording, "read")
        initial = recording.info.initial or 0
        return _read_out_of_bounds(initial, adds, reads) or _judge_final_sums(recording, initial, adds, reads)


# Echo and unique IDs.


def _echo_evidence(call: Call) -> Evidence:
    request = value_text(call.invoked.value)
    answer = value_text(call.result)
    return operation_evidence(call.last, f"{call.last.node or 'a node'} received {request} and answered {answer},")


def _id_evidence(call: Call) -> Evidence:
    text = f"{who(call)} received {value_text(call.result)} from {call.last.node or 'a node'}"
    return operation_evidence(call.last, text)


def _is_echoed(call: Call) -> bool:
    """Return whether the answer has the request's text. Maelstrom records the whole reply, chaosctl only the text."""
    sent = key_of(call.invoked.value)
    match call.result:
        case {"echo": text} if key_of(text) == sent:
            return True
        case answer:
            return key_of(answer) == sent


# Sets.


class _FinalSets:
    """Compares the final reads of a set with all elements that were acknowledged or read."""

    def __init__(self, recording: Recording, adds: list[Call], reads: list[Call], finals: list[Call]) -> None:
        self.recording = recording
        self.reads = reads
        self.finals = finals
        self.unread = _unread_nodes(recording, finals)
        self.adds = {_key(call.invoked.value): call for call in sorted(adds, key=lambda call: call.outcome == "ok")}
        """The add of each element. Of several, an acknowledged one."""
        known_ns = _known_since(self._without_unread(adds), self._without_unread(reads))
        self.known_ns = {element: time for element, time in known_ns.items() if element in self.adds}
        self.lost: dict[Hashable, Call] = {}
        """Missing elements, each with the first final read that lacks it."""
        self.late: dict[Hashable, Call] = {}
        """Like `lost`, for indeterminate adds that may have taken effect after that read."""
        for read in finals:
            for element in self.known_ns.keys() - _elements(read.result):
                if self._is_acknowledged(element) or self.known_ns[element] < read.invoked.time:
                    self.lost.setdefault(element, read)
                else:
                    self.late.setdefault(element, read)

    def result(self) -> CheckResult:
        acknowledged = sum(map(self._is_acknowledged, self.lost))
        counts = {"elements": len(self.known_ns), "lost": acknowledged} | _staleness(self.known_ns, self.reads)
        if acknowledged < len(self.lost):
            counts["unacknowledged"] = len(self.lost) - acknowledged
        if self.lost:
            return self._loss(acknowledged, counts)
        if self.unread:
            return no_final_answer(self.recording, _why_unread(self.unread), **counts)
        if self.late:
            element, read = next(iter(self.late.items()))
            why = f"The final read of {_reader(read)} lacks {_text(element)}, whose add was not acknowledged."
            return unsettled(self.recording, f"{why} It may have been added after this read.", **counts)
        return passed(f"Every final read has all elements: {len(self.known_ns)} compared with each.", **counts)

    def _loss(self, acknowledged: int, counts: dict[str, int]) -> CheckResult:
        """Report the lost elements. The example is the oldest one, if possible an acknowledged one."""
        example = min(self.lost, key=lambda element: (not self._is_acknowledged(element), self.known_ns[element]))
        lacking = [read for read in self.finals if example not in _elements(read.result)]
        why, evidence = _explain_loss(self.recording, self.adds[example], self.reads, lacking)
        noun = _noun(self.adds[example])
        if acknowledged == len(self.lost):
            subject = f"{acknowledged} of {count_text(len(self.known_ns), noun)}"
        elif acknowledged:
            subject = count_text(acknowledged, f"acknowledged {noun}")
        else:
            subject = f"No acknowledged {noun}"
        verb = "are" if acknowledged > 1 else "is"
        finding = violated(f"{subject} {verb} missing from final reads. {why}", *evidence, **counts)
        return missing_from_read(self.recording, lacking[-1], self.known_ns[example], finding)

    def _is_acknowledged(self, element: Hashable) -> bool:
        return self.adds[element].outcome == "ok"

    def _without_unread(self, calls: list[Call]) -> list[Call]:
        return [call for call in calls if call.last.node not in self.unread]


def _explain_loss(
    recording: Recording, add: Call, reads: list[Call], lacking: list[Call]
) -> tuple[str, list[Evidence]]:
    """Return the reason and the evidence for one lost element.

    `lacking` are the final reads without it. A node that once had the element is preferred as the example.
    """
    what = f"{_noun(add)} {value_text(add.invoked.value)}"
    shown = [read for read in reads if _key(add.invoked.value) in _elements(read.result)]
    first_seen = {read.last.node: read.last for read in reversed(shown)}
    if add.outcome == "ok":
        first_seen[add.last.node] = add.last
    read = next((read for read in lacking if read.last.node in first_seen), lacking[0])

    # The witness is the first proof that the element existed.
    witness = add if add.outcome == "ok" else min(shown, key=lambda call: call.last.time)
    verb = "acknowledged" if witness is add else "returned"
    evidence = [operation_evidence(witness.last, f"{_reader(witness)} {verb} {what}")]

    node = _reader(read)
    final = operation_evidence(read.last, f"{node} returned its final read without {what}")
    seen = first_seen.get(read.last.node)
    if seen is None:
        return f"{node} never returned {what}.", [*evidence, final]
    if seen is not witness.last:
        evidence.append(operation_evidence(seen, f"{node} returned {what}"))
    evidence += [*_crash_evidence(recording, node, seen.time), final]
    if add.outcome != "ok":
        return f"Dirty read: {what} was read, but never acknowledged, and later undone.", evidence
    return f"{node} lost {what}.", evidence


def _crash_evidence(recording: Recording, node: str, after_ns: int) -> list[Evidence]:
    """Cite the node's first crash after this time, if there was one."""
    for row in recording.faults:
        if row.phase == "applied" and row.kind == "crash" and node in row.targets and row.time > after_ns:
            return [timed_evidence(f"{node} was killed", row.time, faults=(row.occurrence,))]
    return []


def _noun(add: Call) -> str:
    return "message" if add.invoked.f == "broadcast" else "element"


def _first_wrong_read(adds: list[Call], reads: list[Call], initial: list[object]) -> tuple[Call, str] | None:
    """Return the first read with a duplicate, unknown or refused element, and the reason."""
    requested: dict[Hashable, int] = {}
    refused = {_key(call.invoked.value) for call in adds if call.outcome == "fail"}
    for call in adds:
        requested.setdefault(_key(call.invoked.value), call.invoked.time)
        if call.outcome != "fail":
            refused.discard(_key(call.invoked.value))

    valid = _elements(initial)  # Grows with each read, so that an element is examined only once.
    for read in sorted(reads, key=lambda read: read.last.time):
        elements = _elements(read.result)
        if len(elements) != len(read.result or ()):
            return read, f"{_reader(read)} returned {_first_duplicate(read.result)} twice in one read."
        for element in elements - valid:
            if element not in requested or requested[element] > read.last.time:
                return read, f"{_reader(read)} returned {_text(element)}, but no client had added it."
            if element in refused:
                return read, f"{_reader(read)} returned {_text(element)}, but this add was refused."
        valid |= elements
    return None


def _known_since(adds: list[Call], reads: list[Call]) -> dict[Hashable, int]:
    """Return the time (ns) at which each element was first acknowledged or read."""
    known = {_key(call.invoked.value): call.last.time for call in adds if call.outcome == "ok"}
    shown: set[Hashable] = set()
    for read in sorted(reads, key=lambda read: read.last.time):
        new = _elements(read.result) - shown
        shown |= new
        for element in new:
            known[element] = min(known.get(element, read.last.time), read.last.time)
    return known


def _staleness(known: dict[Hashable, int], reads: list[Call]) -> dict[str, int]:
    """Count the known elements that a read lacked, and give quantiles of the time until the last such read."""
    waiting = sorted(known, key=lambda element: known[element], reverse=True)
    expected: set[Hashable] = set()
    lacked_ns: dict[Hashable, int] = {}
    for read in sorted(reads, key=lambda read: read.invoked.time):
        while waiting and known[waiting[-1]] < read.invoked.time:
            expected.add(waiting.pop())
        lacked_ns |= dict.fromkeys(expected - _elements(read.result), read.invoked.time)
    if not known:
        return {"stale": 0}

    stable_ms = []
    for element, known_ns in known.items():
        last_lacked_ns = lacked_ns.get(element, known_ns)
        stable_ms.append((last_lacked_ns - known_ns) // 1_000_000)
    stable_ms.sort()

    counts = {"stale": len(lacked_ns)}
    for name, quantile in QUANTILES:
        rank = min(int(quantile * len(stable_ms)), len(stable_ms) - 1)
        counts[f"stable_ms_{name}"] = stable_ms[rank]
    return counts


def _elements(result: list[object] | None) -> set[Hashable]:
    """Return a read's elements as hash keys."""
    result = result or []  # Null is an empty set.
    if set(map(type, result)) <= PLAIN:  # The usual case needs no call of `_key` per element.
        return set(result)
    return set(map(_key, result))


def _key(element: object) -> Hashable:
    return element if type(element) in PLAIN else key_of(element)


def _text(key: Hashable) -> str:
    return key.decode() if isinstance(key, bytes) else value_text(key)


def _first_duplicate(result: Iterable[object]) -> str:
    seen: set[Hashable] = set()
    for element in result:
        if _key(element) in seen:
            return value_text(element)
        seen.add(_key(element))
    raise AssertionError("some element is there twice")


# Counters.


def _judge_final_sums(recording: Recording, initial: int, adds: list[Call], reads: list[Call]) -> CheckResult:
    """Each final read must be the sum of all certain adds and some of the uncertain ones."""
    finals = _final_reads(recording, adds, reads)
    unread = _unread_nodes(recording, finals)
    if not finals and not unread:
        return untested(NO_FINAL_READ)

    certain = [call.invoked.value for call in adds if call.outcome == "ok" and call.last.node not in unread]
    uncertain = [call.invoked.value for call in adds if call.outcome != "ok" or call.last.node in unread]
    total = initial + sum(certain)
    reachable = _possible_sums(total, uncertain)
    counts = {"adds": len(adds), "reads": len(reads)}
    if reachable is None:
        return no_answer(
            recording, f"Indeterminate adds allow more than {MAX_SUMS} sums: too many to compare.", **counts
        )

    for read in finals:
        if read.result not in reachable:
            more = f", or {len(reachable) - 1} other sums with indeterminate adds" if len(reachable) > 1 else ""
            why = f"{_reader(read)} returned {read.result}, but the acknowledged adds sum up to {total}{more}."
            shown = operation_evidence(read.last, f"{_reader(read)} answered {read.result}")
            added_ns = max(call.last.time for call in adds if call.outcome == "ok")
            return missing_from_read(recording, read, added_ns, violated(why, shown, **counts))
    if unread:
        return no_final_answer(recording, _why_unread(unread))
    return passed(f"Every read is a sum of adds: {len(reads)} compared.", **counts)


def _read_out_of_bounds(initial: int, adds: list[Call], reads: list[Call]) -> CheckResult | None:
    """Find a read of a counter outside the range that the adds before its answer allow."""
    requests = sorted((call.invoked for call in adds), key=lambda row: row.time)
    # The bounds after 0, 1, 2, ... requests: only the negative adds took effect, or only the positive ones.
    lows = list(accumulate((min(0, row.value) for row in requests), initial=initial))
    highs = list(accumulate((max(0, row.value) for row in requests), initial=initial))
    for read in reads:
        begun = bisect_right(requests, read.last.time, key=lambda row: row.time)
        low, high = lows[begun], highs[begun]
        if isinstance(read.result, bool) or not low <= read.result <= high:
            why = f"a read shows {value_text(read.result)}, and by then all adds made between {low} and {high}"
            return violated(why, operation_evidence(read.last, f"{_reader(read)} answered {value_text(read.result)}"))
    return None


def _possible_sums(certain: int, uncertain: list[int]) -> set[int] | None:
    """Return `certain` plus each subset sum of `uncertain`, or None if there are more than MAX_SUMS."""
    reachable = {certain}
    for delta in uncertain:
        reachable |= {value + delta for value in reachable}
        if len(reachable) > MAX_SUMS:
            return None
    return reachable


# Final reads, of sets and counters alike.


def _final_reads(recording: Recording, adds: list[Call], reads: list[Call]) -> list[Call]:
    """Return each node's last final read. In an imported history, every read after the last add is final."""
    if recording.info.nodes or any(row.final for row in recording.operations):
        finals = [read for read in reads if read.invoked.final]
    else:
        end = max(add.last.index for add in adds)
        finals = [read for read in reads if read.invoked.index > end]
    return list({read.last.node: read for read in finals}.values())


def _reader(read: Call) -> str:
    """Return the node that answered, or the client if the history names no nodes."""
    return read.last.node or who(read)


def _unread_nodes(recording: Recording, finals: list[Call]) -> set[str]:
    """Return the nodes without a final read. Updates that only they saw may be missing elsewhere."""
    requested = {row.node for row in recording.operations if row.final}
    return (requested or set(recording.info.nodes)) - {read.last.node for read in finals}


def _why_unread(unread: set[str]) -> str:
    return f"{', '.join(sorted(unread))} answered no final read."

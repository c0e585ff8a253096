"""Checks for Maelstrom's simple workloads: echo, unique IDs, grow-only sets (also broadcast) and counters.

Two are stricter than the originals. Unlike Jepsen's `set-full`, ours requires each element on every node, and rejects
duplicate and unknown elements. Unlike Maelstrom's counter check, `counter-sums` also checks the reads before the final
ones.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any, ClassVar

from chaosctl.checkers.check import at, count_text, missing_from_read, operation_evidence, value_text
from chaosctl.checkers.objects import who
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.events import key_of
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import no_answer, too_few, unsettled
from chaosctl.verdict.result import CheckResult, Evidence, Rank, passed, untested, violated

MAX_SHOWN_ANSWERS = 5


ADDS = ("add", "broadcast")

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
        completed = [call for call in calls_of(recording, "echo") if call.outcome == "ok"]
        wrong = [call for call in completed if key_of(call.invoked.value) not in map(key_of, _echoes(call.result))]
        if not wrong:
            return passed(
                f"{count_text(len(completed), 'answer')} compared: each returned what was sent.", echoes=len(completed)
            )
        evidence = (
            operation_evidence(
                call.last,
                f"{call.last.node or 'a node'} received {value_text(call.invoked.value)} "
                f"and answered {value_text(call.result)},",
            )
            for call in wrong[:MAX_SHOWN_ANSWERS]
        )
        return violated(
            f"{len(wrong)} of {len(completed)} answers differ from the request.", *evidence, echoes=len(completed)
        )


class UniqueIds:
    """No two requests return the same ID. `1` and `"1"` are different."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:generate",)

    def judge(self, recording: Recording) -> CheckResult:
        by_id: dict[bytes, list[Call]] = defaultdict(list)
        for call in calls_of(recording, "generate"):
            if call.outcome == "ok":
                by_id[key_of(call.result)].append(call)
        duplicates = [calls for calls in by_id.values() if len(calls) > 1]
        counts = {"ids": len(by_id), "given_twice": len(duplicates)}
        if not duplicates and len(by_id) == 1:
            return too_few(recording, "Nothing was compared: only one ID was generated.", **counts)
        if not duplicates:
            return passed(f"All {len(by_id)} IDs are different.", **counts)
        evidence = [
            operation_evidence(
                call.last, f"{who(call)} received {value_text(call.result)} from {call.last.node or 'a node'}"
            )
            for call in duplicates[0][:2]
        ]
        times = "twice" if len(duplicates[0]) == 2 else f"{len(duplicates[0])} times"
        why = f"Clients received the ID {value_text(duplicates[0][0].result)} {times}."
        others = f" {count_text(len(duplicates) - 1, 'other ID')} came more than once." if len(duplicates) > 1 else ""
        return violated(why + others, *evidence, **counts)


class SetFull:
    """Every acknowledged element is in all final reads, once, and no unknown one is.

    If a read lacks a known element, it counts as `stale`, and `stable_ms` is the time until the last such read. This
    does not fail the check. Use `linearizable` for sets that promise more.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:add|broadcast", "f:read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        calls = calls_of(recording)
        adds = [call for call in calls if call.invoked.f in ADDS]
        reads = [call for call in calls if call.invoked.f == "read" and call.outcome == "ok"]
        if wrong := _first_wrong_read(adds, reads, recording.declared.initial or []):
            read, why = wrong
            return violated(why, operation_evidence(read.last, f"{_reader(read)} answered"))
        finals = _final_reads(recording, adds, reads)
        unread = _unread_nodes(recording, finals)
        if not any(call.outcome == "ok" for call in adds):
            return too_few(recording, "No added element was acknowledged.")
        if not finals and not unread:
            return untested(NO_FINAL_READ)
        by_element = {_key(call.invoked.value): call for call in sorted(adds, key=lambda call: call.outcome == "ok")}
        known = _known_since(*([call for call in some if call.last.node not in unread] for some in (adds, reads)))
        known = {element: since for element, since in known.items() if element in by_element}
        lost: dict[Any, Call] = {}
        late: dict[Any, Call] = {}
        for read in finals:
            for element in known.keys() - _elements(read.result):
                is_late = by_element[element].outcome != "ok" and known[element] >= read.invoked.time
                (late if is_late else lost).setdefault(element, read)
        acknowledged = sum(by_element[element].outcome == "ok" for element in lost)
        counts = {"elements": len(known), "lost": acknowledged} | _staleness(known, reads)
        if acknowledged < len(lost):
            counts["unacknowledged"] = len(lost) - acknowledged
        if unread and not lost:
            return no_answer(recording, _why_unread(unread), **counts)
        if not lost:
            everywhere = passed(f"Every final read has all elements: {len(known)} compared with each.", **counts)
            return _possibly_added_later(recording, late, counts) if late else everywhere
        element = min(lost, key=lambda lost_element: (by_element[lost_element].outcome != "ok", known[lost_element]))
        lacking = [read for read in finals if element not in _elements(read.result)]
        why, evidence = _explain_loss(recording, by_element[element], reads, lacking)
        noun = _noun(by_element[element])
        missing = f"{acknowledged} of {count_text(len(known), noun)} {'is' if acknowledged == 1 else 'are'} missing"
        if acknowledged < len(lost):
            some = count_text(acknowledged, f"acknowledged {noun}") if acknowledged else f"No acknowledged {noun}"
            missing = f"{some} {'are' if acknowledged > 1 else 'is'} missing"
        finding = violated(f"{missing} from final reads. {why}", *evidence, **counts)
        return missing_from_read(recording, lacking[-1], known[element], finding)


class CounterSums:
    """Every read of a counter is a possible sum. The final reads contain every acknowledged add.

    Indeterminate adds may be included or not. Failed adds must not be. A read may miss adds that run at the same time.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:add", "f:read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        calls = calls_of(recording)
        adds = [call for call in calls if call.invoked.f == "add" and call.outcome != "fail"]
        reads = [call for call in calls if call.invoked.f == "read" and call.outcome == "ok"]
        initial = recording.declared.initial or 0
        for read in reads:
            requested = [call.invoked.value for call in adds if call.invoked.time <= read.last.time]
            low, high = (initial + sum(pick(0, delta) for delta in requested) for pick in (min, max))
            if isinstance(read.result, bool) or not low <= read.result <= high:
                why = f"a read shows {value_text(read.result)}, and by then all adds made between {low} and {high}"
                return violated(
                    why, operation_evidence(read.last, f"{_reader(read)} answered {value_text(read.result)}")
                )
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
        return (
            no_answer(recording, _why_unread(unread))
            if unread
            else passed(f"Every read is a sum of adds: {len(reads)} compared.", **counts)
        )


def _echoes(answer: Any) -> list[Any]:
    """Return the possible echoes in a result. Maelstrom records the whole reply, and chaosctl only its text."""
    return [answer, answer["echo"]] if isinstance(answer, dict) and "echo" in answer else [answer]


def _possibly_added_later(recording: Recording, late: dict[Any, Call], counts: dict[str, int]) -> CheckResult:
    """Report that a final read lacks the element of an indeterminate add, which may have taken effect later."""
    element, read = next(iter(late.items()))
    why = f"The final read of {_reader(read)} lacks {_text(element)}, whose add was not acknowledged."
    return unsettled(recording, f"{why} It may have been added after this read.", **counts)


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
    witness = add if add.outcome == "ok" else min(shown, key=lambda call: call.last.time)
    first = witness.last
    known = "acknowledged" if first is add.last else "returned"
    evidence = [operation_evidence(first, f"{_reader(witness)} {known} {what}")]
    node = _reader(read)
    if read.last.node in first_seen:
        since = first_seen[read.last.node]
        if since is not first:
            evidence.append(operation_evidence(since, f"{node} returned {what}"))
        crashes = (row for row in recording.faults if row.phase == "applied" and row.kind == "crash")
        killed = next((row for row in crashes if node in row.targets and row.time > since.time), None)
        if killed is not None:
            text = f"{node} was killed {at(killed.time)}"
            evidence.append(Evidence(text, faults=(killed.occurrence,), time_ns=killed.time))
    evidence.append(operation_evidence(read.last, f"{node} returned its final read without {what}"))
    if add.outcome != "ok" and read.last.node in first_seen:
        return f"Dirty read: {what} was read, but never acknowledged, and later undone.", evidence
    return f"{node} {'lost' if read.last.node in first_seen else 'never returned'} {what}.", evidence


def _noun(add: Call) -> str:
    return "message" if add.invoked.f == "broadcast" else "element"


def _first_wrong_read(adds: list[Call], reads: list[Call], initial: list[Any]) -> tuple[Call, str] | None:
    """Return the first read with a duplicate, unknown or refused element, and the reason."""
    requested: dict[Any, int] = {}
    refused = {_key(call.invoked.value) for call in adds if call.outcome == "fail"}
    for call in adds:
        requested.setdefault(_key(call.invoked.value), call.invoked.time)
        if call.outcome != "fail":
            refused.discard(_key(call.invoked.value))
    valid = _elements(initial)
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


def _final_reads(recording: Recording, adds: list[Call], reads: list[Call]) -> list[Call]:
    """Return each node's last final read. In an imported history, every read after the last add is final."""
    if recording.declared.nodes or any(row.final for row in recording.operations):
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
    return (requested or set(recording.declared.nodes)) - {read.last.node for read in finals}


def _why_unread(unread: set[str]) -> str:
    return f"{', '.join(sorted(unread))} answered no final read."


def _known_since(adds: list[Call], reads: list[Call]) -> dict[Any, int]:
    """Return the time (ns) at which each element was first acknowledged or read."""
    known = {_key(call.invoked.value): call.last.time for call in adds if call.outcome == "ok"}
    shown: set[Any] = set()
    for read in sorted(reads, key=lambda read: read.last.time):
        new = _elements(read.result) - shown
        shown |= new
        for element in new:
            known[element] = min(known.get(element, read.last.time), read.last.time)
    return known


def _staleness(known: dict[Any, int], reads: list[Call]) -> dict[str, int]:
    """Count the known elements that a read lacked, and give quantiles of the time until the last such read."""
    waiting = sorted(known, key=lambda element: known[element], reverse=True)
    expected: set[Any] = set()
    lacked_ns: dict[Any, int] = {}
    for read in sorted(reads, key=lambda read: read.invoked.time):
        while waiting and known[waiting[-1]] < read.invoked.time:
            expected.add(waiting.pop())
        lacked_ns |= dict.fromkeys(expected - _elements(read.result), read.invoked.time)
    if not known:
        return {"stale": 0}
    stable_ms = sorted((lacked_ns.get(element, since) - since) // 1_000_000 for element, since in known.items())
    quantiles = {name: stable_ms[min(len(stable_ms) - 1, int(part * len(stable_ms)))] for name, part in QUANTILES}
    return {"stale": len(lacked_ns)} | {f"stable_ms_{name}": value for name, value in quantiles.items()}


def _possible_sums(certain: int, uncertain: list[int]) -> set[int] | None:
    """Return `certain` plus each subset sum of `uncertain`, or None if there are more than MAX_SUMS."""
    reachable = {certain}
    for delta in uncertain:
        reachable |= {value + delta for value in reachable}
        if len(reachable) > MAX_SUMS:
            return None
    return reachable


def _elements(result: list[Any] | None) -> set[Any]:
    """Return a read's elements as hash keys."""
    result = result or []  # Null is an empty set.
    return set(result) if set(map(type, result)) <= PLAIN else set(map(_key, result))


def _key(element: Any) -> Any:
    return element if type(element) in PLAIN else key_of(element)


def _text(key: Any) -> str:
    return key.decode() if isinstance(key, bytes) else value_text(key)


def _first_duplicate(result: Iterable[Any]) -> str:
    seen: set[Any] = set()
    for element in result:
        if _key(element) in seen:
            return value_text(element)
        seen.add(_key(element))
    raise AssertionError("some element is there twice")

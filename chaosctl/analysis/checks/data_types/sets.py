"""The check `set-full`, for a grow-only set and for broadcast, which is a set of messages.

An element is *known* once its add was acknowledged or a read returned it. A later read without it is *stale*, which is
allowed. If a node's final read lacks the element, it is *lost*:

    add 1: ok    add 2: ok    read [2]: stale    final read [2]: 1 is lost

The check is stricter than Jepsen's `set-full`. It requires each element on every node, and rejects duplicate and
unknown elements. It also measures for how long reads were stale.
"""

from collections.abc import Hashable, Iterable
from typing import ClassVar, NamedTuple

from chaosctl.analysis.checks.evidence import count_text, operation_evidence, responder_name, timed_evidence, value_text
from chaosctl.analysis.checks.final_reads import (
    WHY_NO_FINAL_READ,
    final_reads_of,
    overdue_in_final_read,
    unread_nodes,
    why_unread,
)
from chaosctl.analysis.checks.needs import CompleteRun, Sent
from chaosctl.analysis.history.calls import Call, calls_of, successful_calls
from chaosctl.analysis.history.events import json_key
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.advice import still_settling, too_few_final_reads, too_few_operations
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Rank, passed, untested, violated
from chaosctl.support.units import NS_PER_MS

ADD_OPERATIONS = ("add", "broadcast")
"""The operations that add an element to a set."""

SELF_KEYED_TYPES = {int, str}
"""Types that can be their own key. Others cannot: lists are not hashable, and Python takes `True` and `1.0` for `1`."""

QUANTILES = (("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("max", 1.0))
"""The quantiles of `stable_ms` in the counts of a result."""

ElementKey = Hashable
"""An element in a form that can be a member of a set: a number or a string as it is, anything else as JSON."""


class SetFull:
    """Every acknowledged element is in all final reads, once, and no unknown one is.

    If a read lacks a known element, it counts as `stale`, and `stable_ms` is the time until the last such read. This
    does not fail the check. Use `linearizable` for sets that promise more.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs = (Sent("add", "broadcast"), Sent("read"), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        adds = [call for call in calls_of(recording) if call.invoked.f in ADD_OPERATIONS]
        reads = successful_calls(recording, "read")
        initial = recording.info.initial or []
        if violation := _find_invalid_read(adds, reads, initial):
            return violation

        finals = final_reads_of(recording, adds, reads)
        for read in finals:
            if lost := sorted(map(_element_text, _elements_of(initial) - _elements_of(read.result))):
                return _report_invalid_read(read, f"lacks {lost[0]} in its final read, but it was there at the start.")

        unread = unread_nodes(recording, finals)
        if not any(call.outcome == "ok" for call in adds):
            return too_few_operations(recording, "No added element was acknowledged.")
        if not finals and not unread:
            return untested(WHY_NO_FINAL_READ)
        return _FinalReadComparison(recording, adds, reads, finals).judge()


# Any read: no duplicate, unknown or refused element.


def _find_invalid_read(adds: list[Call], reads: list[Call], initial: list[object]) -> CheckResult | None:
    """Report the first read with a duplicate, unknown or refused element."""
    requested_ns: dict[ElementKey, int] = {}
    for call in adds:
        requested_ns.setdefault(_element_key(call.invoked.value), call.invoked.time)
    # An element counts as refused only if every add of it failed.
    refused = requested_ns.keys() - {_element_key(call.invoked.value) for call in adds if call.outcome != "fail"}

    examined = _elements_of(initial)
    for read in sorted(reads, key=lambda read: read.last.time):
        elements = _elements_of(read.result)
        if len(elements) != len(read.result or ()):
            return _report_invalid_read(read, f"returned {_first_duplicate_text(read.result)} twice in one read.")
        for element in elements - examined:
            if element not in requested_ns or requested_ns[element] > read.last.time:
                return _report_invalid_read(read, f"returned {_element_text(element)}, but no client had added it.")
            if element in refused:
                return _report_invalid_read(read, f"returned {_element_text(element)}, but this add was refused.")
        examined |= elements
    return None


def _report_invalid_read(read: Call, complaint: str) -> CheckResult:
    node = responder_name(read)
    return violated(f"{node} {complaint}", operation_evidence(read.last, f"{node} answered"))


def _first_duplicate_text(result: Iterable[object]) -> str:
    seen: set[ElementKey] = set()
    for element in result:
        if _element_key(element) in seen:
            return value_text(element)
        seen.add(_element_key(element))
    raise AssertionError("some element is there twice")


# Final reads: no lost element.


class _MissingElements(NamedTuple):
    """The elements that final reads lack, each with the first read that lacks it."""

    lost: dict[ElementKey, Call]
    maybe_late: dict[ElementKey, Call]
    """Their adds got no answer, and may have taken effect after that read."""


class _FinalReadComparison:
    """Compares the final reads of a set with all elements that were acknowledged or read."""

    def __init__(self, recording: Recording, adds: list[Call], reads: list[Call], finals: list[Call]) -> None:
        self.recording = recording
        self.reads = reads
        self.finals = finals
        self.unread_nodes = unread_nodes(recording, finals)
        self.add_by_element = _add_by_element(adds)
        known_since_ns = _known_since_ns(self._without_unread(adds), self._without_unread(reads))
        self.required_since_ns = {key: time for key, time in known_since_ns.items() if key in self.add_by_element}
        """The elements that the final reads must have, and when each became known."""

    def judge(self) -> CheckResult:
        lost, maybe_late = self._missing_elements()
        lost_acknowledged = sum(map(self._is_acknowledged, lost))
        counts = {"elements": len(self.required_since_ns), "lost": lost_acknowledged}
        counts |= _staleness_counts(self.required_since_ns, self.reads)
        if lost_acknowledged < len(lost):
            counts["unacknowledged"] = len(lost) - lost_acknowledged

        if lost:
            return self._report_loss(list(lost), counts)
        if self.unread_nodes:
            return too_few_final_reads(self.recording, why_unread(self.unread_nodes), **counts)
        if maybe_late:
            element, read = next(iter(maybe_late.items()))
            node = responder_name(read)
            why = f"The final read of {node} lacks {_element_text(element)}, whose add was not acknowledged."
            return still_settling(self.recording, f"{why} It may have been added after this read.", **counts)
        return passed(f"Every final read has all elements: {len(self.required_since_ns)} compared with each.", **counts)

    def _missing_elements(self) -> _MissingElements:
        missing = _MissingElements(lost={}, maybe_late={})
        for read in self.finals:
            for element in self.required_since_ns.keys() - _elements_of(read.result):
                # An add without an answer must show only if another read had returned it before this one began.
                if self._is_acknowledged(element) or self.required_since_ns[element] < read.invoked.time:
                    missing.lost.setdefault(element, read)
                else:
                    missing.maybe_late.setdefault(element, read)
        return missing

    def _report_loss(self, lost: list[ElementKey], counts: dict[str, int]) -> CheckResult:
        """Report the lost elements. The example is the oldest one, if possible an acknowledged one."""
        acknowledged = [element for element in lost if self._is_acknowledged(element)]
        example = min(acknowledged or lost, key=lambda element: self.required_since_ns[element])
        add = self.add_by_element[example]
        finals_without_it = [read for read in self.finals if example not in _elements_of(read.result)]
        why, evidence = _explain_loss(self.recording, add, self.reads, finals_without_it)

        noun = _element_noun(add)
        if len(acknowledged) == len(lost):
            subject = f"{len(acknowledged)} of {count_text(len(self.required_since_ns), noun)}"
        elif acknowledged:
            subject = count_text(len(acknowledged), f"acknowledged {noun}")
        else:
            subject = f"{count_text(len(lost), noun)} that a read had shown"
        verb = "are" if len(acknowledged or lost) > 1 else "is"
        finding = violated(f"{subject} {verb} missing from final reads. {why}", *evidence, **counts)
        return overdue_in_final_read(self.recording, finals_without_it[-1], self.required_since_ns[example], finding)

    def _is_acknowledged(self, element: ElementKey) -> bool:
        return self.add_by_element[element].outcome == "ok"

    def _without_unread(self, calls: list[Call]) -> list[Call]:
        """Leave out the nodes that answered no final read: what only they received may be missing elsewhere."""
        return [call for call in calls if call.last.node not in self.unread_nodes]


def _add_by_element(adds: list[Call]) -> dict[ElementKey, Call]:
    """Return the last add of each element, if possible an acknowledged one."""
    acknowledged_last = sorted(adds, key=lambda call: call.outcome == "ok")
    return {_element_key(call.invoked.value): call for call in acknowledged_last}


def _known_since_ns(adds: list[Call], reads: list[Call]) -> dict[ElementKey, int]:
    """Return the time (ns) at which each element was first acknowledged or read."""
    known_ns = {_element_key(call.invoked.value): call.last.time for call in adds if call.outcome == "ok"}
    already_read: set[ElementKey] = set()
    for read in sorted(reads, key=lambda read: read.last.time):
        new_elements = _elements_of(read.result) - already_read
        already_read |= new_elements
        for element in new_elements:
            known_ns[element] = min(known_ns.get(element, read.last.time), read.last.time)
    return known_ns


# For how long reads were stale.


def _last_stale_reads_ns(known_since_ns: dict[ElementKey, int], reads: list[Call]) -> dict[ElementKey, int]:
    """Return when the last read began that lacked each element, although the element was known by then."""
    # Go through the reads in order of time. Each element moves from this stack to `expected` once it is known.
    not_yet_known = sorted(known_since_ns, key=lambda element: known_since_ns[element], reverse=True)
    expected: set[ElementKey] = set()
    last_stale_read_ns: dict[ElementKey, int] = {}
    for read in sorted(reads, key=lambda read: read.invoked.time):
        while not_yet_known and known_since_ns[not_yet_known[-1]] < read.invoked.time:
            expected.add(not_yet_known.pop())
        last_stale_read_ns |= dict.fromkeys(expected - _elements_of(read.result), read.invoked.time)
    return last_stale_read_ns


def _staleness_counts(known_since_ns: dict[ElementKey, int], reads: list[Call]) -> dict[str, int]:
    """Count the known elements that a read lacked, and give quantiles of the time until the last such read."""
    if not known_since_ns:
        return {"stale": 0}

    last_stale_read_ns = _last_stale_reads_ns(known_since_ns, reads)
    stable_ms = []
    for element, known_ns in known_since_ns.items():
        stale_until_ns = last_stale_read_ns.get(element, known_ns)
        stable_ms.append((stale_until_ns - known_ns) // NS_PER_MS)
    stable_ms.sort()

    counts = {"stale": len(last_stale_read_ns)}
    for name, quantile in QUANTILES:
        position = min(int(quantile * len(stable_ms)), len(stable_ms) - 1)
        counts[f"stable_ms_{name}"] = stable_ms[position]
    return counts


# The story of one lost element.


def _explain_loss(
    recording: Recording, add: Call, reads: list[Call], finals_without_it: list[Call]
) -> tuple[str, list[Evidence]]:
    """Return the reason and the evidence for one lost element: where it showed, and which final read lacks it."""
    element_name = f"{_element_noun(add)} {value_text(add.invoked.value)}"
    reads_with_it = [read for read in reads if _element_key(add.invoked.value) in _elements_of(read.result)]
    sighting_by_node = {read.last.node: read.last for read in reversed(reads_with_it)}  # The earliest read wins.
    if add.outcome == "ok":
        sighting_by_node[add.last.node] = add.last
        first_proof, verb = add, "acknowledged"
    else:
        first_proof, verb = min(reads_with_it, key=lambda read: read.last.time), "returned"
    evidence = [operation_evidence(first_proof.last, f"{responder_name(first_proof)} {verb} {element_name}")]

    # A node that once had the element makes the best example.
    final_read = next((read for read in finals_without_it if read.last.node in sighting_by_node), finals_without_it[0])
    node = responder_name(final_read)
    absence = operation_evidence(final_read.last, f"{node} returned its final read without {element_name}")
    sighting = sighting_by_node.get(final_read.last.node)
    if sighting is None:
        return f"{node} never returned {element_name}.", [*evidence, absence]

    if sighting is not first_proof.last:
        evidence.append(operation_evidence(sighting, f"{node} returned {element_name}"))
    evidence += [*_crash_evidence(recording, node, sighting.time), absence]
    if add.outcome != "ok":
        return f"Dirty read: {element_name} was read, but never acknowledged, and later undone.", evidence
    return f"{node} lost {element_name}.", evidence


def _crash_evidence(recording: Recording, node: str, after_ns: int) -> list[Evidence]:
    """Cite the node's first crash after this time, if there was one."""
    for row in recording.faults:
        if row.phase == "applied" and row.kind == "crash" and node in row.targets and row.time > after_ns:
            return [timed_evidence(f"{node} was killed", row.time, faults=(row.occurrence,))]
    return []


def _element_noun(add: Call) -> str:
    return "message" if add.invoked.f == "broadcast" else "element"


# Elements as keys.


def _elements_of(result: list[object] | None) -> set[ElementKey]:
    """Return a read's elements as hash keys."""
    result = result or []  # Null is an empty set.
    if set(map(type, result)) <= SELF_KEYED_TYPES:  # The usual case needs no call of `_element_key` per element.
        return set(result)
    return set(map(_element_key, result))


def _element_key(element: object) -> ElementKey:
    return element if type(element) in SELF_KEYED_TYPES else json_key(element)


def _element_text(key: ElementKey) -> str:
    return key.decode() if isinstance(key, bytes) else value_text(key)

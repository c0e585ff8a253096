"""The sentences of a run's narrative that say who led after a fault hit the leader.

    n1 stepped down after 300 ms. n4 took over after 410 ms. n5 replaced n4 at 2.300 s.

The metric `takeover-time` has measured how long it took until a node led again. The nodes' terms (`LeaderTerm`), the
times in which each one led, show which node that was and what the old leader did meanwhile.
"""

from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.history.events import node_events
from chaosctl.history.leadership import LeaderTerm, known_until_ns, terms_of
from chaosctl.history.phases import FaultPeriod, Phases
from chaosctl.history.stored_run import StoredRun
from chaosctl.reports.formatting import span_text, time_text
from chaosctl.reports.metric_values import overall_value
from chaosctl.text import printable
from chaosctl.units import NS_PER_MS, NS_PER_S, to_ns

MAX_TERM_GAP_NS = 10 * NS_PER_MS
"""A leader that steps down and leads again within this time has only changed its term."""


class TimedSentence(NamedTuple):
    """A sentence of the narrative, and the time by which it is sorted."""

    time_ns: int
    text: str


class Takeover(NamedTuple):
    """The time from a fault that hit the leader until a node led again. A lower bound if none did."""

    seconds: float
    is_lower_bound: bool


def takeovers_by_fault(run: StoredRun) -> dict[int, Takeover]:
    """Return each takeover by the `occurrence` of the fault that caused it."""
    measured = overall_value(run, "takeover-time")
    if measured is None:
        return {}
    rows = measured.extra.get("each", [])  # The metric lists each takeover beside its own value.
    return {row["occurrence"]: Takeover(row["seconds"], is_lower_bound=bool(row.get("at_least"))) for row in rows}


def describe_longest_takeover(run: StoredRun) -> Iterator[str]:
    """Yield one sentence for all takeovers of a run, if it had any."""
    longest = overall_value(run, "takeover-time")
    if longest is None or longest.value is None:
        return
    if longest.is_lower_bound:
        yield "After the last one, no node became leader again."
    else:
        yield f"After a fault hit the leader, a node took over within {span_text(longest.value)}."


class Succession:
    """What followed a fault that hit the leader of `old_term`."""

    def __init__(self, run: StoredRun, phases: Phases, fault: FaultPeriod, old_term: LeaderTerm) -> None:
        self._recording = run.recording
        self._all_faults = phases.faults
        self._all_terms = terms_of(run.recording)
        self._fault = fault
        self._old_term = old_term

    def describe(self, takeover: Takeover) -> Iterator[TimedSentence]:
        """Say whether the old leader stepped down, who took over, and whether that node was replaced too."""
        old_term = self._old_term
        if self._fault.row.kind == "partition" and not self._led_throughout_fault() and self._stepped_down():
            text = f"{old_term.node} stepped down {self._time_phrase(old_term.end_ns)}."
            yield TimedSentence(old_term.end_ns, printable(text))

        if takeover.is_lower_bound:
            yield TimedSentence(self._fault.start_ns, "No node became leader after that.")
            return

        later_terms = [term for term in self._all_terms if term.start_ns > self._fault.start_ns]
        new_term = min(later_terms, key=lambda term: term.start_ns)
        takeover_ns = self._fault.start_ns + to_ns(takeover.seconds)
        for text in self._describe_new_leader(new_term.node, takeover_ns):
            yield TimedSentence(takeover_ns, printable(text))
        yield from self._describe_replacement(new_term)

    def _describe_new_leader(self, new_leader: str, takeover_ns: int) -> Iterator[str]:
        """Say who became leader, and whether the old leader went on behind a partition."""
        fault = self._fault
        old_leader = self._old_term.node
        when = self._time_phrase(takeover_ns)
        kept_leading = fault.row.kind == "partition" and self._led_throughout_fault()
        led_together = kept_leading and takeover_ns < fault.end_ns
        are_on_different_sides = any((old_leader in side) != (new_leader in side) for side in fault.row.groups)

        if new_leader == old_leader:
            yield f"{new_leader} became leader again {when}."
        elif kept_leading and self._fell_silent():
            yield f"{new_leader} took over {when}. {old_leader} could not be asked whether it led."
        elif not led_together:
            yield f"{new_leader} took over {when}."
        elif are_on_different_sides:
            yield f"{old_leader} kept leading its side."
            yield f"{new_leader} took over the other side {when}."
        else:
            yield f"{old_leader} kept leading."
            yield f"{new_leader} also became leader {when}."

    def _describe_replacement(self, new_term: LeaderTerm) -> Iterator[TimedSentence]:
        """Name the last node that replaced the new leader while the fault lasted, if one did."""
        later_terms = [term for term in self._all_terms if new_term.end_ns <= term.start_ns < self._fault.end_ns]
        terms_of_others = [term for term in later_terms if term.node not in (self._old_term.node, new_term.node)]
        if terms_of_others:
            last_term = terms_of_others[-1]
            text = f"{last_term.node} replaced {new_term.node} at {time_text(last_term.start_ns)}."
            yield TimedSentence(last_term.start_ns, printable(text))

    def _time_phrase(self, time_ns: int) -> str:
        """Give a time relative to the fault, unless another fault has started since."""
        start_ns = self._fault.start_ns
        if any(start_ns < other.start_ns <= time_ns for other in self._all_faults):
            return f"at {time_text(time_ns)}"
        return f"after {span_text((time_ns - start_ns) / NS_PER_S)}"

    # What the old leader did.

    def _led_throughout_fault(self) -> bool:
        """Return whether it led until the fault ended, counting back-to-back terms as one."""
        old_term = self._old_term
        led_until_ns = old_term.end_ns
        for term in self._all_terms:
            if term.node == old_term.node and old_term.start_ns < term.start_ns <= led_until_ns + MAX_TERM_GAP_NS:
                led_until_ns = max(led_until_ns, term.end_ns)
        return led_until_ns >= self._fault.end_ns

    def _stepped_down(self) -> bool:
        """Return whether it ended its term itself: it was not killed, and did not begin another term."""
        event = self._recording.info.stepped_down_event
        rows = node_events(self._recording, event) if event else []
        return any(row.node == self._old_term.node and row.time == self._old_term.end_ns for row in rows)

    def _fell_silent(self) -> bool:
        """Return whether it stopped answering before its term or the fault ended.

        chaosctl polls a real server for its role. One that does not answer may have stepped down unseen.
        """
        return known_until_ns(self._recording, self._old_term) < min(self._old_term.end_ns, self._fault.end_ns)

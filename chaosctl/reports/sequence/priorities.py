"""Tells which steps of an excerpt explain which, and which of them the reader needs most.

A diagram has few rows. It fills them with *parts*, each drawn whole and with all its causes, or not at all:

1. The faults, the evidence of a failure, and what the faults targeted.
2. The changes of the leader that precede a failure, the latest first. Then the first change, with all its election.
3. The milestones, and the operations that the excerpt follows.
4. What the sides of a partition learn when it heals, and the faults that the arrows already show.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import Operation
from chaosctl.faults.row import FaultRow
from chaosctl.reports.sequence.excerpt import MAX_FAULTS, Excerpt, is_scripted
from chaosctl.reports.sequence.steps import Note, Rank, Step
from chaosctl.reports.sequence.threads import Action, Delivered, Entry, Sent, Thread


class Priorities:
    """The causes and the parts of a diagram. `drawn` has each step with the entry that it shows, in order."""

    def __init__(self, recording: Recording, excerpt: Excerpt, drawn: Sequence[tuple[Entry, Step]]) -> None:
        self._excerpt = excerpt
        self._drawn = drawn
        self._is_scripted = is_scripted(recording)
        self._clients = {row.client for row in recording.operations}
        self._operations = {entry.index: step for entry, step in drawn if isinstance(entry, Operation)}
        self._shown_by: dict[Action, list[Step]] = {}  # The steps that show an action, or else its nearest causes.
        self.causes: defaultdict[Step, list[Step]] = defaultdict(list)
        self._link()

    def parts(self) -> Iterator[list[Step]]:
        """Yield the parts, the most important first."""
        faults = [step for entry, step in self._drawn if isinstance(entry, FaultRow)]
        yield from ([step] for step in [step for step in faults if step.lifelines][: 2 * MAX_FAULTS])
        yield from ([step] for _, step in reversed(self._drawn) if step.rank == Rank.ESSENTIAL)
        yield from (self._shown_by.get(action, []) for action in self._excerpt.fault_targets)
        yield from self._elections()
        yield from self._milestones()
        yield from self._followed_operations()
        yield from (self._shown_by.get(event, []) for event in self._excerpt.events_after_healing)
        yield from ([step] for step in faults[: 2 * MAX_FAULTS])

    def _milestones(self) -> Iterator[list[Step]]:
        for milestone in self._excerpt.milestones:
            events = [event for event in self._excerpt.milestone_events if event.row.id in milestone.events]
            yield [step for event in events for step in self._shown_by.get(event, [])]

    def _followed_operations(self) -> Iterator[list[Step]]:
        calls = self._excerpt.calls
        if self._is_scripted:  # Its operations may race. The first to succeed has won, and the others adopt its result.
            ordered = sorted(calls.values(), key=lambda call: (call.outcome != "ok", call.ended_ns))
            ends = [[self._operations[call.last.index]] for call in ordered]
            yield from [*ends[:1], [self._operations[thread] for thread in calls], *ends[1:]]
            return
        for thread, call in calls.items():
            if thread not in self._excerpt.evidence.calls:
                rows = [self._operations[row.index] for row in call.rows]
                steps = self._steps_of(thread)
                yield [*rows, *steps]
                yield [*rows, *(step for step in steps if step.time_ns <= call.ended_ns)]
                yield rows

    def _elections(self) -> Iterator[list[Step]]:
        """Yield new leaders, and the background before the first. The logs do not tell why a timer was set."""
        victories: list[Step] = [step for _, step in self._drawn if isinstance(step, Note) and step.kind == "leads"]
        earlier = [
            step for step in victories if self._excerpt.start_ns <= step.time_ns < self._excerpt.evidence.last_ns
        ]
        yield from ([step] for step in reversed(earlier[-MAX_FAULTS:]))
        if victory := next((step for step in victories if self._excerpt.spans(step.time_ns)), None):
            yield [victory]
            before = [
                step for step in self._steps_of(None) if self._excerpt.start_ns <= step.time_ns <= victory.time_ns
            ]
            yield [step for step in before if step.lifelines[:1] == victory.lifelines]
            if not self._excerpt.evidence.last_ns:
                yield before

    def _steps_of(self, thread: Thread) -> list[Step]:
        return [step for entry, step in self._drawn if isinstance(entry, Action) and entry.thread == thread]

    def _link(self) -> None:
        """Carry the causes of the entries over to their steps. An entry without a step passes its causes on."""
        steps = {id(entry): step for entry, step in self._drawn}
        for thread, call in self._excerpt.calls.items():
            if call.completed:
                self.causes[self._operations[call.completed.index]].append(self._operations[thread])
        for entry in self._excerpt.entries:
            step = steps.get(id(entry))
            if isinstance(entry, Delivered) and step:  # A late or second arrival, from which all later effects follow.
                self.causes[step] += self._shown_by.get(entry.message, [])
                self._shown_by[entry.message] = [step]
            elif isinstance(entry, Action) and entry in self._excerpt.actions:
                causes = list(dict.fromkeys(each for cause in entry.causes for each in self._shown_by.get(cause, [])))
                if step := step or self._operation_step(entry):
                    self.causes[step] += causes
                self._shown_by[entry] = [step] if step else causes

    def _operation_step(self, action: Action) -> Step | None:
        """Return the step that shows a message from or to a client: the start or the end of its operation."""
        if action.thread is None or not isinstance(action, Sent):
            return None
        if action.row.process in self._clients:
            return self._operations.get(action.thread)
        call = self._excerpt.calls.get(action.thread)
        if call is None:
            return None
        is_in_time = call.completed and action.delivered_ns is not None and action.delivered_ns <= call.ended_ns
        return self._operations[call.last.index] if action.row.dest in self._clients and is_in_time else None

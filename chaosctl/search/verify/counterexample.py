"""Makes an ordinary run out of a violation: repeats it on live nodes, shortens it, and writes its folder.

The search finds a violation in its model of the nodes (`model.py`), as a path of numbered inputs. `steps_of` translates
that path into `Step`s, such as "n2 receives this message", which unchanged, *live* nodes can take (`live.py`).
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import msgspec

from chaosctl.analysis.history.files.findings import VerdictDocument
from chaosctl.analysis.history.files.folder import STEPS_FILE, write_json
from chaosctl.analysis.history.files.measurements import RunMetrics
from chaosctl.analysis.history.files.recorder import Recorder
from chaosctl.analysis.history.files.search_documents import Step
from chaosctl.analysis.verdict import decide
from chaosctl.runner.cluster.router import decode_envelope
from chaosctl.runner.recording.run_folder import RunFolder
from chaosctl.runner.result import RunStatus
from chaosctl.search.verify.exhaustive import Trace
from chaosctl.search.verify.live import LiveRun, delivery_of
from chaosctl.search.verify.model import FIRST_POINT, FIRST_TIMER, RESTART, SYNC, StateSpace, with_following
from chaosctl.search.verify.observations import Judge
from chaosctl.search.verify.scope import BoundedSystem

MAX_STEPS_FOR_PAIRS = 30
"""Up to this length, shrinking also tries to leave out any two steps. That takes a quadratic number of runs."""


class JudgedRun(NamedTuple):
    """A run on live nodes. It is a counterexample if it has violated a check."""

    seed: int
    steps: list[Step]
    violated: frozenset[str]

    @property
    def size(self) -> tuple[int, int]:
        """What shrinking minimizes: first the number of steps, then how many have a slow sync or a crash at a point."""
        return len(self.steps), sum(step.syncs is not None or bool(step.crash_at) for step in self.steps)


def judged_run(scope: BoundedSystem, judge: Judge, seed: int, steps: Sequence[Step]) -> JudgedRun:
    run = LiveRun(scope, seed)
    judgement = judge.judge(run.play(steps), has_messages=True)
    return JudgedRun(seed, run.steps, judgement.violated)


def steps_of(model: StateSpace, path: Trace) -> list[Step]:
    """Return the steps with which live nodes follow a path through the model.

    Most inputs of the model (see `model.Input`) become one step each. Two kinds are merged into the step before them: a
    sync that finishes at once, and a point at which a crash cuts that step off. For example:

        inputs of one transition     steps
        (5, SYNC)                    message 5 arrives, with syncs=1
        (5, FIRST_POINT, RESTART)    message 5 arrives, with `crash_at` its first point; then a "crash" restarts
        (SYNC,)                      a "sync": the slow sync of an earlier step ends

    We also follow which messages are sent. The model gives equal messages one number, but a step must say which of the
    copies arrives.
    """
    copies: Counter[Step] = Counter()
    deliveries: defaultdict[int, list[Step]] = defaultdict(list)  # By message number, a step per copy.
    arrivals: Counter[int] = Counter()

    def note_sent(messages: Sequence[int]) -> None:
        for number in messages:
            deliveries[number].append(delivery_of(decode_envelope(model.messages[number].line), copies))

    note_sent(range(len(model.scope.requests)))  # The clients' requests have the first numbers.
    steps: list[Step] = []
    for first_state, inputs in path:
        state = first_state
        passed: list[str] = []  # The points of the last step.
        for position, (taken, following) in enumerate(with_following(inputs)):
            if taken <= FIRST_POINT:  # A crash point, which we have handled with the input before it.
                continue
            syncs = 0
            if taken >= 0:  # A message.
                arrivals[taken] += 1
                # Each arrival takes the next of the equal messages. Any further arrival duplicates the last copy.
                nth_copy = min(arrivals[taken], len(deliveries[taken])) - 1
                step = deliveries[taken][nth_copy]
            elif taken == RESTART:
                step = Step(state.node, "crash")
                passed = []
            elif taken == SYNC and position == 0:
                step = Step(state.node, "sync")
            elif taken == SYNC:  # A quick sync belongs to the step that began it.
                step = steps.pop()
                syncs = (step.syncs or 0) + 1
            else:  # A timer. One function may wait for several, so `nth` says which.
                *earlier, function = state.timers[: FIRST_TIMER - taken + 1]
                step = Step(state.node, "timer", function, nth=earlier.count(function))

            reaction = state.reactions[taken]
            state = reaction.after
            if following <= FIRST_POINT:  # A crash cuts the reaction off at that point.
                points = reaction.points[: FIRST_POINT - following + 1]
                crash_point = points[-1]
                passed += [point.name for point in points]
                messages = reaction.messages[: crash_point.message_count]
                crash_pass = passed.count(crash_point.name)
                step = msgspec.structs.replace(step, crash_at=crash_point.name, crash_pass=crash_pass)
            else:
                passed += [point.name for point in reaction.points]
                messages = reaction.messages
            steps.append(msgspec.structs.replace(step, syncs=syncs))
            note_sent(messages)
    return steps[len(model.scope.nodes) :]  # A live run begins with nodes that have started.


def shrinking(
    run: JudgedRun, play: Callable[[int, list[Step]], JudgedRun], is_as_bad: Callable[[JudgedRun], bool]
) -> Iterator[JudgedRun]:
    """Shorten a counterexample, and yield the smallest run so far after each attempt, so that the caller can stop.

    We leave out chunks of steps, and try `_finer_changes` once that no longer helps. A smaller run is kept if it
    `is_as_bad` as the original.
    """
    size_before = None
    while run.size != size_before:
        size_before = run.size
        length = len(run.steps) // 2
        while length > 0:  # Leave out each half, then each quarter, and so on.
            for start in reversed(range(0, len(run.steps), length)):
                attempt = play(run.seed, run.steps[:start] + run.steps[start + length :])
                if is_as_bad(attempt) and attempt.size < run.size:
                    run = attempt
                yield run
            length //= 2
        if run.size != size_before:
            continue
        for steps in _finer_changes(run.steps):
            attempt = play(run.seed, steps)
            if is_as_bad(attempt) and attempt.size < run.size:
                run = attempt
                break
            yield run
    yield run


def gap_in(scope: BoundedSystem, found: JudgedRun) -> Step | None:
    """Find the first message that an ordered link has skipped, and return the step that would have delivered it.

    A message was skipped if it never arrived, but a later message on its link did. Returns None if there is none.
    """
    if not scope.has_ordered_links:
        return None
    run = LiveRun(scope, found.seed)
    run.play(found.steps)
    for message in run.messages:
        last_number = run.machines[message.step.node].order.arrived[message.step.sender]
        # A client's request has no position, because only the links between nodes are ordered.
        if message.position and not message.arrivals and message.position.number < last_number:
            return message.step
    return None


def write_run(scope: BoundedSystem, seed: int, steps: Sequence[Step], results: Path) -> tuple[Path, VerdictDocument]:
    """Record these steps as a run below `results`. It has no metrics, because its times are made up."""
    plan = replace(scope.plan, seed=seed)
    folder = RunFolder.create(plan, results, "simulation")
    recorder = Recorder.to_folder(folder.path)
    with folder.saving_on_error(recorder, RunStatus()):
        run = LiveRun(scope, seed, recorder)
        recording = run.play(steps)
        recorder.close()
        write_json(folder.path / STEPS_FILE, run.steps)
        status = RunStatus(recording.info.load_end_ns, recording.info.end_ns, complete=True)
        folder.write_status(status, recorder.row_counts())
        verdict = decide.judge(recording, plan.experiment.expect, plan.subject.check_names, RunMetrics())
        folder.write_findings(RunMetrics(), verdict)
    return folder.path, verdict


def _finer_changes(steps: list[Step]) -> Iterator[list[Step]]:
    """Yield simpler runs: first with one slow sync or crash at a point undone, then with two steps removed."""
    for number, step in enumerate(steps):
        if step.syncs is not None or step.crash_at:
            yield [*steps[:number], msgspec.structs.replace(step, syncs=None, crash_at=""), *steps[number + 1 :]]
    if len(steps) <= MAX_STEPS_FOR_PAIRS:
        for second in range(len(steps)):
            for first in range(second):
                yield steps[:first] + steps[first + 1 : second] + steps[second + 1 :]

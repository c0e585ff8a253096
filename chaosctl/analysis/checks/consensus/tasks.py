"""Checks for a leader that hands tasks to workers: each task counts exactly once, and failovers are orderly.

In a *failover*, a new leader takes over. Each leader has a higher *epoch* than the one before. A task may then run
more than once, but only one *run* counts. At the end, a client asks for the *final audit*, which maps every completed
task to its run.

For example, a leader answers before its successor knows the result:

    epoch 1    n1 counts run A of task 7, answers the client, and crashes
    epoch 2    n2 begins to lead with no completed task    violates `recovery-point`
    epoch 2    n2 counts run B of task 7                   violates `one-effect-a-task`
"""

from bisect import bisect_left
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.checks.evidence import event_evidence, operation_evidence
from chaosctl.analysis.checks.final_reads import overdue_in_final_read
from chaosctl.analysis.checks.needs import CompleteRun, Reported, Sent, Succeeded
from chaosctl.analysis.history.calls import Call, calls_of, successful_calls
from chaosctl.analysis.history.event_types.consensus import (
    Obeyed,
    Promoted,
    Serving,
    TaskAccepted,
    TaskFinished,
    TaskStarted,
)
from chaosctl.analysis.history.events import events_of, group_by_node
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import Operation
from chaosctl.analysis.verdict.advice import too_few_final_reads, too_few_operations
from chaosctl.analysis.verdict.liveness import suspected_on_busy_machine
from chaosctl.analysis.verdict.machine import time_lost_ns
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Rank, passed, violated

TaskId = str
"""The number of a task as text, because the keys of an audit's JSON object are text."""

_Proof = Operation | TaskAccepted
"""Shows that the system took a task on: the answer to its client, or else the report of a leader."""


class NoTaskLost:
    """At the end, every answered or accepted task is done."""

    rank = Rank.DATA
    needs = (Sent("task"), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        audits = successful_calls(recording, "audit", final=True)
        if not audits:
            return too_few_final_reads(recording, "No final audit was answered.")

        tasks: dict[TaskId, _Proof] = {}
        for event in events_of(recording, TaskAccepted):
            tasks.setdefault(str(event.task), event)
        tasks |= {str(call.invoked.value): call.last for call in successful_calls(recording, "task")}

        for audit in audits:
            if missing := {task: proof for task, proof in tasks.items() if task not in audit.result}:
                return _report_lost_tasks(recording, audit, missing)
        return passed("At the end, every accepted task was done.", tasks=len(tasks))


class OneEffectATask:
    """One run of each task counts, and all nodes and clients name the same one."""

    rank = Rank.DATA
    needs = (Sent("task"),)

    def judge(self, recording: Recording) -> CheckResult:
        by_task: dict[TaskId, _CountedRun] = {}
        for counted_run in _counted_runs(recording):
            first = by_task.setdefault(counted_run.task, counted_run)
            if first.run != counted_run.run:
                why = f"Task {counted_run.task} took effect twice: runs {first.run} and {counted_run.run}."
                return violated(why, first.evidence, counted_run.evidence)
        if not by_task:
            return too_few_operations(recording, "No task was done.")
        return passed("No task took effect twice.", tasks=len(by_task), started=len(events_of(recording, TaskStarted)))


class Obedience:
    """A worker starts no task of a leader whose epoch is lower than one it has seen."""

    needs = (Reported("started"),)

    def judge(self, recording: Recording) -> CheckResult:
        events = events_of(recording, Obeyed, TaskStarted)
        for node, worker_events in group_by_node(events).items():
            highest = worker_events[0]
            for event in worker_events:
                if event.epoch > highest.epoch:
                    highest = event
                elif event.epoch < highest.epoch and isinstance(event, TaskStarted):
                    return violated(
                        f"{node} started a task of epoch {event.epoch} after it had followed epoch {highest.epoch}.",
                        event_evidence(highest, f"followed epoch {highest.epoch}"),
                        event_evidence(event, f"started task {event.task} of epoch {event.epoch}"),
                    )
        return passed("No worker ran a task of an old leader.", acts=len(events))


class ManualMeansManual:
    """With a manual switch, no node is promoted without a command, and each command promotes once."""

    needs = (Sent(),)

    def judge(self, recording: Recording) -> CheckResult:
        if recording.info.options.get("switch") != "manual":
            return passed("Nodes may take over automatically in this experiment.")

        commands = [fault for fault in recording.faults if fault.kind == "operator" and fault.phase == "applied"]
        promotions: Counter[str] = Counter()
        for event in events_of(recording, Promoted):
            promotions[event.node] += 1
            command_count = sum(event.node in command.targets and command.time <= event.time for command in commands)
            if promotions[event.node] > command_count:
                why = f"{event.node} became leader, but no operator had promoted it."
                return violated(why, event_evidence(event, f"became leader of epoch {event.epoch}"))
        return passed("No node became leader unless an operator had promoted it.", promoted=promotions.total())


class OneLeaderServes:
    """Once a leader has completed a task, no later task runs for a leader of a lower epoch."""

    needs = (Reported("finished"), Succeeded("task"))

    def judge(self, recording: Recording) -> CheckResult:
        # "Later" follows the clients' history, because events of different nodes have no reliable order.
        tasks = list(_served_tasks(recording))
        submissions = Counter(call.invoked.value for call in calls_of(recording, "task"))
        by_answer = deque(sorted(tasks, key=lambda task: task.call.last.time))

        # Go through the tasks in the order in which clients sent them. `highest` has the highest epoch among the tasks
        # that were answered before `task` was sent. `task` itself is answered later, so `by_answer` never runs empty.
        highest: _ServedTask | None = None
        for task in sorted(tasks, key=lambda task: task.call.invoked.time):
            while by_answer[0].call.last.time < task.call.invoked.time:
                earlier = by_answer.popleft()
                if highest is None or earlier.finish.epoch > highest.finish.epoch:
                    highest = earlier

            # If a client sent the task before, an old leader may rightly have completed it back then.
            is_new = submissions[task.call.invoked.value] == 1
            if highest and is_new and task.finish.epoch < highest.finish.epoch:
                why = (
                    f"{task.finish.node} completed a task of epoch {task.finish.epoch} after"
                    f" {highest.finish.node} had completed one of epoch {highest.finish.epoch}."
                )
                return violated(why, *highest.evidence(), *task.evidence())
        return passed("No old leader completed a task.", served=len(tasks))


class RecoveryPoint:
    """A new leader knows every task that clients have an answer for."""

    needs = (Reported("serving"), Sent("task"))

    def judge(self, recording: Recording) -> CheckResult:
        answers = sorted((call.last for call in successful_calls(recording, "task")), key=attrgetter("time"))
        leaders = events_of(recording, Serving)
        first_answers: dict[int, Operation] = {}  # By task.
        for answer in answers:
            first_answers.setdefault(int(answer.value["task"]), answer)
        answered_ns = [answer.time for answer in first_answers.values()]

        for leader in leaders:
            answered_count = bisect_left(answered_ns, leader.time)
            if leader.done >= answered_count:
                continue

            earlier = [answer for answer in answers if answer.time < leader.time]
            finding = _report_forgotten_tasks(leader, earlier[-1], answered_count)

            # The time of an event is when the runner read it. On a busy machine, that may be after answers that really
            # came later. The leader's count covers the first `done` answers, so the next one is the first in question.
            # If the machine lost all the time between that answer and the event, their order is uncertain.
            first_unknown_ns = answered_ns[leader.done]
            may_be_late = time_lost_ns(recording, first_unknown_ns, leader.time) >= leader.time - first_unknown_ns
            return suspected_on_busy_machine(finding, recording) if may_be_late else finding
        return passed("Every new leader knew all answered tasks.", served=len(leaders))


def _report_forgotten_tasks(leader: Serving, newest_answer: Operation, answered_count: int) -> CheckResult:
    """Report a leader that began with fewer completed tasks than clients had answers for."""
    answer_text = f"task {newest_answer.value['task']} was answered, the newest of {answered_count},"
    return violated(
        f"New leader {leader.node} knew {leader.done} completed tasks, but clients had answers for {answered_count}.",
        operation_evidence(newest_answer, answer_text),
        event_evidence(leader, f"began to lead epoch {leader.epoch} with {leader.done} completed tasks"),
        lost=answered_count - leader.done,
    )


def _report_lost_tasks(recording: Recording, audit: Call, missing: dict[TaskId, _Proof]) -> CheckResult:
    """Report the tasks that an audit lacks. An answered one is the best example, because it is certainly lost."""
    text = f"the final audit through {audit.invoked.node} listed {len(audit.result)} tasks"
    listing = operation_evidence(audit.last, text)
    task = next((task for task in missing if isinstance(missing[task], Operation)), next(iter(missing)))
    proof = missing[task]
    if isinstance(proof, Operation):
        why = f"Task {task} was answered, but the final audit does not list it."
        return violated(why, operation_evidence(proof, f"task {task} was answered"), listing, lost=len(missing))
    why = f"Task {task} was accepted, but the final audit does not list it."
    finding = violated(why, event_evidence(proof, f"accepted task {task}"), listing, lost=len(missing))
    # No client has an answer, so the task may still be running. This fails only if it had enough time.
    return overdue_in_final_read(recording, audit, proof.time, finding)


class _CountedRun(NamedTuple):
    """The run of a task that counts, according to a leader, an answer or an audit."""

    task: TaskId
    run: str
    evidence: Evidence


def _counted_runs(recording: Recording) -> Iterator[_CountedRun]:
    """Yield every claim that a run counts: from the leaders' events, the answers to clients, and the final audits."""
    for event in events_of(recording, TaskFinished):
        text = f"counted run {event.run} of task {event.task}"
        yield _CountedRun(str(event.task), event.run, event_evidence(event, text))
    for call in successful_calls(recording, "task"):
        task = str(call.invoked.value)
        run = str(call.result["run"])
        text = f"the client of task {task} received the result of run {run}"
        yield _CountedRun(task, run, operation_evidence(call.last, text))
    for audit in successful_calls(recording, "audit", final=True):
        for task, run in audit.result.items():
            text = f"the final audit through {audit.invoked.node} listed run {run}"
            yield _CountedRun(task, run, operation_evidence(audit.last, text))


class _ServedTask(NamedTuple):
    """An answered task, with its completion of the highest epoch before the answer."""

    call: Call
    finish: TaskFinished

    def evidence(self) -> list[Evidence]:
        return [
            operation_evidence(self.call.invoked, f"a client sent task {self.call.invoked.value}"),
            event_evidence(self.finish, f"completed it in epoch {self.finish.epoch}"),
            operation_evidence(self.call.last, "it was answered"),
        ]


def _served_tasks(recording: Recording) -> Iterator[_ServedTask]:
    finishes: defaultdict[TaskId, list[TaskFinished]] = defaultdict(list)
    for event in events_of(recording, TaskFinished):
        finishes[str(event.task)].append(event)
    for call in successful_calls(recording, "task"):
        completions = finishes[str(call.invoked.value)]
        earlier = [event for event in completions if event.time <= call.last.time]
        if earlier:
            yield _ServedTask(call, max(earlier, key=attrgetter("epoch")))

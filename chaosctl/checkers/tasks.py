"""Leader and workers: no task is lost, none has two effects, nobody obeys a deposed leader, nobody promotes himself."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import ClassVar

from chaosctl.checkers.check import event_evidence, missing_from_read, operation_evidence
from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.events import by_node, events_of, term_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event
from chaosctl.verdict.advice import no_answer, too_few
from chaosctl.verdict.liveness import suspected
from chaosctl.verdict.machine import busy_machine, lost_ns
from chaosctl.verdict.result import CheckResult, Evidence, Rank, passed, violated

MANUAL = "manual"


class NoTaskLost:
    """At the end, every answered or accepted task is done."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:task", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; of several audits each must have all."""
        audits, done = answered(recording, "audit", final=True), set[str]()
        if not audits:
            return no_answer(recording, "No final audit was answered.")
        taken_on: dict[str, Evidence] = {}
        for event in events_of(recording, "accepted"):
            if "task" in event.fields:
                taken_on.setdefault(
                    str(event.fields["task"]), event_evidence(event, f"accepted task {event.fields['task']}")
                )
        for call in answered(recording, "task"):
            done.add(str(call.invoked.value))
            taken_on[str(call.invoked.value)] = operation_evidence(call.last, f"task {call.invoked.value} was answered")
        for audit in audits:
            missing = [task for task in taken_on if task not in audit.result]
            if not missing:
                continue
            worst = next((task for task in missing if task in done), missing[0])
            why = (
                f"Task {worst} was {'answered' if worst in done else 'accepted'}, but the final audit does not list it."
            )
            listed = operation_evidence(
                audit.last, f"the final audit through {audit.invoked.node} listed {len(audit.result)} tasks"
            )
            finding = violated(why, taken_on[worst], listed, lost=len(missing))
            if worst in done:
                return finding
            return missing_from_read(recording, audit, taken_on[worst].time_ns or 0, finding)
        return passed("At the end, every accepted task was done.", tasks=len(taken_on))


class OneEffectATask:
    """One run of each task counts, and all nodes and clients name the same one."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:task",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        counted: dict[str, tuple[str, Evidence]] = {}
        for task, run, evidence in _runs(recording):
            first_run, first = counted.setdefault(task, (run, evidence))
            if first_run != run:
                return violated(f"Task {task} took effect twice: runs {first_run} and {run}.", first, evidence)
        if not counted:
            return too_few(recording, "No task was done.")
        return passed("No task took effect twice.", tasks=len(counted), started=len(events_of(recording, "started")))


class Obedience:
    """A worker starts no task of a leader whose epoch is lower than one it has seen."""

    needs: ClassVar[tuple[str, ...]] = ("events:started",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        acts = events_of(recording, "obeyed", "started")
        for node, emitted in by_node(acts).items():
            highest = None
            for event in emitted:
                epoch = int(event.fields["epoch"])
                if highest is not None and epoch < int(highest.fields["epoch"]) and event.event == "started":
                    why = (
                        f"{node} started a task of epoch {epoch} after it had followed epoch {highest.fields['epoch']}."
                    )
                    began = event_evidence(event, f"started task {event.fields['task']} of epoch {epoch}")
                    return violated(why, event_evidence(highest, f"followed epoch {highest.fields['epoch']}"), began)
                if highest is None or epoch > int(highest.fields["epoch"]):
                    highest = event
        return passed("No worker ran a task of an old leader.", acts=len(acts))


class ManualMeansManual:
    """With a manual switch, no node is promoted without a command, and each command promotes once."""

    needs: ClassVar[tuple[str, ...]] = ("operations",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        if recording.declared.options.get("switch") != MANUAL:
            return passed("Nodes may take over automatically in this experiment.")
        orders = [
            (row.time, node)
            for row in recording.faults
            if row.kind == "operator" and row.phase == "applied"
            for node in row.targets
        ]
        promoted = events_of(recording, "promoted")
        for event in promoted:
            order = next((order for order in orders if order[1] == event.node and order[0] <= event.time), None)
            if order is None:
                epoch = event.fields["epoch"]
                return violated(
                    f"{event.node} became leader, but no operator had promoted it.",
                    event_evidence(event, f"became leader of epoch {epoch}"),
                )
            orders.remove(order)
        return passed("No node became leader unless an operator had promoted it.", promoted=len(promoted))


class OneLeaderServes:
    """Once a leader has completed a task, no later task runs for a leader of a lower epoch."""

    needs: ClassVar[tuple[str, ...]] = ("events:finished", "ok:task")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, in the clients' order: that of events between nodes proves nothing."""
        served = _served(recording)
        handed_in = Counter(row.value for row in recording.operations if row.f == "task" and row.type == "invoke")
        by_end = sorted(served, key=lambda each: each.call.last.time)
        highest: Served | None = None
        ended = 0
        for each in sorted(served, key=lambda each: each.call.invoked.time):
            while by_end[ended].call.last.time < each.call.invoked.time:
                if highest is None or by_end[ended].epoch > highest.epoch:
                    highest = by_end[ended]
                ended += 1
            is_new = handed_in[each.call.invoked.value] == 1  # Else it may have been done long ago.
            if highest is not None and is_new and each.epoch < highest.epoch:
                earlier = f"{highest.credit.node} had completed one of epoch {highest.epoch}"
                why = f"{each.credit.node} completed a task of epoch {each.epoch} after {earlier}."
                return violated(why, *highest.evidence(), *each.evidence())
        return passed("No old leader completed a task.", served=len(served))


class RecoveryPoint:
    """A new leader knows every task that clients have an answer for."""

    needs: ClassVar[tuple[str, ...]] = ("events:serving", "f:task")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; it counts, for a leader need not list what it has."""
        answers = sorted((call.last for call in answered(recording, "task")), key=lambda row: row.time)
        begun = events_of(recording, "serving")
        for event in begun:
            before = [row for row in answers if row.time < event.time]
            done, told_of = int(event.fields["done"]), len({int(row.value["task"]) for row in before})
            if done < told_of:
                why = f"New leader {event.node} knew {done} completed tasks, but clients had answers for {told_of}."
                serves = event_evidence(
                    event, f"began to lead epoch {event.fields['epoch']} with {done} completed tasks"
                )
                newest = operation_evidence(
                    before[-1], f"task {before[-1].value['task']} was answered, the newest of {told_of},"
                )
                finding = violated(why, newest, serves, lost=told_of - done)
                # The runner may have read the event late, after answers that really came later.
                first_ns = before[done].time
                is_late = lost_ns(recording, first_ns, event.time) >= event.time - first_ns
                return suspected(finding, busy_machine(recording)) if is_late else finding
        return passed("Every new leader knew all answered tasks.", served=len(begun))


@dataclass(frozen=True)
class Served:
    """A task that was answered, and the newest credit that the answer may rest on."""

    call: Call
    credit: Event

    @property
    def epoch(self) -> int:
        """Return the epoch in which it was credited."""
        return term_of(self.credit)

    def evidence(self) -> tuple[Evidence, Evidence, Evidence]:
        """Return all of it as evidence."""
        task = self.call.invoked.value
        credited = event_evidence(self.credit, f"completed it in epoch {self.epoch}")
        return (
            operation_evidence(self.call.invoked, f"a client sent task {task}"),
            credited,
            operation_evidence(self.call.last, "it was answered"),
        )


def _served(recording: Recording) -> list[Served]:
    """Return what was answered after a credit; a leader says that first, so it was read first."""
    credits_of: dict[str, list[Event]] = defaultdict(list)
    for event in events_of(recording, "finished"):
        credits_of[str(event.fields["task"])].append(event)
    served = []
    for call in calls_of(recording, "task"):
        before = [event for event in credits_of[str(call.invoked.value)] if event.time <= call.last.time]
        if call.outcome == "ok" and before:
            served.append(Served(call, max(before, key=term_of)))
    return served


def _runs(recording: Recording) -> Iterator[tuple[str, str, Evidence]]:
    """Yield every statement that a run of a task counts: (task, run, who says so)."""
    for event in events_of(recording, "finished"):
        task, run = str(event.fields["task"]), str(event.fields["run"])
        yield task, run, event_evidence(event, f"counted run {run} of task {task}")
    for call in answered(recording, "task"):
        task, run = str(call.invoked.value), str(call.result["run"])
        yield task, run, operation_evidence(call.last, f"the client of task {task} received the result of run {run}")
    for call in answered(recording, "audit", final=True):
        for task, run in call.result.items():
            yield (
                task,
                run,
                operation_evidence(call.last, f"the final audit through {call.invoked.node} listed run {run}"),
            )

"""Starts and ends the faults of a run.

A fault's window opens at its planned time or when its trigger fires. The fault then resolves its target. If there is
none yet, such as a leader, it tries again after each event until the window closes. Each occurrence is logged before it
is applied. When the workload ends, all faults end, and those that never happened are logged with the reason.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple, cast

from chaosctl.experiment.model import FaultTable
from chaosctl.faults.control import Control
from chaosctl.faults.fault import Fault
from chaosctl.faults.nodes import Nodes
from chaosctl.faults.occurrence import Occurrence
from chaosctl.faults.plan import PlannedFault, Window, plan
from chaosctl.faults.targets import LEADER_WORDS, resolve, words_of
from chaosctl.faults.triggers import Point, SeenLabels, Trigger
from chaosctl.history.records import Event, FaultRow
from chaosctl.network.labelled import LabelledMessage
from chaosctl.node.host import ArmedPoint
from chaosctl.node.points import EVERY_POINT

LATE_RESTART_NS = 1_000_000
"""Delay until the restart of a node that crashes at an armed point after the workload has ended."""


class Schedule:
    """Applies faults through `control`, and passes each row of faults.jsonl to `record`.

    The runner calls `begin`, reports what happens through the `saw_*` methods, and calls `end_load` after `load_ns`. It
    only needs to report messages whose type is in `wanted_types`.
    """

    def __init__(
        self, faults: Sequence[FaultTable], control: Control, record: Callable[[FaultRow], None], load_ns: int
    ) -> None:
        self._faults = cast("Sequence[Fault]", faults)  # The loader has built them from `FAULTS`.
        self.wanted_types = _awaited_messages(self._faults)
        self._control = control
        self._record = record
        self._load_ns = load_ns
        self._nodes = Nodes(control)
        self._planned: list[PlannedFault] = []
        self._armed: list[PlannedFault] = []  # Faults whose trigger can still fire.
        self._at_points: dict[_PointPass, _Scheduled] = {}
        self._without_target: list[_Scheduled] = []  # Due, but waiting for a target.
        self._active: dict[int, _Scheduled] = {}
        self._labels = SeenLabels()
        self._next_number = 0
        self._is_over = False

    # Calls from the runner.

    def begin(self) -> None:
        """Plan all faults, and schedule those that do not follow another one. Call this at time 0."""
        self._planned = plan(self._faults, self._control.random, self._load_ns)
        for planned in self._planned:
            planned.why = f'it follows "{planned.fault.after}", which did not end'
            if planned.fault.after is None:
                self._schedule(planned, 0)

    def add(self, fault: FaultTable) -> PlannedFault:
        """Schedule another fault during the run. Its times count from now.

        It replaces an equal fault that was withdrawn: if the second try works, nothing was left out.
        """
        self._planned = [earlier for earlier in self._planned if earlier.happened or earlier.fault != fault]
        (planned,) = plan([cast("Fault", fault)], self._control.random, self._load_ns)
        self._planned.append(planned)
        self.wanted_types |= _awaited_messages([planned.fault])
        self._schedule(planned, self._control.now_ns())
        return planned

    def withdraw(self, planned: PlannedFault) -> None:
        """Stop waiting for a fault's trigger or target. If it has not happened, `planned.why` gives the reason."""
        self._without_target = [waiting for waiting in self._without_target if waiting.planned is not planned]
        if planned in self._armed:
            self._armed.remove(planned)
            planned.why = str(planned.trigger)

    def is_busy(self) -> bool:
        """Return whether a fault is active or waits for its target."""
        return bool(self._active or self._without_target)

    def saw_message(self, process: str, dest: str, message_type: str) -> None:
        """Report a message before it is routed, so that a fault that it triggers can affect it."""
        if message_type in self.wanted_types:
            self._notify_triggers(lambda trigger: trigger.saw_message(process, dest, message_type), process)

    def saw_labelled(self, message: LabelledMessage) -> None:
        """Report any message of an application before it is routed, in place of `saw_message`."""
        self._labels.add(message.label)
        self._notify_triggers(lambda trigger: trigger.saw_labelled(message), message.source, message)

    def saw_event(self, event: Event) -> None:
        """Report a node's event. `control.leaders` must already reflect it."""
        if not (self._armed or self._active or self._without_target):
            return
        self._notify_triggers(lambda trigger: trigger.saw_event(event), event.node)
        for occurrence in self._without_target[:]:
            self._apply_or_wait(occurrence)

    def saw_point(self, node: str, point: str, nth: int) -> None:
        """Report that a node has reached an armed point for the `nth` time."""
        occurrence = self._at_points.pop(_PointPass(node, point, nth), None)
        if occurrence is not None:  # The node has crashed or stalled by itself.
            occurrence.closes_ns = self._closes_ns(occurrence.window)
            occurrence.planned.fault.aim(occurrence, self._control)
            occurrence.targets = [node]
            self._apply(occurrence)
            if self._is_over:  # A paused node may reach the point before it reads `Disarm`.
                self._control.call_at(self._control.now_ns() + LATE_RESTART_NS, lambda: self._end(occurrence))
        if not self._is_over:
            self._notify_triggers(lambda trigger: trigger.saw_point(node, point, nth), node)

    def saw_start(self, node: str) -> None:
        """Report that a node has started and can receive messages."""
        self._nodes.started(node)

    def end_load(self) -> None:
        """End all active faults, latest first, and log those that never happened. Further calls do nothing."""
        if self._is_over:
            return
        self._is_over = True
        for occurrence in reversed(list(self._active.values())):
            self._undo(occurrence)
        for planned in self._planned:
            if not planned.happened:
                why = str(planned.trigger) if planned in self._armed else planned.why
                self._log(planned, self._take_number(), "never", why=why)
        self._armed.clear()
        self._without_target.clear()

    def active(self) -> list[str]:
        """Return the names of the faults that are active now, in the order in which they began."""
        faults = [occurrence.planned.fault for occurrence in self._active.values()]
        return [fault.name or fault.kind for fault in faults]

    # Opening windows.

    def _schedule(self, planned: PlannedFault, origin_ns: int) -> None:
        planned.has_begun = True
        planned.why = "the workload ended first"
        if planned.fault.when is None:
            self._schedule_window(planned, origin_ns)
        else:
            self._call_during_load(origin_ns + planned.delay_ns, lambda: self._arm(planned))

    def _schedule_window(self, planned: PlannedFault, origin_ns: int) -> None:
        """Set a timer for the fault's next window. Each window schedules its successor when it opens."""
        if not planned.windows:
            return

        def open_window() -> None:
            window = planned.windows.pop(0)
            self._schedule_window(planned, origin_ns)
            self._open_window(planned, window)

        self._call_during_load(origin_ns + planned.windows[0].start_ns, open_window)

    def _arm(self, planned: PlannedFault) -> None:
        assert planned.fault.when is not None, "only a fault with a trigger is armed"
        planned.trigger = Trigger(planned.fault.when, self._control)
        point = planned.trigger.point
        if point is None or not self._arm_point(planned, point):
            self._armed.append(planned)

    def _notify_triggers(
        self, fires: Callable[[Trigger], bool], by: str, message: LabelledMessage | None = None
    ) -> None:
        """Evaluate all triggers before acting on any, so that one event cannot both start and end a fault."""
        ended = [
            occurrence
            for occurrence in self._active.values()
            if occurrence.until is not None and fires(occurrence.until)
        ]
        fired = [planned for planned in self._armed if planned.trigger is not None and fires(planned.trigger)]
        for occurrence in ended:
            self._end(occurrence)
        for planned in fired:
            self._fire(planned, by, message)

    def _fire(self, planned: PlannedFault, by: str, message: LabelledMessage | None) -> None:
        """Open the trigger's next window, unless the occurrence of the last one is still active."""
        if planned.active or self._waits_for_target(planned):
            return
        window = planned.windows.pop(0)
        repeats = planned.fault.every is not None
        if repeats or not planned.windows:
            self._armed.remove(planned)
        if repeats:
            self._schedule_window(planned, self._control.now_ns())
        if message is not None and planned.hold is not None:
            message.hold = planned.hold
        self._open_window(planned, window, by, message)

    def _open_window(
        self, planned: PlannedFault, window: Window, by: str | None = None, message: LabelledMessage | None = None
    ) -> None:
        """Apply the fault now, or let it wait for a target until the window closes."""
        occurrence = _Scheduled(
            planned=planned, window=window, closes_ns=self._closes_ns(window), by=by, message=message
        )
        self._apply_or_wait(occurrence)
        if occurrence in self._without_target and occurrence.closes_ns is not None:
            self._call_during_load(occurrence.closes_ns, lambda: self._close_window(occurrence))

    def _apply_or_wait(self, occurrence: _Scheduled) -> None:
        reason = occurrence.planned.fault.aim(occurrence, self._control)
        if reason:
            occurrence.planned.why = reason
            if occurrence not in self._without_target:
                self._without_target.append(occurrence)
            return
        if occurrence in self._without_target:
            self._without_target.remove(occurrence)
        self._apply(occurrence)

    def _close_window(self, occurrence: _Scheduled) -> None:
        """Give up a window in which there was no target."""
        if occurrence in self._without_target:
            self._without_target.remove(occurrence)
            occurrence.planned.why += " while it was due"
            self._schedule_followers(occurrence.planned)

    # Applying and ending occurrences.

    def _apply(self, occurrence: _Scheduled) -> None:
        """Log an occurrence, apply it, and schedule its end."""
        planned = occurrence.planned
        fault = occurrence.planned.fault
        if occurrence.number < 0:
            occurrence.number = self._take_number()
        self._log(
            planned,
            occurrence.number,
            "applied",
            targets=occurrence.targets,
            groups=occurrence.groups,
            cuts=occurrence.cuts,
            details=occurrence.details,
        )
        self._active[occurrence.number] = occurrence
        planned.active += 1
        planned.happened += 1

        end = partial(self._end, occurrence)
        if occurrence.effect is not None:
            occurrence.effect.occurrence = occurrence.number
            occurrence.effect.on_spent = lambda: self._control.call_at(self._control.now_ns(), end)
            self._control.add_effect(occurrence.effect)
        fault.apply(occurrence, self._nodes)

        if fault.is_instant:
            end()
            return
        until = fault.ends_at()
        occurrence.until = Trigger(until, self._control) if until is not None else None
        ends_ns = self._ends_ns(occurrence)
        if ends_ns is not None:
            self._control.call_at(ends_ns, end)

    def _end(self, occurrence: _Scheduled) -> None:
        """End an occurrence if it is still active."""
        if occurrence.number in self._active:
            self._undo(occurrence)
            if not self._is_over:
                self._schedule_followers(occurrence.planned)

    def _undo(self, occurrence: _Scheduled) -> None:
        del self._active[occurrence.number]
        occurrence.planned.fault.undo(occurrence, self._nodes)
        if occurrence.effect is not None:
            self._control.remove_effect(occurrence.effect)
        occurrence.planned.active -= 1
        self._log(
            occurrence.planned,
            occurrence.number,
            "healed",
            targets=occurrence.targets,
            touched=occurrence.touched,
            why=self._labels.hint(occurrence.label),
        )

    def _schedule_followers(self, ended: PlannedFault) -> None:
        """Schedule the faults that come `after` this one, if its last repetition has ended."""
        will_repeat = ended.fault.every is not None and (ended.windows or self._waits_for_target(ended))
        if not ended.happened or ended.active or will_repeat:
            return
        for planned in self._planned:
            if planned.fault.after == ended.name and not planned.has_begun:
                self._schedule(planned, self._control.now_ns())

    def _waits_for_target(self, planned: PlannedFault) -> bool:
        return any(occurrence.planned is planned for occurrence in self._without_target)

    def _closes_ns(self, window: Window) -> int | None:
        return None if window.length_ns is None else self._control.now_ns() + window.length_ns

    def _ends_ns(self, occurrence: _Scheduled) -> int | None:
        """Return when an occurrence that starts now ends by time, at the latest when its window closes."""
        length_ns = occurrence.length_ns
        if length_ns is None:
            length_ns = occurrence.window.ends_after_ns
        if length_ns is None:
            return occurrence.closes_ns
        end_ns = self._control.now_ns() + length_ns
        return end_ns if occurrence.closes_ns is None else min(end_ns, occurrence.closes_ns)

    def _call_during_load(self, time_ns: int, action: Callable[[], object]) -> None:
        """Run an action at `time_ns`, or now if that has passed. Skip it if the workload ends first."""

        def unless_over() -> None:
            if not self._is_over:
                action()

        if time_ns <= self._control.now_ns():
            action()
        elif time_ns < self._load_ns:
            self._control.call_at(time_ns, unless_over)

    def _take_number(self) -> int:
        self._next_number += 1
        return self._next_number - 1

    def _log(self, planned: PlannedFault, number: int, phase: str, **fields: Any) -> None:
        """Write a row of faults.jsonl."""
        time_ns = self._control.now_ns()
        kind = planned.fault.kind
        self._record(FaultRow(time=time_ns, occurrence=number, name=planned.name, kind=kind, phase=phase, **fields))

    # Named points, at which nodes crash or stall by themselves.

    def _arm_point(self, planned: PlannedFault, point: Point) -> bool:
        """Arm a fault's point. Returns True if the nodes act by themselves, and False if they only report it."""
        exact = self._exact_targets(planned.fault, point)
        for node in exact:
            self._arm_exactly(planned, point, node)
        if exact:
            planned.windows.clear()
            planned.why = "its point was never reached"
            return True
        for node in point.nodes(self._control):
            self._control.arm(node, ArmedPoint(point.name, point.nth, "report"))
        return False

    def _exact_targets(self, fault: Fault, point: Point) -> list[str]:
        """Return the nodes that can crash or stall by themselves at the point.

        That requires a target that is known in advance and is the node that reaches the point. Otherwise the result is
        empty, and the fault starts slightly later, when the node's report arrives.
        """
        if fault.at_point == "report":
            return []
        if point.name == EVERY_POINT and fault.target is not None:  # "leader" means the current leader here.
            return resolve(fault.target, self._control)
        if LEADER_WORDS & {point.node or "", *words_of(fault.target)}:
            return []
        reaching = point.nodes(self._control)
        if fault.target is None:
            return reaching if len(reaching) == 1 else []
        nodes = resolve(fault.target, self._control)
        return nodes if point.node is None or nodes == reaching else []

    def _arm_exactly(self, planned: PlannedFault, point: Point, node: str) -> None:
        """Make a node crash or stall by itself at successive passes of the point, one pass per window."""
        at_point = planned.fault.at_point
        for index, window in enumerate(planned.windows):
            nth = point.nth + index
            while point.name == EVERY_POINT and _PointPass(node, point.name, nth) in self._at_points:
                nth += 1  # Another occurrence has taken this pass.
            number = self._take_number()
            occurrence = _Scheduled(planned=planned, window=window, by=node, number=number)
            self._at_points[_PointPass(node, point.name, nth)] = occurrence

            stall_ns = (window.length_ns or 0) if at_point == "stall" else 0
            details: dict[str, Any] = {"point": f"{node}/{point.name}#{nth}"}
            if at_point == "stall":
                details["stall_ns"] = stall_ns  # A stall cannot be ended early.
            self._log(planned, number, "armed", targets=[node], details=details)
            self._control.arm(node, ArmedPoint(point.name, nth, at_point, stall=stall_ns / 1e9))


class _Scheduled(Occurrence, kw_only=True):
    """An occurrence together with its place in the schedule."""

    planned: PlannedFault
    window: Window
    closes_ns: int | None = None
    """Run time at which the window closes. None: when the workload ends."""
    until: Trigger | None = None


class _PointPass(NamedTuple):
    """The `nth` time that a node reaches a named point."""

    node: str
    point: str
    nth: int


def _awaited_messages(faults: Sequence[Fault]) -> set[str]:
    triggers = [when for fault in faults for when in (fault.when, fault.ends_at()) if when is not None]
    return {when.message for when in triggers if when.message is not None}

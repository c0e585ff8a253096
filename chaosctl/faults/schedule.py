"""The schedule of a run: when each fault is due, when it begins and when it ends.

Before anything starts, the seed chooses the windows of every fault. A window opens in its time, or when the trigger
fires. The fault then chooses its target; without one, such as a leader, it waits for it until the window closes. The
occurrence is recorded, applied, and undone at its end. When the workload ends, all faults end, and those that never
happened are recorded with the reason.
"""

from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Any, cast

from chaosctl.experiment.fault_validation import MAX_OCCURRENCES
from chaosctl.experiment.model import FaultTable
from chaosctl.experiment.values import Range
from chaosctl.faults.control import Control
from chaosctl.faults.fault import Fault, Occurrence, PlannedFault, Window
from chaosctl.faults.nodes import Nodes
from chaosctl.faults.targets import LEADER_WORDS, resolve, words_of
from chaosctl.faults.triggers import Point, Trigger
from chaosctl.history.records import Event, FaultRow
from chaosctl.node.host import ArmedPoint
from chaosctl.node.points import EVERY_POINT

SOON_NS = 1_000_000
"""A node that crashes itself when all faults have ended is started again after this time."""


def plan(faults: Sequence[Fault], random: Random, load_ns: int) -> list[PlannedFault]:
    """Return all faults with their windows, in the order of the file. The times depend on the seed alone."""
    return [_plan(fault, name, random, load_ns) for fault, name in zip(faults, fault_names(faults), strict=True)]


def fault_names(faults: Sequence[FaultTable]) -> list[str]:
    """Return the faults' names; one without is called by its kind, with a number where several would be."""
    given = {fault.name for fault in faults}
    names: list[str] = []
    for fault in faults:
        name = fault.name or fault.kind
        number = 1
        while fault.name is None and (name in names or name in given):
            number += 1
            name = f"{fault.kind}-{number}"
        names.append(name)
    return names


def _plan(fault: Fault, name: str, random: Random, load_ns: int) -> PlannedFault:
    delay_ns = _nanoseconds(fault.at, random) or 0
    start_ns = 0 if fault.when is not None else delay_ns
    windows = [_window(fault, start_ns, random)]
    most = min(fault.count or (MAX_OCCURRENCES if fault.every is not None else 1), MAX_OCCURRENCES)
    while len(windows) < most and start_ns < load_ns:
        start_ns += _nanoseconds(fault.every, random) or 0
        windows.append(_window(fault, start_ns, random))
    return PlannedFault(fault, name, delay_ns, windows)


def _window(fault: Fault, start_ns: int, random: Random) -> Window:
    return Window(start_ns, _nanoseconds(fault.duration, random), _nanoseconds(fault.ends_after(), random))


def _nanoseconds(moment: Range | None, random: Random) -> int | None:
    return None if moment is None else round(moment.draw(random) * 1e9)


class Schedule:
    """Carries out the faults of one run over `control`; `wanted_types` are all message types that matter to it ever."""

    def __init__(
        self, faults: Sequence[FaultTable], control: Control, record: Callable[[FaultRow], None], load_ns: int
    ) -> None:
        self._faults = cast("Sequence[Fault]", faults)  # The registry of faults has named their classes.
        triggers = [when for fault in self._faults for when in (fault.when, fault.ends_at()) if when is not None]
        self.wanted_types = {when.message for when in triggers if when.message is not None}
        self._control, self._record, self._load_ns = control, record, load_ns
        self._nodes = Nodes(control)
        self._planned: list[PlannedFault] = []
        self._armed: list[PlannedFault] = []  # Their trigger has not fired for the last time.
        self._at_points: dict[tuple[str, str, int], Occurrence] = {}  # Armed on nodes, by node, point and time.
        self._without_target: list[Occurrence] = []  # Their window is open.
        self._active: dict[int, Occurrence] = {}
        self._next_number = 0
        self._is_over = False

    # What the run tells.

    def begin(self) -> None:
        """Begin with every fault that follows no other: called at time 0, when the workload begins."""
        self._planned = plan(self._faults, self._control.random, self._load_ns)
        for planned in self._planned:
            planned.why = f'it follows "{planned.fault.after}", which did not end'
            if planned.fault.after is None:
                self._begin(planned, 0)

    def add(self, fault: FaultTable) -> None:
        """Begin with one more fault. Its times count from now."""
        self._planned += plan([cast("Fault", fault)], self._control.random, self._load_ns)
        self._begin(self._planned[-1], self._control.now_ns())

    def is_busy(self) -> bool:
        """Return whether a fault is active or waits for its target."""
        return bool(self._active or self._without_target)

    def saw_message(self, process: str, dest: str, message_type: str) -> None:
        """See a message at its send, before it is routed."""
        if message_type in self.wanted_types:
            self._see(lambda trigger: trigger.saw_message(process, dest, message_type), process)

    def saw_event(self, event: Event) -> None:
        """See a node's event, after `control` has noted a new leader."""
        if not (self._armed or self._active or self._without_target):
            return
        self._see(lambda trigger: trigger.saw_event(event), event.node)
        for occurrence in self._without_target[:]:
            self._aim(occurrence)

    def saw_point(self, node: str, point: str, nth: int) -> None:
        """See a node reach a named point (`role.call:pre`) for the nth time over all its incarnations."""
        occurrence = self._at_points.pop((node, point, nth), None)
        if occurrence is not None:  # The node has done it to itself.
            occurrence.closes_ns = self._closes_ns(occurrence.window)
            occurrence.planned.fault.aim(occurrence, self._control)
            occurrence.targets = [node]
            self._apply(occurrence)
            if self._is_over:  # A node that was paused until then reads too late that its points are disarmed.
                self._control.call_at(self._control.now_ns() + SOON_NS, lambda: self._end(occurrence))
        if not self._is_over:
            self._see(lambda trigger: trigger.saw_point(node, point, nth), node)

    def saw_start(self, node: str) -> None:
        """See a node start, for whatever reason, once lines can be handed to it."""
        self._nodes.started(node)

    def end_load(self) -> None:
        """End every fault, the latest first, and record what never happened; when a run is broken off, too."""
        if self._is_over:
            return
        self._is_over = True
        for occurrence in reversed(list(self._active.values())):
            self._undo(occurrence)
        for planned in self._planned:
            if not planned.happened:
                why = str(planned.trigger) if planned in self._armed else planned.why
                self._write(planned, self._number(), "never", why=why)
        self._armed.clear()
        self._without_target.clear()

    def active(self) -> list[str]:
        """Return the names of the faults that are active now, in the order in which they began."""
        return [one.planned.fault.name or one.planned.fault.kind for one in self._active.values()]

    # From the plan to an open window.

    def _begin(self, planned: PlannedFault, origin_ns: int) -> None:
        planned.has_begun = True
        planned.why = "the workload ended first"
        if planned.fault.when is None:
            self._await_window(planned, origin_ns)
        else:
            self._at(origin_ns + planned.delay_ns, lambda: self._arm(planned))

    def _await_window(self, planned: PlannedFault, origin_ns: int) -> None:
        """Open the next window in its time, and have the one after it awaited then."""
        if not planned.windows:
            return

        def open_it() -> None:
            window = planned.windows.pop(0)
            self._await_window(planned, origin_ns)
            self._open(planned, window)

        self._at(origin_ns + planned.windows[0].start_ns, open_it)

    def _arm(self, planned: PlannedFault) -> None:
        """Let the trigger see from now on."""
        assert planned.fault.when is not None, "only a fault with a trigger is armed"
        planned.trigger = Trigger(planned.fault.when, self._control)
        point = planned.trigger.point
        if point is None or not self._arm_point(planned, point):
            self._armed.append(planned)

    def _see(self, fires: Callable[[Trigger], bool], by: str) -> None:
        """Show something to all triggers: first all look (what begins now has not seen it), then all act."""
        ended = [one for one in self._active.values() if one.until is not None and fires(one.until)]
        fired = [planned for planned in self._armed if planned.trigger is not None and fires(planned.trigger)]
        for occurrence in ended:
            self._end(occurrence)
        for planned in fired:
            self._fire(planned, by)

    def _fire(self, planned: PlannedFault, by: str) -> None:
        """Open the trigger's next window, unless the occurrence of the last one is still active."""
        if planned.active or self._waits_for_target(planned):
            return
        window = planned.windows.pop(0)
        repeats = planned.fault.every is not None
        if repeats or not planned.windows:
            self._armed.remove(planned)
        if repeats:
            self._await_window(planned, self._control.now_ns())
        self._open(planned, window, by)

    def _open(self, planned: PlannedFault, window: Window, by: str | None = None) -> None:
        """Apply the fault to its target; where there is none yet, look again at every event."""
        occurrence = Occurrence(planned, window, self._closes_ns(window), by)
        self._aim(occurrence)
        if occurrence in self._without_target and occurrence.closes_ns is not None:
            self._at(occurrence.closes_ns, lambda: self._close(occurrence))

    def _aim(self, occurrence: Occurrence) -> None:
        why_none = occurrence.planned.fault.aim(occurrence, self._control)
        if why_none:
            occurrence.planned.why = why_none
            if occurrence not in self._without_target:
                self._without_target.append(occurrence)
            return
        if occurrence in self._without_target:
            self._without_target.remove(occurrence)
        self._apply(occurrence)

    def _close(self, occurrence: Occurrence) -> None:
        """Give up a window in which there was no target."""
        if occurrence in self._without_target:
            self._without_target.remove(occurrence)
            occurrence.planned.why += " while it was due"
            self._begin_followers(occurrence.planned)

    # From the target to the end.

    def _apply(self, occurrence: Occurrence) -> None:
        """Record an occurrence, apply it, and see to its end."""
        planned, fault = occurrence.planned, occurrence.planned.fault
        if occurrence.number < 0:
            occurrence.number = self._number()
        self._write(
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

    def _end(self, occurrence: Occurrence) -> None:
        """End an occurrence that has not ended before, and begin with what follows."""
        if occurrence.number in self._active:
            self._undo(occurrence)
            if not self._is_over:
                self._begin_followers(occurrence.planned)

    def _undo(self, occurrence: Occurrence) -> None:
        del self._active[occurrence.number]
        occurrence.planned.fault.undo(occurrence, self._nodes)
        if occurrence.effect is not None:
            self._control.remove_effect(occurrence.effect)
        occurrence.planned.active -= 1
        self._write(
            occurrence.planned, occurrence.number, "healed", targets=occurrence.targets, touched=occurrence.touched
        )

    def _begin_followers(self, ended: PlannedFault) -> None:
        """Begin with what follows a fault, if that is over: it has happened, with all repetitions, and has ended."""
        is_repeated = ended.fault.every is not None
        if not ended.happened or ended.active or (is_repeated and (ended.windows or self._waits_for_target(ended))):
            return
        for planned in self._planned:
            if planned.fault.after == ended.name and not planned.has_begun:
                self._begin(planned, self._control.now_ns())

    def _waits_for_target(self, planned: PlannedFault) -> bool:
        return any(occurrence.planned is planned for occurrence in self._without_target)

    def _closes_ns(self, window: Window) -> int | None:
        return None if window.length_ns is None else self._control.now_ns() + window.length_ns

    def _ends_ns(self, occurrence: Occurrence) -> int | None:
        after_ns = occurrence.window.ends_after_ns
        ends = [occurrence.closes_ns, None if after_ns is None else self._control.now_ns() + after_ns]
        return min((end for end in ends if end is not None), default=None)

    def _at(self, time_ns: int, action: Callable[[], object]) -> None:
        """Do it now where its time has come, else then, unless the workload is over."""
        if time_ns <= self._control.now_ns():
            action()
        elif time_ns < self._load_ns:
            self._control.call_at(time_ns, lambda: self._is_over or action())

    def _number(self) -> int:
        self._next_number += 1
        return self._next_number - 1

    def _write(self, planned: PlannedFault, number: int, phase: str, **facts: Any) -> None:
        """Write a row of faults.jsonl."""
        time_ns, kind = self._control.now_ns(), planned.fault.kind
        self._record(FaultRow(time=time_ns, occurrence=number, name=planned.name, kind=kind, phase=phase, **facts))

    # Named points: nodes crash or stall there by themselves, so that the fault is exact and not merely well timed.

    def _arm_point(self, planned: PlannedFault, point: Point) -> bool:
        """Arm a fault's point on nodes; False where they only tell that they reach it: the trigger must see that."""
        exact = self._nodes_to_hit_exactly(planned.fault, point)
        for node in exact:
            self._arm_exactly(planned, point, node)
        if exact:
            planned.windows.clear()
            planned.why = "its point was never reached"
            return True
        for node in point.nodes(self._control):
            self._control.arm(node, ArmedPoint(point.name, point.nth, "tell"))
        return False

    def _nodes_to_hit_exactly(self, fault: Fault, point: Point) -> list[str]:
        """Return the nodes that are to crash (or stall) by themselves, or none where they only tell.

        None is, where the target is another node than the one at the point, or known only then: a leader, or the first
        of several that gets there. That is less exact: the node goes on while its word travels.
        """
        if fault.at_point == "tell":
            return []
        if point.name == EVERY_POINT and fault.target is not None:  # Who leads now is meant, if anybody does.
            return resolve(fault.target, self._control)
        if LEADER_WORDS & {point.node or "", *words_of(fault.target)}:
            return []
        reaching = point.nodes(self._control)
        if fault.target is None:
            return reaching if len(reaching) == 1 else []
        nodes = resolve(fault.target, self._control)
        return nodes if point.node is None or nodes == reaching else []

    def _arm_exactly(self, planned: PlannedFault, point: Point, node: str) -> None:
        at_point = planned.fault.at_point
        for times, window in enumerate(planned.windows):
            nth, number = point.nth + times, self._number()
            while point.name == EVERY_POINT and (node, point.name, nth) in self._at_points:  # Of another fault.
                nth += 1
            self._at_points[node, point.name, nth] = Occurrence(planned, window, None, node, number)
            stall_ns = (window.length_ns or 0) if at_point == "stall" else 0
            details: dict[str, Any] = {"point": f"{node}/{point.name}#{nth}"}
            if at_point == "stall":
                details["stall_ns"] = stall_ns  # The node keeps it, whatever ends before.
            self._write(planned, number, "armed", targets=[node], details=details)
            self._control.arm(node, ArmedPoint(point.name, nth, at_point, stall=stall_ns / 1e9))

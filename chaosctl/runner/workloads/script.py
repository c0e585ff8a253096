"""Sends the operations of `workload.script`, each at a fixed time or when its trigger fires.

A script replaces the random workload when an experiment needs one exact sequence, such as a write to the old leader
just after the new one was elected. A step's `when` is the same kind of trigger that faults have.
"""

from collections.abc import Callable, Sequence
from functools import partial

import msgspec

from chaosctl.experiment.model import ScriptStep
from chaosctl.faults.control import Control
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.triggers import Trigger
from chaosctl.recording.records import EventRow
from chaosctl.runner.workloads.clients import Clients
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.workload import Workload
from chaosctl.support.units import to_ns


class Script:
    """Sends each step of `workload.script` once."""

    def __init__(self, steps: Sequence[ScriptStep], workload: Workload, control: Control, clients: Clients) -> None:
        self.waiting: list[tuple[ScriptStep, Trigger]] = []
        """The steps whose trigger has not fired yet."""
        self._steps = steps
        self._control = control
        self._clients = clients
        self._scripts = workload.part(Scripts)

    @property
    def wanted_types(self) -> set[str]:
        """The message types that the waiting steps need to see."""
        return {trigger.when.message for _, trigger in self.waiting if trigger.when.message}

    def begin(self) -> None:
        """Arm the triggers and schedule the rest, at time 0."""
        for step in self._steps:
            if step.when is not None:
                self.waiting.append((step, Trigger(step.when, self._control)))
            else:
                self._control.call_at(to_ns(step.at or 0), partial(self._send_step, step))

    def saw_message(self, process: str, dest: str, message_type: str) -> None:
        """Send the steps that waited for this message, before the message itself is routed."""
        self._send_triggered_steps(lambda trigger: trigger.saw_message(process, dest, message_type))

    def saw_labelled(self, message: LabelledMessage) -> None:
        self._send_triggered_steps(lambda trigger: trigger.saw_labelled(message))

    def saw_event(self, event: EventRow) -> None:
        self._send_triggered_steps(lambda trigger: trigger.saw_event(event.node, event.event))

    def _send_triggered_steps(self, has_fired: Callable[[Trigger], bool]) -> None:
        fired = [(step, trigger) for step, trigger in self.waiting if has_fired(trigger)]
        for step, trigger in fired:
            self.waiting.remove((step, trigger))
            self._send_step(step)

    def _send_step(self, step: ScriptStep) -> None:
        invocation = msgspec.structs.replace(self._scripts.scripted(step.f, step.value), node=step.node)
        if why_not := self._scripts.admit_scripted(invocation):
            self._clients.record_not_sent(invocation, why_not)
        else:
            self._clients.send_scripted(invocation)

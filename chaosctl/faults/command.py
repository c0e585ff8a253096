"""The `command` fault: the user's own programs start and end a disturbance."""

from collections.abc import Iterator
from typing import Literal

from pydantic import Field

from chaosctl.experiment.fault_table import FaultNeed, Requirement, TargetKind
from chaosctl.experiment.placeholders import node_placeholders
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.scope import Scope
from chaosctl.experiment.values import Duration
from chaosctl.faults.control import CommandPair, Control
from chaosctl.faults.fault import Fault
from chaosctl.faults.hit import Hit
from chaosctl.faults.nodes import Nodes
from chaosctl.faults.occurrence import Occurrence
from chaosctl.faults.targets import is_leader_missing, resolve_target
from chaosctl.faults.wording import Names


class Command(Fault):
    """Runs a program of yours, such as `docker` or `kubectl`, and another one when the fault ends.

    No shell is involved. With a `target` among the nodes of a service, both run for each of these nodes at the same
    time, with its placeholders. The last 2,000 characters of each output are recorded.

    `duration` counts from when `start` has returned. Later faults and the end of the load shift by the time that the
    commands take. So faults that the file keeps apart never overlap. Those that it overlaps still do, and the earlier
    one lasts longer if that is needed.

    If `end` fails, it is tried again for `recovery_timeout`, and no other fault begins meanwhile. If it never succeeds,
    the run stops, and names the node and the command to run by hand. If `start` fails or times out, `end` runs at once,
    all other faults end, and no further one begins. Neither run can pass. So write an `end` that can be repeated, and
    that succeeds if there is nothing to undo.

    chaosctl also runs `end` if you stop the run, or kill its main process. Nothing can run `end` if all its processes
    are killed or its machine dies, so prefer a fault that [expires by itself](../game-day.md#what-keeps-it-safe).
    """

    program_keys = ("start", "end")
    runs_commands = True
    is_shown_as_event = True
    example = 'start = ["./break.sh"], end = ["./repair.sh"], at = "1s", duration = "1s"'

    kind: Literal["command"] = "command"
    start: list[str] = Field(min_length=1)
    """The program and arguments that start the fault."""
    end: list[str] = Field(default_factory=list)
    """The program and arguments that undo the fault."""
    timeout: Duration = Field(10.0, gt=0)
    """The timeout for each run of `start` or `end`."""

    def requirements(self) -> Iterator[Requirement]:
        yield Requirement("kind", FaultNeed.USER_PROGRAMS)

    def check_names(self, scope: Scope, path: KeyPath) -> None:
        if scope.diagnostics.has_error_at(*path):
            return
        scope.check_program(self.start, self.target, (*path, "start"))
        scope.check_program(self.end, self.target, (*path, "end"))
        if self.target is not None and not any(node_placeholders([self.start, self.end])):
            problem = "has no effect, because neither command has a placeholder such as {name}. Remove this key."
            scope.diagnostics.add((*path, "target"), problem, at_key=True)

    def target_kinds(self) -> tuple[TargetKind, ...]:
        """Allow nodes as targets. Without a `target`, the user's program decides by itself what it disturbs."""
        return () if self.target is None else ("node",)

    def choose_target(self, occurrence: Occurrence, control: Control) -> str | None:
        if self.target is None:
            return None
        if is_leader_missing(self.target, control):
            return "no node was leader"
        occurrence.targets = resolve_target(self.target, control)
        return None if occurrence.targets else "its target matched no node"

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """Run `start`, and count the program as affected.

        A fault that affects nothing makes the verdict unknown. We cannot see which nodes the program disturbs, so we
        record its name in their place.
        """
        control = nodes.control
        pairs = [CommandPair(None, self.start, self.end)] if self.target is None else []
        for node in occurrence.targets:
            assert control.administrator, "only the nodes of services have placeholders"
            start, end = (control.administrator.fill(words, node) for words in (self.start, self.end))
            pairs.append(CommandPair(node, start, end))
        control.begin_command(occurrence.number, pairs, self.timeout, occurrence.on_commands)
        occurrence.affected.add(self.start[0])

    def undo(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """Run `end` once `start` has finished."""
        nodes.control.end_command(occurrence.number)

    def clause(self, hit: Hit, names: Names) -> str:
        for_whom = f" for {names.of(hit.targets)}" if hit.targets else ""
        return f"the command {self._quoted_start()} {names.verb('runs', 'ran')}{for_whom}"

    def _quoted_start(self) -> str:
        """Avoid words with placeholders, which nobody has run like that. The whole report has them filled in."""
        if self.target is None or not any(node_placeholders(self.start)):
            return f'"{" ".join(self.start)}"'
        return f'of "{self.name}"' if self.name else f'"{self.start[0]} …"'

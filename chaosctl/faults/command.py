"""The `command` fault: the user's own programs start and end a disturbance."""

from collections.abc import Iterator
from typing import Literal

from pydantic import Field

from chaosctl.experiment.fault_table import Need, Requirement
from chaosctl.experiment.values import Duration
from chaosctl.faults.control import Control
from chaosctl.faults.fault import Fault
from chaosctl.faults.hit import Hit
from chaosctl.faults.nodes import Nodes
from chaosctl.faults.occurrence import Occurrence
from chaosctl.faults.wording import Names


class Command(Fault):
    """Runs a program of yours, such as `docker` or `kubectl`, and another one when the fault ends.

    chaosctl also runs `end` if you stop the run, or if chaosctl itself is killed. No shell is involved.
    """

    program_keys = ("start", "end")
    is_told_as_event = True

    kind: Literal["command"] = "command"
    start: list[str] = Field(min_length=1)
    """The program and arguments that start the fault."""
    end: list[str] = Field(default_factory=list)
    """The program and arguments that undo the fault."""
    timeout: Duration = Field(10.0, gt=0)
    """How long each of the two commands may take."""

    def requirements(self) -> Iterator[Requirement]:
        yield Requirement("kind", Need.USER_PROGRAMS)

    def target_kinds(self) -> tuple[str, ...]:
        """Return no kinds of target: the command chooses its own."""
        return ()

    def aim(self, occurrence: Occurrence, control: Control) -> str | None:
        return None

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """Run `start`, and count the program as affected.

        A fault that affects nothing makes the verdict unknown. We cannot see which nodes the program disturbs, so we
        record its name in their place.
        """
        nodes.control.begin_command(occurrence.number, self.start, self.end, self.timeout)
        occurrence.affected.add(self.start[0])

    def undo(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """Run `end` once `start` has finished."""
        nodes.control.end_command(occurrence.number)

    def clause(self, hit: Hit, names: Names) -> str:
        return f'the command "{" ".join(self.start)}" runs'

"""What the recorded runs of `start` and `end` say about a `command` fault.

A command takes effect at some moment while it runs, and chaosctl cannot see when:

    commands                 [-- start --]             [-- end --]
    may be in force          [-----------------------------------)
    is certainly in force                [-------------)

A recording from before format 5 has no such runs, so its faults count as certain from their start to their end.
"""

from collections.abc import Sequence
from operator import attrgetter
from typing import NamedTuple

from chaosctl.recording.event_types.runner import CommandRan
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import Span
from chaosctl.support.grouping import grouped


class FaultCommands(NamedTuple):
    """The runs of the commands of one occurrence, at all its targets, in the order in which they returned."""

    starts: Sequence[CommandRan] = ()
    ends: Sequence[CommandRan] = ()

    @property
    def has_failed_start(self) -> bool:
        return any(run.problem for run in self.starts)

    @property
    def has_only_failed_starts(self) -> bool:
        return bool(self.starts) and all(run.problem for run in self.starts)

    @property
    def ends_by_node(self) -> list[list[CommandRan]]:
        """The attempts to end the fault at each target."""
        return list(grouped(self.ends, attrgetter("node")).values())

    @property
    def failed_ends(self) -> list[CommandRan]:
        """The last attempt at each target where `end` never succeeded."""
        return [attempts[-1] for attempts in self.ends_by_node if attempts[-1].problem]

    @property
    def lacks_start_or_end(self) -> bool:
        """Whether the fault never began or was never undone, so that a report has no end to show."""
        return self.has_only_failed_starts or bool(self.failed_ends)

    def certain_part(self, possible: Span) -> Span:
        """Return when the fault was certainly in force at all its targets. That is empty if a `start` has failed."""
        start_ns, end_ns = possible
        # The first attempt counts even if it fails, because it may have undone the fault before it failed.
        until_ns = max(start_ns, min([end_ns, *(run.launched_ns for run in self.ends)]))
        if self.has_failed_start:
            return until_ns, until_ns
        since_ns = max([start_ns, *(run.returned_ns for run in self.starts)])
        return min(since_ns, until_ns), until_ns


NO_COMMANDS = FaultCommands()


@cached_per_recording
def commands_by_occurrence(recording: Recording) -> dict[int, FaultCommands]:
    """Return the commands of each occurrence that has run any."""
    commands = {}
    for occurrence, runs in grouped(events_of(recording, CommandRan), attrgetter("occurrence")).items():
        by_step = grouped(runs, attrgetter("step"))
        commands[occurrence] = FaultCommands(by_step.get("start", []), by_step.get("end", []))
    return commands

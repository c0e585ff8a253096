"""How the nodes of a run are launched.

`Members` and the `Router` do not know the kind of subject. What they must know of its processes is in a `NodeProgram`:

    a node of             command          because of that
    a pattern             none             it is forked in a moment, and writes only valid lines
    a Maelstrom program   the user's       it may start slowly and write anything, and stdin keeps early messages
    a service             the adapter's    the program under test is a child process, and refuses early messages

`LaunchConfig` adds the settings of one run, and makes the `Launch` with which a runtime starts an incarnation.
"""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.node.host import Settings
from chaosctl.runner.cluster.member import DiskLoss, Member
from chaosctl.runner.runtimes.command import Command
from chaosctl.runner.runtimes.runtime import Launch


class NodeProgram(msgspec.Struct, frozen=True):
    """What each node runs, and how that behaves. The defaults describe a program that knows only Maelstrom."""

    command: Command | None
    """None if chaosctl forks the node itself, to run `pattern`."""
    pattern: str = ""
    queues_early_messages: bool = True
    """Whether it gets the messages that arrive while it starts. Stdin keeps them, and a closed port does not."""
    start_goal: str = "responding to init"
    """Completes the error "ended before ..."."""
    explains_its_exit: bool = False
    """Whether its last line on stderr has one of chaosctl's prefixes. Any other program could print one by chance."""
    tests_its_children: bool = False
    """Whether faults are meant for its child processes. A pause then stops only those, whatever their session."""
    set_wall_clock: Callable[[Path, int], None] = lambda _data_directory, _offset_ns: None
    """Steps the clock of programs that take no control messages."""
    cut_power: Callable[[Path], None] = lambda _data_directory: None
    """Discards the unsynced writes of a killed node, unless every crash does that anyway."""

    @property
    def is_external(self) -> bool:
        """Whether it is a command, for whose start the run must wait, and whose lines cannot be trusted."""
        return self.command is not None


class LaunchConfig(msgspec.Struct, frozen=True):
    """What `Members` needs to start any node of a run."""

    program: NodeProgram
    settings: Settings
    """The part of the settings that is the same for all nodes and all their restarts."""
    run_folder: Path | None
    """Holds the data of the nodes. None in a simulation, whose disks are in memory."""
    databases: Mapping[str, str]
    """Maps a node to the address of its database server."""
    restarts_after_exit: bool
    """Whether the runner restarts a node that exits unexpectedly."""
    greeting: Callable[[str], dict[str, Any] | None]
    """Maps a node to a second request, such as `topology`, that it must answer before it is up."""
    start_timeout_ns: int
    """Extra time for a service to become ready."""

    def make_launch(self, member: Member, loss: DiskLoss) -> Launch:
        """Return the runtime's instructions for the incarnation that a node has just begun."""
        node = member.name
        settings = msgspec.structs.replace(
            self.settings,
            directory=str(data_directory(self.run_folder, node)) if self.run_folder else "",
            database=self.databases.get(node, ""),
            incarnation=member.incarnation,
            finished_steps=sorted(member.finished_steps),
            may_have_lost_setup=member.may_have_lost_setup,
            armed=list(member.armed),
            watch=member.watch,
            damages=list(member.due_damages),
            lose_tail=loss.last_syncs,
        )
        return Launch(
            node,
            member.incarnation,
            self.program.command,
            settings,
            loss.is_wiped,
            has_detached_children=self.program.tests_its_children,
            pauses_only_children=self.program.tests_its_children,
        )


def data_directory(run_folder: Path, node: str) -> Path:
    """Return where a node keeps its data. The path is absolute, because each node has its own working directory."""
    return run_folder.absolute() / "nodes" / node / "data"

"""How the nodes of a run are launched: their program, their settings, and what the runner may expect of them."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.node.host import Settings


class NodeProgram(msgspec.Struct, frozen=True):
    """What each node runs, and how that behaves. The defaults describe a program that knows only Maelstrom."""

    command: tuple[str, ...] | None
    """None if chaosctl forks the node itself, to run `pattern`."""
    pattern: str = ""
    starts_slowly: bool = True
    """Whether a start can take so long that the run must wait for it."""
    queues_early_messages: bool = True
    """Whether it gets the messages that arrive while it starts. Stdin keeps them, and a closed port does not."""
    start_goal: str = "answering init"
    """Completes the error "ended before ..."."""
    may_write_anything: bool = True
    """Whether its lines may be nested too deeply, or name another sender by mistake."""
    explains_its_exit: bool = False
    """Whether its last line on stderr has one of chaosctl's prefixes. Any other program could print one by chance."""
    has_detached_children: bool = False
    pauses_only_children: bool = False
    """For these two, see `Launch`."""
    cut_power: Callable[[Path], None] = lambda _data_directory: None
    """Discards the unsynced writes of a killed node, unless every crash does that anyway."""


class LaunchConfig(msgspec.Struct, frozen=True):
    """What `Members` needs to start any node of a run."""

    program: NodeProgram
    settings: Settings
    """The part of the settings that is the same for all nodes and all their restarts."""
    directory: Callable[[str], str]
    """Maps a node to its data directory."""
    databases: Mapping[str, str]
    """Maps a node to the address of its database server."""
    leader_event: str | None
    """The event by which a node announces that it leads. None, like `stepped_down_event`, if leaders are unknown."""
    stepped_down_event: str | None
    restarts_after_exit: bool
    """Whether the runner restarts a node that exits on its own."""
    greeting: Callable[[str], dict[str, Any] | None]
    """Maps a node to a second request, such as `topology`, that it must answer before it is up."""
    start_timeout_ns: int
    """Extra time for a service to become ready."""

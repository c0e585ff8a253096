"""How the nodes of a run are launched: their command, their settings, and what the runner expects of them.

The runner exchanges lines of JSON with every node, in Maelstrom's protocol. A node is one of three things:

- A node of a *pattern*, an algorithm written for chaosctl. It is forked by chaosctl and has no command.
- The user's *command*, which speaks that protocol itself.
- An *adapter* for a service, such as a database. It starts the service, and translates the messages for it.
"""

from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from chaosctl.experiment.model import SystemTable
from chaosctl.node.host import Settings
from chaosctl.runner.plan import Plan
from chaosctl.support.units import to_ns
from chaosctl.support.user_code import is_user_file


class LaunchConfig(msgspec.Struct, frozen=True):
    """What `Members` needs to start any node of a run."""

    command: tuple[str, ...] | None
    """None for a pattern."""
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
    is_service: bool
    """Whether each node is an adapter with its service, whose child processes may leave the process group."""
    server_nodes: tuple[str, ...]
    """The databases and brokers of an application."""


def make_launch_config(
    plan: Plan,
    directory: Callable[[str], str],
    *,
    origin_ns: int,
    slowdown: float,
    databases: Mapping[str, str],
    broker: str,
) -> LaunchConfig:
    """Combine a plan with what is known only when the run starts: its folders, clock and server addresses."""
    experiment = plan.experiment
    system = experiment.system
    pattern = system.pattern or ""
    if is_user_file(pattern):
        pattern = str(experiment.code.folder / pattern)  # Each node has its own working directory.

    settings = Settings(
        pattern=pattern,
        placement={role: list(hosts) for role, hosts in plan.subject.placement.items()} or None,
        options=plan.subject.timeouts.node_options,
        broken=system.broken,
        seed=plan.seed,
        origin_ns=origin_ns,
        slowdown=slowdown,
        events=True,
        disk_sync=experiment.disk.sync,
        broker=broker,
    )
    leader_event, stepped_down_event = plan.subject.leader_events
    return LaunchConfig(
        command=_command_of(system),
        settings=settings,
        directory=directory,
        databases=databases,
        leader_event=leader_event,
        stepped_down_event=stepped_down_event,
        restarts_after_exit=system.on_exit == "restart",
        greeting=plan.workload.greeting,
        start_timeout_ns=to_ns(system.start_timeout),
        is_service=system.has_services,
        server_nodes=tuple(system.servers()),
    )


def _command_of(system: SystemTable) -> tuple[str, ...] | None:
    if system.has_services:
        from chaosctl.services.adapter.adapter import adapter_command  # noqa: PLC0415 - only services need it.

        return adapter_command()
    return tuple(system.command) if system.command else None

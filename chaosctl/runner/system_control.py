"""The handles of a running system that faults pull: crash, cut, tell; each takes effect in the instant of the call."""

from collections.abc import Callable
from random import Random
from typing import Any

from chaosctl.network.network import Effect
from chaosctl.runner.commands import Commands
from chaosctl.runner.journal import Journal
from chaosctl.runner.members import Members
from chaosctl.runner.router import Router
from chaosctl.runner.servers import Servers
from chaosctl.runtimes.runtime import Runtime


class SystemControl:
    """Implements faults.control.Control, which says what each method does, over a runtime."""

    def __init__(  # noqa: PLR0913 - here meets all that a fault may pull.
        self,
        runtime: Runtime,
        journal: Journal,
        members: Members,
        router: Router,
        *,
        servers: Servers,
        commands: Commands,
        placement: dict[str, tuple[str, ...]],
        random: Random,
    ) -> None:
        self.nodes, self.servers = members.names, servers.names
        self.placement, self.random = placement, random
        self.now_ns, self.leaders, self.home = journal.now_ns, members.leaders, router.home
        self.arm, self.terminate = members.arm, members.terminate
        self.fill, self.free = servers.fill, servers.free
        self.begin_command, self.end_command = commands.begin, commands.end
        self.add_effect = router.network.add_effect
        self._runtime, self._journal, self._members, self._router = runtime, journal, members, router
        self._servers = servers

    def call_at(self, time_ns: int, action: Callable[[], object]) -> Any:
        """Run an action at that time of the run."""
        return self._runtime.call_at(time_ns + (self._journal.zero_ns or 0), action)

    def live(self) -> list[str]:
        """Return the nodes that are up, paused ones included."""
        return [*self._members.live(), *self._servers.live()]

    def crash(self, node: str) -> None:
        """Kill a node now."""
        self._owner(node).kill(node)

    def cut_power(self, node: str) -> None:
        """Lose what a killed node has written and not synced, or not sent."""
        self._members.cut_power(node)
        self._router.network.cut_power(node)

    def restart(self, node: str, disk: str = "keep", lost: int = 1) -> None:
        """Start a killed node again once it is gone, over what its disk is said to have kept."""
        if node in self.servers:
            self._servers.restart(node)
        else:
            self._members.restart(node, lost=lost if disk == "lose-tail" else 0, wipe=disk == "wipe")

    def pause(self, node: str) -> None:
        """Stop a node in its tracks."""
        self._owner(node).pause(node)

    def resume(self, node: str) -> None:
        """Let a paused node go on."""
        self._owner(node).resume(node)

    def tell(self, node: str, body: dict[str, Any]) -> None:
        """Send a body from the runner to a node; a failing disk makes the node's death the fault's."""
        if body.get("fsync_error") or body.get("full"):
            self._members.expect_exit(node)
        elif body["type"] == "disk" and body.get("heal"):
            self._members.mend(node)
        self._members.tell(node, body)

    def remove_effect(self, effect: Effect) -> None:
        """Take an effect off again; what it held goes on its way."""
        self._router.release(self._router.network.remove_effect(effect, self._runtime.now_ns()))

    def _owner(self, name: str) -> Members | Servers:
        return self._servers if name in self.servers else self._members

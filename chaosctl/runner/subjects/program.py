"""A Maelstrom program as the subject: the user's command, which speaks the protocol of nodes itself.

chaosctl does not know how often such nodes gossip, so it takes the longest pause that it saw between a node's messages.
If that is 2 s, the nodes get at least 3 rounds of 2 s to settle.
"""

from pathlib import Path

from chaosctl.experiment.node_model import NodeExperiment
from chaosctl.runner.cluster.launch import NodeProgram
from chaosctl.runner.programs import resolve_command
from chaosctl.runner.subjects.deployment import Deployment, Parts
from chaosctl.runner.subjects.subject import Subject
from chaosctl.support.units import NS_PER_S

GOSSIP_ROUNDS = 3
"""Rounds of gossip that an update may need to reach a node through other nodes."""

MAX_SETTLE_NS = 10 * NS_PER_S
"""Maelstrom's settle time. Nodes that gossip more slowly need `settle` in the experiment file."""


class ProgramDeployment(Deployment):
    """Settles for as long as the nodes' gossip needs."""

    def __init__(self, parts: Parts) -> None:
        super().__init__(parts)
        self._longest_silence_ns = 0
        self._last_sent_ns: dict[str, int] = {}
        parts.router.on_peer_message = self._saw_peer_message

    def _saw_peer_message(self, sender: str) -> None:
        now_ns = self.parts.journal.runtime.now_ns()  # Run time would jump at time 0.
        self._longest_silence_ns = max(self._longest_silence_ns, now_ns - self._last_sent_ns.get(sender, now_ns))
        self._last_sent_ns[sender] = now_ns

    def settle_ns(self) -> int:
        if not self.parts.workload.settle:  # Its nodes do not work in the background.
            return self.parts.settle_ns
        return max(self.parts.settle_ns, min(GOSSIP_ROUNDS * self._longest_silence_ns, MAX_SETTLE_NS))


class ProgramSubject(Subject):
    """The subject of a file with `system.command`."""

    experiment: NodeExperiment
    deployment_class = ProgramDeployment

    def locate_programs(self, file: Path) -> None:
        super().locate_programs(file)
        command = resolve_command(self.experiment.system.command, file, "system.command")
        system = self.experiment.system.model_copy(update={"command": command})
        self.experiment = self.experiment.model_copy(update={"system": system})

    def why_not_simulated(self, file: Path) -> str:
        return "system.command: your own node cannot be simulated. Use `chaosctl run` without --simulate."

    def node_program(self) -> NodeProgram:
        return NodeProgram(tuple(self.experiment.system.command))

"""The keys that only the file of a Maelstrom node has: the user's program, which speaks the protocol of nodes."""

import os

from chaosctl.experiment.model import Experiment, SystemTable


class NodeSystem(SystemTable):
    """Your own node."""

    command: list[str]
    """The program and arguments of a node that speaks the Maelstrom protocol. No shell is involved."""

    @property
    def subject(self) -> str:
        # The folders say nothing to a reader in another checkout.
        words = [os.path.basename(word) if os.path.isabs(word) else word for word in self.command]
        return " ".join(["your node", *words])


class NodeExperiment(Experiment):
    """A file with `system.command`."""

    subject_name = "node"
    noun = "a Maelstrom node"

    system: NodeSystem

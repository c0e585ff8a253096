"""The defaults and the checks of a file that tests the user's own node."""

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.guarantees import DEFAULT_CHECKS
from chaosctl.experiment.node_model import NodeExperiment
from chaosctl.experiment.suggestions import join_names
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.validation.scope import Scope
from chaosctl.experiment.values import TomlTable


class NodeScope(Scope[NodeExperiment]):
    """The scope of a file with `system.command`, which tests a program that speaks the Maelstrom protocol."""

    model = NodeExperiment

    @classmethod
    def is_named(cls, data: TomlTable, catalogue: Catalogue) -> bool:
        return isinstance(data.get("system"), dict)

    @classmethod
    def add_defaults(cls, data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
        workload = data.setdefault("workload", {})
        expect = data.setdefault("expect", {})
        if isinstance(workload, dict) and isinstance(expect, dict):
            expect.setdefault("checks", list(DEFAULT_CHECKS.get(str(workload.get("kind")), ())))

    def check_subject(self) -> None:
        command = self.experiment.system.command
        if command is not None and not any(command):
            self.diagnostics.add(("system", "command"), 'must name a program, such as ["python", "my_node.py"].')
        if self.experiment.workload.kind is None and not self.diagnostics.has_error_at("workload", "kind"):
            problem = f"is missing. Choose what clients do: {join_names(self.catalogue.workloads)}."
            self.diagnostics.add(("workload", "kind"), problem, at_key=True)

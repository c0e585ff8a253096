"""The defaults and the checks of a file that tests the user's own node."""

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.guarantees import DEFAULT_CHECKS
from chaosctl.experiment.node_model import NodeExperiment
from chaosctl.experiment.suggestions import join_names
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.validation.scope import Scope
from chaosctl.experiment.values import TomlTable
from chaosctl.support.user_code import is_user_file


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
            kind = _built_in_like(str(workload.get("kind")), catalogue)
            expect.setdefault("checks", list(DEFAULT_CHECKS.get(kind, ())))

    def check_subject(self) -> None:
        command = self.experiment.system.command
        if command is not None and not any(command):
            self.diagnostics.add(("system", "command"), 'must name a program, such as ["python", "my_node.py"].')
        if self.experiment.workload.kind is None and not self.diagnostics.has_error_at("workload", "kind"):
            problem = f"is missing. Choose what clients do: {join_names(self.catalogue.workloads)}."
            self.diagnostics.add(("workload", "kind"), problem, at_key=True)


def _built_in_like(workload: str, catalogue: Catalogue) -> str:
    """Return the built-in workload whose default checks fit the declaration of a user's one, or else `workload`."""
    is_own = is_user_file(workload) and workload in catalogue.workloads
    own = catalogue.workload_semantics(workload) if is_own else None
    if own is None:
        return workload
    for name in DEFAULT_CHECKS:
        built_in = catalogue.workload_semantics(name)
        if (built_in.data_type, built_in.is_keyed) == (own.data_type, own.is_keyed):
            return name
    return workload

"""The scope of a file that names no valid subject, so that its other errors can be reported too."""

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.fault_table import FaultNeed
from chaosctl.experiment.suggestions import join_names, unknown_name_text
from chaosctl.experiment.targets import Target
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.toml.type_hints import wrong_type_text
from chaosctl.experiment.validation.scope import Scope
from chaosctl.experiment.values import TomlTable


class UnknownScope(Scope):
    """Reports the missing subject. To avoid follow-up errors, it accepts any role, event, point and leader."""

    roles = None

    @classmethod
    def add_defaults(cls, data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
        """Report an unknown pattern. `check_subject` cannot, because the model of this scope has no key `pattern`."""
        system = data.get("system")
        if isinstance(system, dict) and "pattern" in system:
            name = system["pattern"]
            if isinstance(name, str):
                problem = unknown_name_text("pattern", name, catalogue.patterns, "pattern")
            else:
                problem = wrong_type_text(str, (), name)
            diagnostics.add(("system", "pattern"), problem)

    def check_subject(self) -> None:
        if not self.diagnostics.has_error_at("system"):
            problem = f"needs a pattern ({join_names(self.catalogue.patterns)}), a command or a service."
            self.diagnostics.add(("system",), problem, at_key=True)

    def unmet_needs(self) -> dict[FaultNeed, str]:
        return {}

    def check_program(self, words: list[str], target: Target | None, path: KeyPath) -> None:
        pass

    def check_event(self, word: str, path: KeyPath) -> None:
        pass

    def check_point(self, role: str | None, call: str, path: KeyPath) -> None:
        pass

    def check_file_point(self, path: KeyPath) -> None:
        pass

    def check_leader(self, word: str, path: KeyPath) -> None:
        pass

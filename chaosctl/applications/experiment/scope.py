"""The scope of a file of trials: what it inherits from its application, and what each trial needs."""

from chaosctl.applications.experiment.model import TrialExperiment
from chaosctl.applications.experiment.trial_file import find_application, with_application
from chaosctl.applications.experiment.trials import FailoverTrial, TrialTable
from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.load import load_file
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.faults import check_requirements, check_when
from chaosctl.experiment.validation.scope import Selection
from chaosctl.experiment.values import TomlTable
from chaosctl.services.experiment.application_model import APPLICATION_WORKLOAD, require_application
from chaosctl.services.experiment.connections import transport_of
from chaosctl.services.experiment.validation.application import ApplicationScope
from chaosctl.services.experiment.validation.traffic import NEEDS_LABELS


class TrialScope(ApplicationScope[TrialExperiment]):
    """A file with `application`, or the one that its run has saved."""

    model = TrialExperiment

    @classmethod
    def is_named(cls, data: TomlTable, catalogue: Catalogue) -> bool:
        return "application" in data or super().is_named(data, catalogue)

    @classmethod
    def inherit(cls, data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> TomlTable:
        if "application" not in data:
            if "set" in data:
                diagnostics.add(("set",), "needs `application`.", at_key=True)
            return data
        file = find_application(data, diagnostics)
        # Load that file alone first, so that its errors point to its own lines.
        application = require_application(load_file(file, catalogue, data.get("set", [])), file)
        for name, service in application.system.services.items():
            for key, place in service.setting_places.items():
                diagnostics.inherited_places["system", "services", name, "settings", key] = place
        return with_application(data, file, catalogue)

    @classmethod
    def expand(cls, data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
        if data.pop("faults", None) is not None:
            problem = (
                "a file of trials has no faults of its own. Write [[trials]]; `chaosctl list trials` has the kinds."
            )
            diagnostics.add(("faults",), problem, at_key=True)
        super().expand(data, catalogue, diagnostics)

    @classmethod
    def select(cls, data: TomlTable, catalogue: Catalogue) -> Selection:  # noqa: ARG003 - there is no choice.
        return Selection(APPLICATION_WORKLOAD, {})

    def check_subject(self) -> None:
        super().check_subject()
        services = self.experiment.system.services
        if len(services) > 1 and transport_of(self.experiment) == "packets":
            name = next(name for name, service in services.items() if service.network)
            self.diagnostics.add(("system", "services", name, "network"), f"following one request {NEEDS_LABELS}")
        trials = self.experiment.trials
        for number, trial in enumerate(trials):
            path: KeyPath = ("trials", number)
            if trial.name is not None and any(other.name == trial.name for other in trials[:number]):
                self.diagnostics.add((*path, "name"), f'two trials have the name "{trial.name}".')
            # A table with an error may lack any value.
            if not self.diagnostics.has_error_at(*path):
                self._check_requests(trial, path)
                self._check_services(trial, path)
                check_requirements(self, trial.injected(), path)
                self.check_fault(trial.injected(), path)

    def _check_requests(self, trial: TrialTable, path: KeyPath) -> None:
        self.check_operation(trial.request, (*path, "request"))
        if trial.rival == trial.request:
            self.diagnostics.add((*path, "against"), 'names its own `request`. Write "itself" or "another-user".')
        elif trial.race == "together":
            self.check_operation(trial.requests[1], (*path, "against"))

    def _check_services(self, trial: TrialTable, path: KeyPath) -> None:
        if trial.trigger:
            check_when(self, trial.trigger.as_when(), (*path, "when"))
        if trial.failed_service:
            self._check_node_or_role(trial.failed_service, (*path, "target"), "service", ())
        if isinstance(trial, FailoverTrial) and not self.diagnostics.has_error_at(*path, "target"):
            system = self.experiment.system
            if len(system.replicas().get(trial.target, ())) < 2 or system.services[trial.target].kind:
                self.diagnostics.add((*path, "target"), "must be a program with `replicas`, so that it can fail over.")

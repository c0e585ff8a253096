"""The scope of a file of trials: what it inherits from its application, and what each trial needs."""

from chaosctl.applications.experiment.model import TrialExperiment
from chaosctl.applications.experiment.trial_file import find_application, with_application
from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import FaultTable
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.faults import reject_beside_takeover
from chaosctl.experiment.values import TomlTable
from chaosctl.services.experiment.application_model import require_application
from chaosctl.services.experiment.connections import transport_of
from chaosctl.services.experiment.validation.application import ApplicationScope
from chaosctl.services.experiment.validation.scope import NEEDS_LABELS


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
        return with_application(data, file)

    def check_subject(self) -> None:
        super().check_subject()
        services = self.experiment.system.services
        if len(services) > 1 and transport_of(self.experiment) == "packets":
            name = next(name for name, service in services.items() if service.network)
            self.diagnostics.add(("system", "services", name, "network"), f"following one request {NEEDS_LABELS}")
        workload = self.experiment.workload
        for key, is_given in (("stages", workload.stages), ("arrivals", workload.arrivals != "even")):
            if is_given:
                self.diagnostics.add(("workload", key), "has no effect, because clients send only trials.", at_key=True)

    def _check_stepwise(self) -> None:
        """Accept all: trials run one at a time too, but have rules of their own."""

    def check_fault(self, fault: FaultTable, path: KeyPath) -> None:
        super().check_fault(fault, path)
        self._check_trial(fault, path)
        self._check_failover(fault, path)

    def _check_trial(self, fault: FaultTable, path: KeyPath) -> None:
        holds = [key for key in ("race", "until") if isinstance(getattr(fault, key, None), str)]
        if getattr(fault, "other_request", None) and getattr(fault, "race", None) != "together":
            self.diagnostics.add(path, '`with` needs race = "together".', at_key=True)
        has_schedule = fault.at or fault.every or fault.after
        if not fault.request or not (fault.when or fault.length()) or has_schedule:
            problem = "a trial needs `request`, and `when` or `duration`. It cannot have `at`, `every` or `after`."
            self.diagnostics.add(path, problem, at_key=True)
        elif holds and not (fault.is_failover() or fault.selects_only_its_trigger()):
            problem = "needs the message to hold in `when`, and no other selection or time."
            self.diagnostics.add((*path, holds[0]), problem)
        else:
            self.check_operation(fault.request, (*path, "request"))

    def _check_failover(self, fault: FaultTable, path: KeyPath) -> None:
        if fault.standby and not fault.is_failover():
            self.diagnostics.add((*path, "standby"), 'needs until = "takeover".', at_key=True)
        if not fault.is_failover():
            return
        system, when = self.experiment.system, fault.when
        target = str(fault.target)
        is_aimed = when and when.message and (when.source == target or (fault.kind == "pause" and when.dest == target))
        if not is_aimed or fault.kind == "partition":
            self.diagnostics.add((*path, "until"), "needs a `target`, and in `when` a `message` that is `from` it.")
        elif len(system.replicas().get(target, ())) < 2 or system.services[target].kind:
            self.diagnostics.add((*path, "target"), "must be a program with `replicas`, so that one can take over.")
        reject_beside_takeover(self, fault, path, ("duration", "restart_after", "burst", "message"))

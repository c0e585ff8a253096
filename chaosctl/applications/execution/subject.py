"""An application under trials as the subject of a run. The core finds it in `SUBJECTS`."""

from typing import TYPE_CHECKING

from chaosctl.applications.experiment.model import TrialExperiment
from chaosctl.services.deployment.subject import ApplicationSubject
from chaosctl.support.errors import MissingRequirement

if TYPE_CHECKING:
    from chaosctl.services.deployment.deployment import ServiceDeployment


class TrialSubject(ApplicationSubject):
    """Services that get one request at a time, whose changes the oracle judges."""

    experiment: TrialExperiment
    needs_control_run = False

    def check_machine(self) -> None:
        for trial in self.experiment.trials:
            if why := trial.injected().why_not_on_this_machine():
                raise MissingRequirement(f"The trial {trial.kind} cannot run here: {why}.")
        super().check_machine()

    def choose_deployment(self) -> "type[ServiceDeployment]":
        from chaosctl.applications.execution.deployment import TrialDeployment  # noqa: PLC0415 - needs Unix.

        return TrialDeployment

    def request_checks(self) -> list[str]:
        return ["changes"]

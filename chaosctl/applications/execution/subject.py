"""An application under trials as the subject of a run. The core finds it in `SUBJECTS`."""

from typing import TYPE_CHECKING

from chaosctl.services.deployment.subject import ApplicationSubject

if TYPE_CHECKING:
    from chaosctl.services.deployment.deployment import ServiceDeployment


class TrialSubject(ApplicationSubject):
    """Services that get one request at a time, whose changes the oracle judges."""

    needs_control_run = False

    @property
    def can_skip_faults(self) -> bool:
        return False

    def choose_deployment(self) -> "type[ServiceDeployment]":
        from chaosctl.applications.execution.deployment import TrialDeployment  # noqa: PLC0415 - needs Unix.

        return TrialDeployment

    def request_checks(self) -> list[str]:
        return ["changes"]

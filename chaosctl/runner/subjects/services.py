"""Services as the subject: real programs, each behind an adapter, on a network that faults can reach."""

from pathlib import Path

from msgspec.structs import replace

from chaosctl.analysis.history.recording import RunInfo
from chaosctl.experiment.model import POWER_CUT, Experiment
from chaosctl.runner.subjects.subject import Subject, TimeLimit
from chaosctl.runner.workloads.application import ApplicationWorkload
from chaosctl.runner.workloads.workload import Workload
from chaosctl.services.servers.system import LEADER_EVENTS, load_system
from chaosctl.support.text import shell_argument


class ServicesSubject(Subject):
    """`[system.services]`."""

    def __init__(self, experiment: Experiment) -> None:
        super().__init__(experiment)
        system = experiment.system
        server = system.tested_server
        self.system_class = load_system(server.kind) if server and server.kind else None
        """The class of the server that is tested, if any."""
        if self.system_class.has_leader() if self.system_class else system.has_leader_request:
            self.leader_events = LEADER_EVENTS

    # Defaults.

    def make_workload(self, workload_class: type[Workload]) -> Workload:
        workload = super().make_workload(workload_class)
        if isinstance(workload, ApplicationWorkload):
            workload.declare(self.experiment.system.services)
        return workload

    def _with_own_checks(self, names: list[str]) -> list[str]:
        return super()._with_own_checks(["effects", *names] if self.experiment.expect.effects else names)

    # What it needs from the machine.

    @property
    def loses_power(self) -> bool:
        return any(getattr(fault, "disk", None) == POWER_CUT for fault in self.experiment.faults)

    def node_timeouts(self) -> list[TimeLimit]:
        return [TimeLimit(self.system_class.failure_timeout_s, "")] if self.system_class else super().node_timeouts()

    def why_not_simulated(self, file: Path) -> str:
        if self.experiment.system.has_named_programs:
            return (
                "system.services: an application cannot be simulated. "
                f"To try a fault at each of its messages, use: chaosctl explore {shell_argument(file)}"
            )
        return "system.service: your own service cannot be simulated. Use `chaosctl run` without --simulate."

    # What it tells the recording.

    def describe(self, info: RunInfo, workload: Workload) -> RunInfo:
        return replace(
            info, sees_messages=False, repairs_loss=True, server_nodes=tuple(self.experiment.system.servers())
        )

    def versions(self) -> dict[str, str]:
        return {"system": self.system_class.version()} if self.system_class else {}

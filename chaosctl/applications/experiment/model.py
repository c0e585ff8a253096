"""The root of a file of trials. It has the keys of an application, without those that describe a load."""

from typing import Any, ClassVar, Literal

from pydantic import Field

from chaosctl.applications.experiment.trials import TrialTable
from chaosctl.experiment.fault_table import FaultTable, fault_names
from chaosctl.experiment.model import ScriptStep, Stage
from chaosctl.services.experiment.application_model import ApplicationExperiment, ApplicationLoad

# For pydantic, a class variable in place of an inherited field is a constant, and no key. mypy does not know that.


class TrialRequests(ApplicationLoad):
    """Where the requests of trials come from. Clients send nothing else."""

    rate: ClassVar[float | None] = 0.0  # type: ignore[misc]
    stages: ClassVar[list[Stage]] = []  # type: ignore[misc]
    arrivals: ClassVar[Literal["even", "poisson"]] = "even"  # type: ignore[misc]
    clients: ClassVar[int | None] = None  # type: ignore[misc]
    max_clients: ClassVar[int] = ApplicationLoad.model_fields["max_clients"].default  # type: ignore[misc]
    burst: ClassVar[int] = 1  # type: ignore[misc]
    partition_writes: ClassVar[int] = 0  # type: ignore[misc]
    given_hang_up: ClassVar[bool | None] = True  # type: ignore[misc]
    script: ClassVar[list[ScriptStep]] = []  # type: ignore[misc]
    options: ClassVar[dict[str, Any]] = {}  # type: ignore[misc]


class TrialExperiment(ApplicationExperiment):
    """A file that sends single requests to an idle application, each with one fault."""

    subject_name = "trials"
    noun = "the trials of an application"
    has_load = False

    application: str | None = None
    """The experiment file from which this regression test takes its services, scenario and effects. chaosctl looks for
    a file of that name beside the test first, and uses the path as written only if it is not there."""
    overrides: list[str] = Field([], alias="set")
    """Overrides keys of the file in `application`, in the syntax of `--set`."""
    workload: TrialRequests = TrialRequests.model_construct()
    trials: list[TrialTable] = Field([], max_length=500)
    """The trials, which run one after the other."""

    faults: ClassVar[list[FaultTable]] = []  # type: ignore[misc]  # Each trial injects its own.
    wait_for_recovery: ClassVar[bool] = True  # type: ignore[misc]  # Each trial waits for the recovery.
    grace: ClassVar[float | None] = 0.0  # type: ignore[misc]  # So the last one needs no further wait.
    duration: ClassVar[float] = 30.0  # type: ignore[misc]  # Only the progress display reads this guess.

    @property
    def client_kind(self) -> str:
        return ""

    @property
    def is_timed(self) -> bool:
        return False

    @property
    def named_trials(self) -> dict[str, TrialTable]:
        """The trials by name. Those without one are named after their faults: "reset", "reset-2" and so on."""
        names = fault_names([trial.injected().model_copy(update={"name": trial.name}) for trial in self.trials])
        return dict(zip(names, self.trials, strict=True))

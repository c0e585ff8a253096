"""The keys that only a file of trials has."""

from pydantic import Field

from chaosctl.services.experiment.application_model import ApplicationExperiment


class TrialExperiment(ApplicationExperiment):
    """A file that sends single requests to an idle application, each with one fault."""

    subject_name = "trials"
    noun = "the trials of an application"

    application: str | None = None
    """The experiment file from which this regression test takes its services, scenario and effects. chaosctl looks for
    a file of that name beside the test first, and uses the path as written only if it is not there."""
    trials: bool = False
    """Treats each fault as a trial: one `request` to an idle application, without load. `application` sets this for
    you."""
    overrides: list[str] = Field([], alias="set")
    """Overrides keys of the file in `application`, in the syntax of `--set`."""

    @property
    def client_kind(self) -> str:
        return ""

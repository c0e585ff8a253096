"""What an experiment can test. Start reading at `subject.py`.

A new kind of subject is a module and a line in `SUBJECTS`.
"""

from typing import TYPE_CHECKING, NamedTuple, cast

from chaosctl.support.registry import load

if TYPE_CHECKING:
    from chaosctl.experiment.model import Experiment
    from chaosctl.experiment.validation.scope import Scope
    from chaosctl.runner.subjects.subject import Subject


class SubjectClasses(NamedTuple):
    """The classes of a kind of subject, as "module:Class". Validating a file need not import the runner."""

    subject: str
    """The `Subject`, which runs it."""
    scope: str = "chaosctl.experiment.validation.scope:Scope"
    """The `Scope`, which has the defaults and the validation of its file."""
    trial_subject: str = ""
    """The `Subject` of a file with `trials`, if that is another one."""


SUBJECTS: dict[str, SubjectClasses] = {
    "services": SubjectClasses(
        "chaosctl.services.deployment.subject:ServicesSubject",
        "chaosctl.services.experiment.validation.scope:ServicesScope",
        "chaosctl.applications.execution.subject:TrialSubject",
    ),
    "pattern": SubjectClasses(
        "chaosctl.runner.subjects.pattern:PatternSubject", "chaosctl.experiment.validation.pattern:PatternScope"
    ),
    "command": SubjectClasses(
        "chaosctl.runner.subjects.program:ProgramSubject", "chaosctl.experiment.validation.scope:ProgramScope"
    ),
}
"""By the key of `[system]` that names the subject."""


def load_scope(key: str) -> "type[Scope]":
    """Return the class that validates a file whose `[system]` has this key."""
    return cast("type[Scope]", load(SUBJECTS[key].scope))


def subject_of(experiment: "Experiment") -> "Subject":
    """Return the subject of a validated experiment. Also activates the user's code, which may define it."""
    experiment.code.activate()
    key = next(key for key in SUBJECTS if getattr(experiment.system, key, None))
    classes = SUBJECTS[key]
    reference = (experiment.trials and classes.trial_subject) or classes.subject
    return cast("type[Subject]", load(reference))(experiment)

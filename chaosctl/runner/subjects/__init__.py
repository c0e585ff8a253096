"""What an experiment can test. Start reading at `subject.py`.

A new kind of subject is a module here and a line in `SUBJECTS`. No other part of the runner asks for the kind.
"""

from typing import TYPE_CHECKING, cast

from chaosctl.support.registry import load

if TYPE_CHECKING:
    from chaosctl.experiment.model import Experiment
    from chaosctl.runner.subjects.subject import Subject

SUBJECTS: dict[str, str] = {
    "pattern": "chaosctl.runner.subjects.pattern:PatternSubject",
    "command": "chaosctl.runner.subjects.program:ProgramSubject",
    "services": "chaosctl.runner.subjects.services:ServicesSubject",
}
"""For each key of `[system]` that names a subject, its class as "module:Class". A run imports only its own."""


def load_subject(key: str) -> "type[Subject]":
    return cast("type[Subject]", load(SUBJECTS[key]))


def subject_of(experiment: "Experiment") -> "Subject":
    """Return the subject of a validated experiment. Also activates the user's code, which may define it."""
    experiment.code.activate()
    key = next(key for key in SUBJECTS if getattr(experiment.system, key))
    return load_subject(key)(experiment)

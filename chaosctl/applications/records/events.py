"""The events that carry the warm-up, the reference runs and the trials into a run's recording."""

from typing import Self

import msgspec

from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.encoding import from_plain
from chaosctl.applications.records.trials import ReferenceRun, Trial
from chaosctl.applications.records.warm_up import WarmUp
from chaosctl.recording.event_types import MalformedEventError
from chaosctl.recording.event_types.runner import RunnerEvent
from chaosctl.recording.records import EventRow


class WarmedUp(RunnerEvent):
    """The application is known well enough for trials."""

    warm_up: WarmUp


class ReferenceRunEnded(RunnerEvent):
    """Requests were sent without a fault, and trials may be compared with their result."""

    reference_run: ReferenceRun

    def __post_init__(self) -> None:
        run = self.reference_run
        if not run.requests or len(run.requests) != len(run.answers):
            raise ValueError("a reference run needs requests, and one response for each")


class RestartObserved(RunnerEvent):
    """A program was killed and restarted without any request, to learn what it writes when it starts."""

    service: str
    changes: list[Change]


class TrialEvent(RunnerEvent):
    """An event with the record of a trial."""

    trial: Trial

    @classmethod
    def from_row(cls, row: EventRow) -> Self:
        try:
            # `Trial.fault` is a pydantic model, which the base class cannot decode, so we decode the trial first.
            trial = from_plain(row.fields.get("trial"), Trial)
        except msgspec.ValidationError as error:
            raise MalformedEventError(f'event "{row.event}" of {row.node}: {error}') from None
        return super().from_row(msgspec.structs.replace(row, fields={"trial": trial}))


class ResetTried(TrialEvent):
    """A connection was reset only to get a stack trace. This trial is not judged."""


class TrialEnded(TrialEvent):
    """A trial has ended, with its waits and probes."""

    def __post_init__(self) -> None:
        if self.trial.race and len(self.trial.answers) > 2:
            raise ValueError("a race has at most two responses")

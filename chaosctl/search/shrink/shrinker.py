"""Simulates the candidates of a shrinker within a budget, and keeps the last one that fails like the original.

The budget counts *work* and not seconds, so that every machine gets the same result. One unit is about the cost of one
recorded message or event.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import NamedTuple

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.analysis.findings.gravity import Gravity, by_gravity, gravity_of
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import dump
from chaosctl.faults.schedule import Adversary
from chaosctl.recording.files.verdict_document import VerdictDocument
from chaosctl.recording.recording import Recording
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.runner.search_runs import judge_in_simulation
from chaosctl.support.errors import BadInput, RunError
from chaosctl.support.units import NS_PER_S

WORK_PER_RUN = 400
WORK_PER_ENTRY = 10
"""What it costs to start and judge a run, and to load one fault or step of a script. We fitted both to CPU times."""


class SimulatedRun(NamedTuple):
    """An experiment with its run."""

    experiment: Experiment
    recording: Recording
    verdict: VerdictDocument

    @classmethod
    def of(cls, experiment: Experiment, adversary: Adversary | None = None) -> "SimulatedRun":
        """Simulate a valid experiment with its seed. Raises RunError if the run breaks down."""
        plan = replace(make_plan(experiment, experiment.seed or 0), adversary=adversary)
        recording, verdict = judge_in_simulation(plan, messages_wanted=True)
        if adversary:
            experiment = experiment.model_copy(update={"faults": [*experiment.faults, *adversary.faults()]})
        return cls(experiment, recording, verdict)

    @property
    def fault_count(self) -> int:
        """How many faults have happened. A repeated fault counts each time."""
        return len(list(Phases.of(self.recording).faults))

    @property
    def work(self) -> int:
        recording = self.recording
        rows = sum(1 for _ in recording.messages()) + sum(1 for _ in recording.events) + len(recording.operations)
        entries = len(self.experiment.faults) + len(self.experiment.workload.script)
        return WORK_PER_RUN + WORK_PER_ENTRY * entries + rows


class KeptViolation(NamedTuple):
    """What a smaller run must still show: the gravest violation of the original."""

    name: str
    """The check, or the metric of the threshold if no check has failed."""
    gravity: Gravity | None = None
    """None for a threshold."""

    @classmethod
    def of(cls, verdict: VerdictDocument, expected_to_fail: Sequence[str]) -> "KeptViolation":
        for name, check in by_gravity(verdict.checks, expected_to_fail).items():
            return cls(name, gravity_of(check))
        return cls(verdict.violated[0])

    def is_in(self, verdict: VerdictDocument) -> bool:
        """Return whether the same check has failed, with a violation that is at least as grave."""
        if self.name not in verdict.violated:
            return False
        return self.gravity is None or gravity_of(verdict.checks[self.name]) <= self.gravity


class OutOfWorkError(Exception):
    """Ends a step of the shrinker when its share of the work is done."""


class Shrinker:
    """Tries smaller experiments. `best` is the last one that has failed, and `on_run` is called before each run."""

    def __init__(self, original: SimulatedRun, on_run: Callable[[], None]) -> None:
        self.original = original
        self.best = original
        self.violation = KeptViolation.of(original.verdict, original.experiment.expect.violates)
        self.work = 0
        self._max_work = float("inf")
        self._on_run = on_run
        self._tried = {dump(original.experiment)}

    @property
    def experiment(self) -> Experiment:
        return self.best.experiment

    def evidence_times_s(self) -> list[float]:
        """Return when the evidence of the best run appeared, in order. Without any, that is the end of the run."""
        check = self.best.verdict.checks.get(self.violation.name)
        evidence = check.evidence if check else []
        times_ns = [piece.time_ns for piece in evidence if piece.time_ns is not None]
        return sorted(max(0, time_ns) / NS_PER_S for time_ns in times_ns or [self.best.recording.info.end_ns])

    @contextmanager
    def limited_to(self, work: float) -> Iterator[None]:
        """End the block early when it has done this much work. An enclosing limit still holds."""
        outer_limit = self._max_work
        self._max_work = min(outer_limit, self.work + work)
        try:
            with suppress(OutOfWorkError):
                yield
        finally:
            self._max_work = outer_limit

    def adopt(self, candidate: Experiment) -> bool:
        """Make a candidate the best one if it has the violation, and return whether it has.

        No candidate gets a second chance, so steps that undo each other cannot go on for ever.
        """
        text = dump(candidate)
        if text in self._tried:
            return False
        run = self.simulate(candidate)
        self._tried.add(text)
        if run is None or not self.violation.is_in(run.verdict):
            return False
        self.best = run
        return True

    def adopt_first(self, candidates: Iterable[Experiment]) -> bool:
        return any(map(self.adopt, candidates))

    def simulate(self, candidate: Experiment, adversary: Adversary | None = None) -> SimulatedRun | None:
        """Return the run of a candidate, or None if the candidate is invalid or its run breaks down."""
        if self.work >= self._max_work:
            raise OutOfWorkError
        try:
            # Edits bypass the validation of the model. Loading the text validates it, as it will for the user.
            experiment = load(dump(candidate), catalogue())
            self._on_run()
            run = SimulatedRun.of(experiment, adversary)
        except (BadInput, RunError):
            self.work += WORK_PER_RUN
            return None
        self.work += run.work
        return run

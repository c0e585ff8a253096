"""The rule that gives every command with many runs its exit code.

Such a command fails whenever `chaosctl run` would fail for one of its runs, with one exception: an expected bug may be
rare, or a setting may fix it. So a run need not show that bug if another run does.

Each command has its own limit on unknown runs, but none passes without a decided run.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Self

from chaosctl.analysis.verdict.thresholds import threshold_of
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.values import toml_text
from chaosctl.search.seed_job import Goal, SeedResult
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import plural


class ExpectedBug(NamedTuple):
    """Identifies the bug that an experiment must show. Variants that differ only in other settings share it."""

    experiment_name: str
    broken_variant: str | None
    checks: frozenset[str]
    """The checks that must fail. If there are none, any check will do."""

    @classmethod
    def of(cls, experiment: Experiment) -> Self | None:
        if experiment.expect.verdict != "fail":
            return None
        return cls(experiment.name, experiment.system.broken_variant or None, frozenset(experiment.expect.violates))


@dataclass(frozen=True)
class Runs:
    """The runs of one experiment: a sweep, a baseline, or a column of a comparison."""

    results: Sequence[SeedResult]
    expected_bug: ExpectedBug | None = None
    has_worker_crash: bool = False
    is_inconclusive: bool = False
    """Whether the unknown runs exceed the command's limit."""


@dataclass(frozen=True)
class Gate:
    """All runs of one command."""

    groups: Sequence[Runs]
    is_interrupted: bool = False

    @property
    def exit_code(self) -> ExitCode:
        if self.is_interrupted:
            return ExitCode.INTERRUPTED
        code = ExitCode.worst([self._exit_code_of(runs) for runs in self.groups])
        if code is ExitCode.PASSED and not any(_has_decided_run(runs) for runs in self.groups):
            return ExitCode.UNKNOWN
        return code

    def rejected(self, runs: Runs) -> list[SeedResult]:
        """Return the results of a group for which `run` exits with 1, and which the exception does not cover."""
        unexpected = [result for result in runs.results if result.exit_code is ExitCode.REGRESSED]
        if runs.expected_bug is None:
            return unexpected

        excused = self._excused(runs.expected_bug)
        return [result for result in unexpected if result.failures.harmful - excused]

    def unexcused_texts(self, runs: Runs) -> list[str]:
        """Return why a group is not as expected although it expects a failure, which its verdicts do not show."""
        if runs.expected_bug is None or self.is_interrupted:
            return []
        excused = self._excused(runs.expected_bug)
        seeds_by_name: dict[str, list[int]] = {}
        for result in self.rejected(runs):
            for goal in result.failures.harmful - excused:
                seeds_by_name.setdefault(_goal_name(goal, result), []).append(result.seed)
        texts = []
        for name, seeds in sorted(seeds_by_name.items()):
            where = f"{len(seeds):,} {plural(len(seeds), 'run')}, first seed {min(seeds)}"
            texts.append(f"Not expected: {name} failed in {where}.")
        if not texts and self.lacks_expected_bug(runs):
            return ["No run showed the expected failure."]
        return texts

    def lacks_expected_bug(self, runs: Runs) -> bool:
        """Return whether a group should have shown a bug that no run of the command has shown."""
        if runs.expected_bug is None or runs.is_inconclusive or not _has_decided_run(runs):
            return False
        return not any(result.as_expected for result in self._expecting(runs.expected_bug))

    def _exit_code_of(self, runs: Runs) -> ExitCode:
        if runs.has_worker_crash or any(result.exit_code is ExitCode.RUN_ERROR for result in runs.results):
            return ExitCode.RUN_ERROR
        if self.rejected(runs) or self.lacks_expected_bug(runs):
            return ExitCode.REGRESSED
        return ExitCode.UNKNOWN if runs.is_inconclusive else ExitCode.PASSED

    def _excused(self, bug: ExpectedBug) -> set[Goal]:
        """Return the goals that may fail in a run that does not show the whole bug."""
        excused = set[Goal](bug.checks)
        # `run` lets further checks fail together with the expected ones, so those are symptoms of the same bug.
        for result in self._expecting(bug):
            if bug.checks <= set(result.failures.checks):
                excused.update(result.failures.checks)
        return excused

    def _expecting(self, bug: ExpectedBug) -> Iterator[SeedResult]:
        for runs in self.groups:
            if runs.expected_bug == bug:
                yield from runs.results


def _goal_name(goal: Goal, result: SeedResult) -> str:
    """Return the name of a check, or the table of a threshold. A run of `explore` may have fewer than its file."""
    if isinstance(goal, str):
        return goal
    return toml_text(threshold_of(result.thresholds[goal]).model_dump(exclude_defaults=True))


def _has_decided_run(runs: Runs) -> bool:
    return any(result.exit_code is not ExitCode.UNKNOWN for result in runs.results)

"""What was found in a run, as verdict.json and metrics.json say it: the form that reports read.

Both files are written by others (the checkers' verdict and `metrics.measure_all`); keys that are not known here
are passed over, so that a newer writer can say more.
"""

from collections.abc import Sequence
from enum import IntEnum, StrEnum
from typing import Any

import msgspec

from chaosctl.errors import ExitCode


class Verdict(StrEnum):
    """Of several the worst counts: fail, then unknown, then pass."""

    PASS = "pass"  # noqa: S105 (a verdict, not a password)
    FAIL = "fail"
    UNKNOWN = "unknown"

    @classmethod
    def worst(cls, verdicts: Sequence["Verdict"]) -> "Verdict":
        """Return the verdict that outranks the others; PASS where there is none."""
        return min(verdicts, key=[cls.FAIL, cls.UNKNOWN, cls.PASS].index, default=cls.PASS)


class Evidence(msgspec.Struct, frozen=True):
    """One thing that was seen: a sentence for people, and the rows it rests on."""

    text: str
    operations: tuple[int, ...] = ()
    """Indexes of operations (their `index`)."""
    events: tuple[str, ...] = ()
    """Ids of events."""
    messages: tuple[int, ...] = ()
    """Ids of messages."""
    faults: tuple[int, ...] = ()
    """Occurrences of faults."""
    time_ns: int | None = None


class Effect(msgspec.Struct, kw_only=True):
    """An operation (the index of its invocation) that took effect, and the state that it left, as text."""

    operation: int
    state: str


class Contradiction(msgspec.Struct, kw_only=True):
    """Why no order of effects explains what one object did: the shortest history that has none.

    Operations are named by the index of their invocation. The history up to the row `until` has no order, the one up
    to the row before it has one: `order`, with the state after each effect, the last of them the last state that still
    worked. `stuck` is the operation with the wrong answer: the one that ended with that row, or a stale read before it.
    `involved` are those that can't be left out (or all of the last ones, where leaving out was not tried), `instead`
    is what `stuck` could have answered, `missed` the write that it should have seen.
    """

    key: str
    model: str
    until: int
    stuck: int
    involved: list[int] = []
    order: list[Effect] = []
    instead: list[str] = []
    missed: int | None = None


class CycleStep(msgspec.Struct, kw_only=True):
    """A transaction that came before another, named by the index of its invocation: by which kind of edge, and why.

    Kinds are Adya's: ww, wr, rw; or time, the order of a session or of real time.
    """

    before: int
    after: int
    kind: str
    why: str


class Cycle(msgspec.Struct, kw_only=True):
    """Transactions each of which came before the next, and the last before the first: an anomaly by its name."""

    name: str
    meaning: str
    steps: list[CycleStep] = []


class Rank(IntEnum):
    """The order in which reports show failed checks: damaged data, a broken rule of the protocol, missing progress."""

    DATA = 0
    PROTOCOL = 1
    PROGRESS = 2


class Overdue(msgspec.Struct, frozen=True):
    """Something that has not happened yet. `verdict.result.overdue` explains the fields."""

    since_ns: int
    waits_for: tuple[str, ...]
    needs_ns: int | None = None
    until_ns: int | None = None


class CheckResult(msgspec.Struct, frozen=True):
    """What one check says about one recording: the verdict, why in one sentence, and the shortest evidence."""

    valid: Verdict
    why: str = ""
    evidence: list[Evidence] = []
    counts: dict[str, int] = {}
    contradiction: Contradiction | None = None
    """Why no order of effects exists, for the drawing."""
    cycle: Cycle | None = None
    """The dependency cycle between transactions, for the drawing."""
    overdue: Overdue | None = None
    """Set if the finding is about something that may still happen."""
    rank: Rank = Rank.PROTOCOL
    is_suspected: bool = False
    """The check found something, but the run was too short or too disturbed to call it a failure."""
    more_time_s: dict[str, float] = {}
    """The value of `grace` or `settle` that clears or confirms the suspicion."""


class ThresholdResult(msgspec.Struct, kw_only=True):
    """One limit beside what was measured."""

    metric: str
    valid: str
    phase: str = "all"
    side: str | None = None
    f: str | None = None
    type: str | None = None
    min: float | None = None
    max: float | None = None
    value: float | None = None
    is_lower_bound: bool = False
    samples: int = 0
    why: str = ""
    is_suspected: bool = False


class Findings(msgspec.Struct, kw_only=True):
    """The whole of verdict.json.

    `disturbance` says what a busy machine did, if that changed a result or chaosctl could not keep the rate.
    """

    verdict: str
    expected: str = "pass"
    as_expected: bool = True
    exit_code: int = 0
    why: str = ""
    reasons: list[str] = []
    checks: dict[str, CheckResult] = {}
    thresholds: list[ThresholdResult] = []
    disturbance: str = ""

    @property
    def has_suspected_check(self) -> bool:
        """Whether a check found something that may be a bug. Another run cannot clear that."""
        return any(check.is_suspected for check in self.checks.values())

    @property
    def is_suspected(self) -> bool:
        """Whether the run is not as expected because of a suspected check or threshold. No search tolerates that."""
        is_open = self.has_suspected_check or any(limit.is_suspected for limit in self.thresholds)
        return is_open and self.exit_code == ExitCode.UNKNOWN


class Change(msgspec.Struct, kw_only=True):
    """What is not as in the baseline: `what` (a metric with its side, or "verdict"), its phase, and a seed to look at.

    `before` and `now` are medians over the seeds, `seed_before` and `seed_now` what this seed gave; None where there is
    no value. `spread` is the range of the baseline's seeds, where that excuses the change.
    """

    what: str
    phase: str
    is_worse: bool
    seed: int
    why: str = ""
    before: float | None = None
    now: float | None = None
    unit: str = ""
    seed_before: float | None = None
    seed_now: float | None = None
    spread: tuple[float, float] | None = None


class BaselineComparison(msgspec.Struct, kw_only=True):
    """The whole of baseline.json: what today's code changes in an experiment, the worst first.

    `file` is the experiment as the user named it. `worse` counts the metrics that got worse, and the verdict as one.
    `not_compared` are the keys of the file that have changed since: the comparison ran the experiment without them.
    """

    experiment: str
    file: str
    worse: int
    changes: list[Change]
    not_compared: list[str] = []


class MeasuredValue(msgspec.Struct, kw_only=True):
    """One number of a figure and the slice of the run it is of; None where there was no sample."""

    value: float | None
    samples: int = 0
    phase: str = "all"
    side: str = ""
    f: str = ""
    node: str = ""
    extra: dict[str, Any] = {}


class Measured(msgspec.Struct, kw_only=True):
    """One figure of metrics.json."""

    unit: str
    better: str = ""
    values: list[MeasuredValue] = []

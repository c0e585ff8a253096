"""The JSON documents of `sweep`, `explore`, `verify`, `compare` and `shrink`, and the comparison with a baseline.

These commands run an experiment many times. A *worker* is a process that does some of the runs.
`explore` of an application makes a single run, and has its document in exploration.py.

`search/` builds the documents and `reports/` renders them, so text, HTML and `--json` agree. Times are in seconds.

These fields mean the same in every document:

- `schema`: the version of the document's layout.
- `headline`, `subject` and `answer`: the first two lines of the screen, such as "PASS", ["raft", "3 nodes"] and
  "20 of 20 seeds passed."
- `newest_run`: the name of the experiment's last run when the search ended. It tells whether a run came later.
- `expected`: the verdict that the experiment file expects.
- `violates`: the checks and thresholds that failed. `why` is the reason for the verdict.
- `wall_s`: the real time that the command took.
"""

from collections.abc import Iterable
from typing import Any, Literal, NotRequired, TypedDict

import msgspec

from chaosctl.recording.files.verdict_document import ThresholdResult
from chaosctl.support.errors import ExitCode

# sweep and explore: many runs of one experiment, with its own faults or with those that chaosctl chooses.


class SeedGroup(TypedDict):
    """Seeds with the same kind of result. `why` is the reason of the first one."""

    count: int
    why: str
    claim: str
    """What `why` has found, without the name of its check, its detail and its advice."""
    cause: str
    """What `why` is about, such as the name of a check."""
    seeds: list[int]
    fault: str
    """The single fault of the first one, or empty if its faults follow from its seed."""
    run: str
    """The folder of the first one, or empty."""


class FailureGroup(SeedGroup):
    """Seeds that fail the same checks. `file` is an experiment that repeats the first one, or empty."""

    violates: str
    details: list[str]
    """For a service, the sentences that follow `why`, such as that no single crash reproduced it."""
    file: str


class SweptThreshold(TypedDict):
    """One threshold of the file over all runs. `passed`, `failed` and `unknown` count the runs that had it."""

    worst: ThresholdResult
    """The threshold, with its result in the worst run that has measured it."""
    seed: int | None
    """The seed of that run, or None if no run had the threshold."""
    unit: str
    passed: int
    failed: int
    unknown: int
    is_tried: bool
    """False if `explore` leaves it out of the runs whose faults it chooses."""


class LocalOutage(TypedDict):
    """An outage of only some clients, which `downtime` does not count."""

    homes: list[str]
    """The nodes or regions of these clients."""
    is_minority: bool
    """Whether a partition had isolated them from a quorum."""
    seconds: float
    bounds: list[float]
    is_lower_bound: bool


class SweepDocument(TypedDict):
    """The output of `sweep --json` and `explore --json`."""

    schema: int
    experiment: str
    subject: list[str]
    headline: NotRequired[str]
    answer: NotRequired[str]
    newest_run: NotRequired[str]
    runtime: str
    expected: str
    as_expected: bool
    exit_code: int
    is_interrupted: bool
    first_seed: int
    swarm: bool
    """Whether chaosctl chose the faults, as `explore` does."""
    choices: dict[str, list[Any]]
    """The experiment's `[swarm]` table: for each setting, the values from which a seed picks one."""
    seeds: int
    """The number of all runs."""
    runs: dict[str, int]
    """How many runs of `explore` had "no fault", "a single fault", "the default plan" and "random faults"."""
    untried_single_faults: int
    skips_own_faults: bool
    """Whether the file has faults that no run of `explore` had as they are written."""
    untried: list[str]
    """What else `explore` has not tried, each in a few words."""
    notes: list[str]
    """Sentences on what limits the worth of a pass."""
    coverage: list[str]
    """Sentences that say in detail what was tried, and why the rest was not."""
    arguments: NotRequired[list[str]]
    """The last arguments of a command that runs the same experiment."""
    earlier: int
    """How many of the seeds were resumed from an earlier sweep."""
    passed: int
    failed: int
    rate_below: float | None
    """The 95 % upper bound of the failure rate, if no seed failed."""
    rate_between: tuple[float, float] | None
    """The 95 % confidence interval of the failure rate, if a real system failed."""
    unexcused: NotRequired[list[str]]
    """If a failure is expected: sentences on why the result is not as expected all the same."""
    unknown_reasons: list[str]
    thresholds: list[SweptThreshold]
    """In the order of the file."""
    failed_checks: dict[str, int]
    """In how many runs each check has failed, if in any."""
    passed_checks: list[str]
    """The checks that have passed in every run with a verdict, and in every run that may have found a bug."""
    groups: list[FailureGroup]
    worst: SeedGroup | None
    """Of a sweep that had no failure, the seed with the longest downtime, and then the lowest availability."""
    shrunk: NotRequired["ShrinkDocument"]
    """The smallest version of the failure that `explore` has found in a simulation."""
    unknown: list[SeedGroup]
    errors: list[SeedGroup]
    """Seeds that got no verdict, because an error ended their run."""
    died: dict[str, str]
    """For each seed that crashed its worker, how the worker ended."""
    faults: dict[str, int]
    """By kind, how many occurrences had an effect in all seeds together."""
    leader_changes: int
    never_occurred: dict[str, list[str]]
    """The "messages", "events" and "points" of a pattern that no seed of a swarm has reached."""
    metrics: dict[str, dict[str, Any]]
    """For each metric, its `unit`, which direction is `better`, the number of `seeds`, and the quantiles.

    `at_least` names the quantiles that may be higher. `lower_bounds` and `upper_bounds` enclose those that are rough.
    `timed_out` names the quantiles of a latency that are only the length of a timeout.
    `all_data` names those of `rpo` at which all data was lost.
    With `workload.regions`, "downtime/all" has the value of each seed's worst region.
    """
    worst_region: NotRequired[str]
    """The region that has the highest value of "downtime/all", if one region has it."""
    local_outage: NotRequired[LocalOutage]
    """The longest one in any seed, if it was longer than every downtime."""
    excludes_isolated_clients: NotRequired[bool]
    """Whether the downtime of some seed leaves out clients that a partition had isolated."""
    is_closed_loop: bool
    """Whether the workload has no rate. Availability is then a share of the clients' time."""
    client_kind: str
    """Either "failover" or "sticky". Empty without a load."""
    highlight: list[str]
    """The metrics that the experiment names in its thresholds and in `highlight`."""
    wall_s: float
    seeds_per_s: float | None
    simulated_s_per_s: float | None
    """Simulated seconds per second of real time."""


# verify: every order of events within some bounds.


class Step(msgspec.Struct, frozen=True, omit_defaults=True):
    """One input of one node in a counterexample. steps.json lists them."""

    node: str
    kind: Literal["message", "timer", "sync", "crash"]
    """A message arrives, a timer fires, a slow sync ends, or the node crashes and restarts."""
    name: str = ""
    """The type of the message, or the function that waits for the timer."""
    sender: str = ""
    body: str = ""
    """The message as JSON, without its IDs."""
    nth: int = 0
    """Which of several equal messages or timers it is, from 0."""
    syncs: int | None = None
    """If a sync is still going on after this step, how many have finished before it."""
    crash_at: str = ""
    """The point at which a crash cuts this step off, if one does. The next step restarts the node."""
    crash_pass: int = 0
    """At which pass of that point within this step, from 1."""
    time_ns: int = 0
    """The time that its effects have in the logs of the run. A replay ignores it."""

    @property
    def fields(self) -> dict[str, Any]:
        """The content of `body`, or nothing if that is empty or damaged."""
        try:
            return msgspec.json.decode(self.body, type=dict[str, Any])
        except (msgspec.DecodeError, RecursionError):
            return {}


class FinishedBounds(TypedDict):
    """Bounds within which every run was checked, as `[verify]` names them, and the states that this took."""

    operations: int
    timers: int
    crashes: int
    duplicates: int
    slow_syncs: int
    states: int


class Violation(TypedDict):
    """The shortest violation that `verify` has found. `run` is its folder."""

    violates: list[str]
    why: str
    steps: list[Step]
    run: str
    changes: NotRequired[list[str]]
    """What each step does to the variables of its node, if the roles show any."""


class VerifyDocument(TypedDict):
    """The output of `verify --json`."""

    schema: int
    experiment: str
    subject: list[str]
    headline: NotRequired[str]
    answer: NotRequired[str]
    newest_run: NotRequired[str]
    verdict: str
    why: str
    claim: str
    """The part of `why` that answers the question. `detail` has the rest."""
    detail: str
    expected: str
    as_expected: bool
    exit_code: int
    is_interrupted: bool
    is_memory_full: bool
    """Whether `--memory` ended the exhaustive search."""
    counterexample: Violation | None
    finished: list[FinishedBounds]
    """The largest bounds without a violation, for each number of operations. Those are the first ones of `script`."""
    table: NotRequired[str]
    """With the verdict `unknown`: a `[verify]` table with finished bounds, as TOML. Empty if none would pass."""
    script: list[str]
    states: int
    """Of all exhaustive searches, finished or not."""
    swarm: SweepDocument | None
    """The seeds that ran beside the exhaustive search, unless the file names bounds. They can only find bugs."""
    compared: list[str]
    """The checks that compared something within the finished bounds."""
    invariants: list[str]
    """The invariants that held within the finished bounds. That alone is no pass: they hold if nothing happens."""
    undecided: dict[str, str]
    """Why each other check could not decide, or a compared one only in part."""
    held_fixed: list[str]
    """A sentence for each thing that the exhaustive search did not vary."""
    wall_s: float


# compare: variants side by side, one column each.


class LabelPart(TypedDict):
    """A variant's value in one dimension of a comparison. `key` is empty unless it comes from `--vary`."""

    key: str
    value: str


def label_text(label: Iterable[LabelPart], separator: str = " ") -> str:
    """Format a label as "lossy clients=4"."""
    return separator.join(f"{part['key']}={part['value']}" if part["key"] else part["value"] for part in label)


class SeedWithReason(TypedDict):
    """A seed, and the reason for its verdict."""

    seed: int
    why: str
    claim: str
    """What `why` has found, without the name of its check, its detail and its advice."""


SeedsByVerdict = dict[str, list[SeedWithReason]]

FAILED_SEEDS_FILE = "failed-seeds.json"
"""Beside compare.json: a `SeedsByVerdict` for each column, without the seeds that passed. A comparison may lack it."""


class Series(TypedDict):
    """One quantity of a variant over time, as the mean of all seeds."""

    kind: Literal["fault", "availability", "anomaly"]
    name: str
    values: list[float | None]
    """For each window of `window_s`: the share of the seeds in which the fault was active, the availability (None if no
    operation was due), or the number of anomalies."""


class ColumnSummary(TypedDict):
    """The verdicts of one variant. `verdicts`, `violated` and `disturbed` count seeds."""

    label: list[LabelPart]
    experiment: str
    set: list[str]
    """The overrides that make this variant, as for `--set`."""
    shared_timers: list[str]
    """Those of `set` that give it the default timers of the slowest variant."""
    expected: str
    is_closed_loop: bool
    """Whether availability is a share of the clients' time, because the workload has no rate."""
    client_kind: str
    """Either "failover" or "sticky". Empty without a load."""
    deadline: float
    """The timeout of an operation."""
    exit_code: int
    verdicts: dict[str, int]
    violated: dict[str, int]
    checked: list[str]
    """The names of the checks that ran."""
    disturbed: int
    """The number of seeds whose metrics a busy machine changed."""
    missed_step: str
    """In how many seeds a fault caught no transaction. Empty if there are none."""
    missed_step_advice: NotRequired[str]
    """How to aim that fault."""
    held_by_targets: NotRequired[dict[str, list[str]]]
    """The data that each crashed or paused node holds, such as "stock", unless its name says so."""
    over_time: list[Series]
    why: dict[str, SeedWithReason]
    """For each verdict, the first seed that had it."""
    died: dict[str, str]
    """For each seed that crashed its worker, how the worker ended."""
    runs: list[str]
    """The folders of the runs that were kept."""


class ColumnDifference(TypedDict, total=False):
    """How a median differs from the first column's. `rating` is "better", "worse", or empty if neither is clear."""

    difference: float
    interval: tuple[float, float] | None
    higher_in: int
    """The number of seeds in which this column is higher. `lower_in` is the opposite."""
    lower_in: int
    of: int
    """The number of seeds with a value in both columns."""
    rating: str


class ColumnValue(ColumnDifference):
    """One metric in one column. `at_least` marks the median as a lower bound."""

    median: float
    min: float
    max: float
    seeds: int
    at_least: bool
    timed_out: NotRequired[bool]
    """Whether the median of a latency is only the length of a timeout."""
    lower_bound: float
    """The median of the lower bounds, for a time that has those. Otherwise 0."""
    upper_bound: float
    """The median of the upper bounds, for a time that has those. Otherwise 0."""


class ComparedMetric(TypedDict):
    """One slice of a metric, with a value for each column that measured it."""

    metric: str
    phase: str
    slice: list[str]
    """The parts of the metric's name after its phase, such as a side or an operation."""
    unit: str
    better: str
    values: list[ColumnValue | None]


class Difference(TypedDict):
    """Two variants whose labels differ in one part, and a metric in which they differ by more than the tolerance."""

    metric: int
    """An index into the document's `metrics`."""
    higher: int
    """The index of the column with the higher median. `lower` is the other one."""
    lower: int


class CompareDocument(TypedDict):
    """The output of `compare --json`."""

    schema: int
    runtime: str
    slowdown: float
    """Real seconds per second of the nodes' time. It is above 1 if the runs were slowed down for a busy machine."""
    first_seed: int
    seeds: int
    exit_code: int
    is_interrupted: bool
    window_s: float
    """The time that each value in a column's `over_time` covers."""
    columns: list[ColumnSummary]
    metrics: list[ComparedMetric]
    highlight: list[str]
    """The metrics that the experiments name in `highlight`."""
    named_metrics: list[str]
    """The values of `--metric`."""
    bounded_metrics: NotRequired[list[int]]
    """The positions in `metrics` of the values that a threshold limits."""
    differences: list[Difference]
    """Those that chance does not explain. Among equal variants, at most 5 % of all comparisons have any."""
    unproven_differences: list[Difference]
    """Every seed of one variant is above every seed of the other, but they are too few to rule out chance."""
    seeds_needed: int
    """With fewer seeds, not even the clearest difference can be told from chance."""
    unexcused: list[str]
    """Sentences on why columns are not as expected although their verdicts are."""
    label_meanings: NotRequired[dict[str, str]]
    """What the options or the experiments in the labels are."""
    headline: NotRequired[str]
    answer: NotRequired[str]
    """What the screen says below its `headline`."""
    folder: NotRequired[str]


# shrink: the smallest experiment that still fails.


class Confirmation(TypedDict):
    """How often the smallest experiment was run again, and how many of these runs failed."""

    failed: int
    runs: int


class BeforeAndAfter(TypedDict):
    """A value of the experiment file, and the smaller one that still fails."""

    before: str
    after: str


class RunSize(TypedDict):
    """How often faults began in a run, and how many requests its screen counts, with those of the grace period."""

    faults: int
    operations: int


class ShrinkDocument(TypedDict):
    """The output of `shrink --json`."""

    schema: int
    experiment: str
    seed: int
    violates: list[str]
    why: str
    claim: str
    """What `why` has found, without the name of its check, its detail and its advice."""
    evidence: list[str]
    """The operations and events that prove the failure of the smallest experiment."""
    faults: list[str]
    """Each fault that is left, as TOML."""
    runs: int
    wall_s: float
    is_cut_short: bool
    """Whether it stopped before it had tried every reduction."""
    confirmed: Confirmation | None
    """None in simulation, where a run always repeats."""
    removed: dict[str, list[str]]
    """The entries that were removed or changed in each list of the experiment file, by the list's key."""
    lowered: dict[str, BeforeAndAfter]
    """The changed values, by key."""
    file: str
    """The smallest experiment."""

    # Only a simulation has the rest.
    before: NotRequired[RunSize]
    after: NotRequired[RunSize]
    is_regression_test: NotRequired[bool]
    """Whether the file gives a correct system enough time and operations to pass."""
    run: NotRequired[str]
    """The folder of the smallest run."""


# baseline.json: an experiment against its saved metrics over several seeds.


class BaselineChange(msgspec.Struct, kw_only=True):
    """One difference from the baseline."""

    what: str
    """The name of a metric, or "verdict"."""
    side: str = ""
    phase: str
    operation: str = ""
    """The operation whose latency has changed, for a real program."""
    fault: str = ""
    """The name of the one fault that it is about, if any."""
    is_worse: bool
    is_failure: bool = False
    """Whether the seed has failed in a way that no baseline may excuse."""
    may_be_machine: bool = False
    """Whether it would be worse, but a slower or busier machine may explain it."""
    seed: int
    """A seed that shows the change. `seed_before` and `seed_now` are its values."""
    why: str = ""
    before: float | None = None
    """Median over the baseline's seeds."""
    now: float | None = None
    """Median over the same seeds with the current code."""
    unit: str = ""
    upper_bounds: tuple[float, float] = (0, 0)
    """Those of `before` and `now`, for a time that has bounds."""
    is_internal: bool = False
    """Whether it would be worse, but only counts work inside the system, and the file does not name it."""
    lost_seeds: int = 0
    """How many fewer seeds have a value than before."""
    seed_before: float | None = None
    seed_now: float | None = None
    spread: tuple[float, float] | None = None
    """Lowest and highest value of the baseline's seeds. Set if the change exceeds the tolerance, but may be chance."""


class BaselineEdit(msgspec.Struct, kw_only=True):
    """A key of the experiment whose value is not the baseline's. Values are TOML, or empty if the key is not set."""

    key: str
    before: str
    now: str
    is_comparable: bool
    """False if it changes the conditions of the runs, such as the faults, the network or the workload."""


class Sensitivity(msgspec.Struct, kw_only=True):
    """The smallest regressions that the baseline of a real program detects. None for a metric that it lacks."""

    downtime_s: float | None
    failure_ratio: float | None
    """The ratio of all requests that must fail in addition."""
    latency_s: float | None = None
    """By how much the median latency of an operation must grow."""
    is_saved_on_slow_machine: bool = False
    """Whether the saved runs had a busy or a slower machine, so that larger regressions may pass too."""


class BaselineComparison(msgspec.Struct, kw_only=True):
    """The content of baseline.json: how an experiment differs from its baseline, worst change first."""

    experiment: str
    file: str
    """The experiment as the user named it."""
    results: str = "results"
    """The results folder as the user named it."""
    worse: int
    """Number of metrics that got worse, plus one if the verdict did."""
    changes: list[BaselineChange]
    overrides: list[str] = []
    """The values of `--set`."""
    edits: list[BaselineEdit] = []
    is_closed_loop: bool = False
    why_unknown: str = ""
    """Why the runs, or some of their metrics, could not be compared."""
    has_run_error: bool = False
    real_runs: int = 0
    """How many runs of a real program were compared. It is 0 for a simulated baseline."""
    sensitivity: Sensitivity | None = None

    @property
    def verdict(self) -> str:
        if self.worse:
            return "fail"
        return "unknown" if self.why_unknown else "pass"

    @property
    def exit_code(self) -> ExitCode:
        if self.has_run_error:
            return ExitCode.RUN_ERROR
        return {"pass": ExitCode.PASSED, "fail": ExitCode.REGRESSED, "unknown": ExitCode.UNKNOWN}[self.verdict]

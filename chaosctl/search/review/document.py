"""The document of a design review, which is saved as review.json. Reports only word it.

A review has a row for each *design* and a column for each *fault*. A *cell* is one design under one fault, at the
fault's real duration. Times are in seconds, unless a name says otherwise.
A stored review has None for what the chaosctl of its time did not measure.
"""

from typing import Literal, NotRequired, TypedDict

REVIEW_FILE = "review.json"

DOWNTIME = "downtime"

CellVerdict = Literal["pass", "fail", "unknown"]


class Estimate(TypedDict):
    """The least and the most that a value may be. Where an estimate may be None, that means "unknown"."""

    low: float
    high: float | None
    """None if `low` is only a lower bound."""


class Harm(TypedDict):
    """For how long one occurrence of a fault does one kind of harm."""

    name: str
    """A metric, such as "downtime", "in-doubt-time" or "convergence-time"."""
    seconds: Estimate | None
    """With a `low` of 0, the runs have seen no such harm."""
    regions: list[str]
    """The regions whose clients suffer for this long. It is empty if all regions do, or if the harm has no region."""
    grows: bool
    """Whether it may last as long as the fault."""


class CellThreshold(TypedDict):
    """One threshold of the budget, for the worst region and the real duration."""

    text: str
    metric: str
    result: CellVerdict


class DesignThreshold(CellThreshold):
    """A threshold "before faults" or "per year", which belongs to no cell."""

    why: str
    """One sentence on why the result is not "pass", or else empty."""


class ReviewCell(TypedDict):
    """One design under one fault. Each estimate covers all of its seeds, and the rest is that of the worst seed."""

    design: str
    fault: str
    verdict: CellVerdict
    why: str
    """One sentence on why the verdict is not "pass", or else empty."""
    option: str
    """The key that has made the cell unknown, such as "system.options.heartbeat_interval", or else empty."""
    advice: str
    """One sentence on what would decide an unknown cell, or else empty."""
    seeds: int
    """How many seeds the estimates cover. A long random timer needs more than the review has asked for."""
    failed_seeds: int
    failed_with_seeds: NotRequired[list[int]]
    """The seeds that `failed_seeds` counts. A review of an older chaosctl does not have them."""
    failed_checks: list[str]
    thresholds: list[CellThreshold]
    harms: list[Harm]
    """The first one is "downtime". It is empty if the cell could not be simulated."""
    failing_share: float
    """The ratio of all clients' requests that keep failing while the fault lasts, in its worst long stretch."""
    is_partial_outage: bool
    """Whether requests keep failing although no region stays down, so that "downtime" does not show it."""
    bad_minutes: Estimate | None
    """Of one occurrence: the failed requests, divided by the requests of a minute."""
    lost_writes: Estimate | None
    """Of one occurrence. A count from a thinned load is rough, so only its first digit means something."""
    rpo_s: Estimate | None
    """The time whose acknowledged writes are lost. It is 0 to 0 if none is, and has no `high` if all data is."""
    loses_all_data: bool | None
    permanent_damage: str | None
    """What is still wrong after the repair, and stays so, such as "money lost". It is empty if nothing is."""
    operator_command: str
    """What the operator did after `operator_delay`, such as "promote". It is empty if no operator acted."""
    simulated_s: list[float]
    """For how long the fault lasted in the runs, in ascending order."""
    skipped_s: float | None
    """The steady rest of the fault, which was not simulated. None if an older chaosctl has projected the cell."""
    seed: int
    file: str
    """The experiment file of the run that shows this cell best, relative to the review's folder."""
    command: str
    """The command that repeats that run."""
    run: str
    """The folder of that run, relative to the review's folder. It is empty unless the run was recorded."""


class Year(TypedDict):
    """What a design costs in a year. A sum is the mean of the seeds, and an unknown term makes it a lower bound."""

    bad_minutes: Estimate
    lost_writes: Estimate
    rpo_s: Estimate | None
    """The sum of the RPOs. None if writes are lost in a cell that has no RPO."""
    harms_s: dict[str, Estimate]
    """The sum of each harm, by its name."""
    availability: Estimate | None
    """The ratio of a year's requests that succeed, from each cell's worst seed to its best."""
    thresholds: list[DesignThreshold]
    """The thresholds of the budget that end in "per year"."""


class WriteLatency(TypedDict):
    """The latency of writes without a fault, in the region where it is worst."""

    p50_s: float
    p99_s: float
    region: str
    """It is empty if the design has no regions."""


class ReviewedDesign(TypedDict):
    """One row."""

    name: str
    pattern: str
    verdict: CellVerdict
    """The worst of its cells, its `thresholds` and those of its year. A design meets the budget if this is "pass"."""
    nodes: int | None
    write_latency: WriteLatency | None
    thresholds: list[DesignThreshold]
    """The thresholds of the budget that end in "before faults"."""
    load: dict[str, str]
    """The keys of its `[workload]`, with their values as TOML."""
    operator_delay_s: float | None
    has_transactions: bool
    commits_first: str
    """The service that commits an order before the others, such as "stock". It is empty if there is none."""
    cells: list[ReviewCell]
    """One for each of the review's faults, in their order."""
    year: Year


class ReviewedFault(TypedDict):
    """One column."""

    name: str
    kind: str
    per_year: float
    duration_s: float
    is_harmless: bool
    """Whether every design passes, without an outage, a failed request or a lost write, and no harm grows."""


class ReviewDocument(TypedDict):
    """The output of `compare --json` for a file whose faults have `per_year`."""

    schema: int
    name: str
    verdict: CellVerdict
    """The best of the designs' verdicts: a review passes if some design meets the budget."""
    exit_code: int
    is_interrupted: bool
    """After Ctrl-C, the cells that had not finished are unknown."""
    first_seed: int
    seeds: int
    budget: list[str]
    """The thresholds, as the file has them."""
    faults: list[ReviewedFault]
    designs: list[ReviewedDesign]
    two_faults_s: float
    """For how long two different faults are expected to overlap in a year. No cell includes that time."""
    folder: str
    headline: NotRequired[str]
    answer: NotRequired[str]
    """What the screen says below its `headline`."""

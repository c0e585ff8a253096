"""The screen of `chaosctl sweep`, which runs one experiment with many seeds.

    ✓ PASS  failover  ·  raft, 3 nodes, simulated
      20 of 20 seeds passed, with no write lost.
      At worst, 99.8 % of the requests succeeded, and the longest outage lasted 0.27–0.30 s.

    ✓ failover-time < 1s  0.28 s at worst
    ✓ 11 checks           no violation

                                 best        median         worst
      availability              100 %         100 %        99.8 %
      downtime            0.14–0.17 s   0.18–0.21 s   0.27–0.30 s

      Untested  20 seeds cannot rule out a bug that breaks up to 14 % of all runs.
      Worst     chaosctl run --simulate --seed 16 failover.toml

`explore` has the same document, and shares the parts that are about its runs (explore_screen.py).
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import chain
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from chaosctl.analysis.checks import DURABILITY
from chaosctl.analysis.verdict.thresholds import holds_in_each_region, threshold_of
from chaosctl.faults.wording import name_nodes
from chaosctl.recording.files.measurements import REGION_PREFIX, MeasuredValue, MetricKey
from chaosctl.recording.files.search_documents import LocalOutage, SeedGroup, SweepDocument, SweptThreshold
from chaosctl.recording.files.verdict_document import ThresholdResult, Verdict
from chaosctl.reports.details.anomalies import found_anomalies, main_anomaly
from chaosctl.reports.screen.blocks import GateLine, NextCommand, NoteLine, Screen, StepLine, ValueTable
from chaosctl.reports.screen.data_clause import data_clause, partial_reads_clause
from chaosctl.reports.screen.gate import NO_THRESHOLDS, injected_line, listed
from chaosctl.reports.screen.table import METRICS_BY_PHASE
from chaosctl.reports.screen.values import ALL_DATA_TEXT, NOT_MEASURED, WITHOUT_ISOLATED
from chaosctl.reports.searches.search_screen import (
    counted,
    experiment_command,
    headline_of_search,
    kept_run,
    report_command,
)
from chaosctl.reports.wording.metric_names import metric_noun
from chaosctl.reports.wording.numbers import TIMED_OUT, TIMED_OUT_AT_LIMIT, bounds_text, in_one_notation
from chaosctl.reports.wording.threshold_text import limits_on, missed_limit_text, threshold_text
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import as_clause, as_sentence, plural, printable, shell_argument

QUANTILES = ("min", "p5", "median", "p95", "max")

DAMAGE_METRICS = ("lost-writes", "stale-reads")
"""They get a row only if a seed had such damage, which need not fail a check."""

MAX_FAILED_CHECKS = 3
MAX_LOG_LINES = 12
"""Of the log that a run error quotes, we keep the last lines, where a traceback has its message."""


def sweep_screen(document: SweepDocument, folder: Path, *, show_all: bool = False) -> Screen:
    """Return the screen of a sweep. `show_all` adds every metric, and the seeds that did not pass."""
    has_no_limits = document["passed"] and not document["failed"] and not document["thresholds"]
    return Screen(
        headline=headline_of_search(document, "PASS", "FAIL"),
        answer=printable(trouble_answer(document, folder) or _passed_answer(document)),
        gate=[
            *gate_of_runs(document),
            *([NO_THRESHOLDS] if has_no_limits else []),
            injected_line(list(document["faults"])),
        ],
        table=_whole_table(document) if show_all else _table(document),
        steps=error_steps(document),
        notes=[*notes_on_runs(document, show_all=show_all), *_notes_on_seeds(document)],
        commands=[*worst_command(document), report_command(folder, "--all")],
    )


# The answer.


def trouble_answer(document: SweepDocument, folder: Path) -> str:
    """Return what has kept a search from passing, the gravest first, or "" if nothing has."""
    total = _runs_text(document, document["seeds"])
    if errors := error_groups(document):
        return f"{_count(errors):,} of {total} ended with an error. {_example(errors[0])}"
    if document["failed"]:
        return _failed_answer(document, folder, f"{document['failed']:,} of {total} failed")
    if document["is_interrupted"]:
        so_far = _undecided_damage(document, folder) or f"Of the {total} until then, none failed."
        return f"The search was interrupted. {so_far}"
    if _answer_quotes_unknown(document):
        return " ".join([f"{document['unknown_reasons'][0]}.", *map(_example, document["unknown"][:1])])
    if document["exit_code"] != ExitCode.PASSED:
        return f'The file expects the verdict "{document["expected"]}", but {document["passed"]:,} of {total} passed.'
    return ""


def _answer_quotes_unknown(document: SweepDocument) -> bool:
    """Return whether runs without a verdict are the gravest trouble of a search."""
    has_graver_trouble = error_groups(document) or document["failed"] or document["is_interrupted"]
    return bool(document["unknown_reasons"]) and not has_graver_trouble


def _undecided_damage(document: SweepDocument, folder: Path) -> str:
    """Return the damage in a run without a verdict, or "". Most checks cannot judge the run that Ctrl-C has ended."""
    for group in document["unknown"]:
        run = kept_run(folder, group["run"])
        if run and found_anomalies(run):
            return f"With seed {group['seeds'][0]}, {data_clause(run)}."
    return ""


def _failed_answer(document: SweepDocument, folder: Path, failed: str) -> str:
    if missed := _only_missed_threshold(document):
        metric = metric_noun(missed["worst"].metric, missed["unit"])
        limit = missed_limit_text(missed["worst"], missed["unit"])
        data = "" if _damage_metrics(document) else ", although no check found wrong data"
        return f"{failed}{data}. The {metric} was {_worst_value(document, missed)}, against a limit of {limit}."
    group = document["groups"][0]
    run = kept_run(folder, group["run"])
    if not (run and main_anomaly(run)):
        return f"{failed}. {_example(group)}"
    clients = "" if document["swarm"] else _clients_sentence(document)
    return f"{failed}: with seed {group['seeds'][0]}, {data_clause(run)}. {clients}".rstrip()


def _only_missed_threshold(document: SweepDocument) -> SweptThreshold | None:
    """Return the first threshold that a seed has missed, unless a check has failed too."""
    missed = [threshold for threshold in document["thresholds"] if threshold["failed"]]
    return missed[0] if missed and not document["failed_checks"] else None


def _example(group: SeedGroup) -> str:
    if group["fault"]:
        return f"{as_clause(group['claim'])} (the fault: {group['fault']})."
    return f"Seed {group['seeds'][0]}: {as_sentence(group['claim'])}"


def _passed_answer(document: SweepDocument) -> str:
    data = f"{document['passed']:,} of {_runs_text(document, document['seeds'])} passed"
    if damage := _damage_metrics(document):
        data += f", although {_damage_clause(document, damage[0])}"
    elif document["metrics"].get("fractured-reads/all", {}).get("max"):
        data += f": {partial_reads_clause('up to ' + _cell(document, 'fractured-reads/all', 'max'))}"
    elif document["passed_checks"]:
        data += ", with no write lost" if DURABILITY in document["passed_checks"] else ", and no check found wrong data"
    return f"{data}. {_clients_sentence(document)}".rstrip()


def _damage_clause(document: SweepDocument, metric: str) -> str:
    """Return the worst value of one of `DAMAGE_METRICS` in a sweep that has passed."""
    worst = _cell(document, f"{metric}/all", "max")
    if metric == "stale-reads":
        clause = f"{worst} of the reads were stale in the worst seed"
    else:
        clause = (
            f"the worst seed lost {worst} acknowledged {plural(document['metrics'][f'{metric}/all']['max'], 'write')}"
        )
    if document["unknown"]:  # The worst seed may be one without a verdict.
        return clause
    return f"{clause}, which the experiment allows"


def _clients_sentence(document: SweepDocument) -> str:
    """Return the worst downtime and the worst availability, which may come from different seeds."""
    metrics = document["metrics"]
    if "downtime/all" not in metrics or "availability/all" not in metrics:
        has_failover = "failover-time/all" in metrics
        return f"The slowest failover took {_cell(document, 'failover-time/all', 'max')}." if has_failover else ""
    share = _cell(document, "availability/all", "min")
    has_failures = metrics["availability/all"]["min"] < 1
    length = _cell(document, "downtime/all", "max")
    if local := document.get("local_outage"):
        return f"{_local_outage_sentence(document, local)} In the worst seed, {share} of the requests succeeded."
    if not metrics["downtime/all"]["max"]:
        return f"The system stayed up, and {share} of the requests succeeded in the worst seed."
    if region := document.get("worst_region"):
        return f"At worst, the region {region} was down for {length}, and {share} of all requests succeeded."
    if has_failures:
        return f"At worst, {share} of the requests succeeded, and the longest outage lasted {length}."
    return f"The longest downtime was {length}, but requests waited, and availability stayed at {share}."


def _local_outage_sentence(document: SweepDocument, local: LocalOutage) -> str:
    """Return the longest outage of only some clients, beside the downtime that leaves it out."""
    system, victims = "the system", f"the clients of {name_nodes(local['homes'])}"
    if local["is_minority"]:
        system, victims = "the majority", "the minority"
    length = _number(document, "downtime", "s", local["bounds"], is_open=local["is_lower_bound"])
    if not document["metrics"]["downtime/all"]["max"]:
        return f"{system.capitalize()} stayed up, but {victims} had an outage of {length} at worst."
    return f"At worst, {system} was down for {_cell(document, 'downtime/all', 'max')}, and {victims} for {length}."


# The gate.


def gate_of_runs(document: SweepDocument) -> list[GateLine]:
    """Return a line for each cause of failure and each threshold, and one for the checks that have passed."""
    total = _runs_text(document, document["seeds"])
    failed = Counter(document["failed_checks"]).most_common()
    lines = [GateLine(Verdict.FAIL, printable(name), f"failed in {count:,} of {total}") for name, count in failed]
    if len(lines) > MAX_FAILED_CHECKS + 1:
        others = [name for name, _count in failed[MAX_FAILED_CHECKS:]]
        lines[MAX_FAILED_CHECKS:] = [GateLine(Verdict.FAIL, f"{len(others)} more failed", listed(others))]
    lines += [threshold_line(document, threshold) for threshold in document["thresholds"] if threshold["is_tried"]]
    if unknown := document["unknown"]:
        lines.append(GateLine(Verdict.UNKNOWN, f"{_count(unknown):,} of {total}", "neither passed nor failed"))
    if passed := document["passed_checks"]:
        lines.append(GateLine(Verdict.PASS, counted(len(passed), "other check" if failed else "check"), "no violation"))
    return lines


def threshold_line(document: SweepDocument, threshold: SweptThreshold) -> GateLine:
    """Return the worst result that any run had, with its value."""
    name = printable(threshold_text(threshold["worst"], threshold["unit"]))
    if threshold["worst"].value is None or not threshold["worst"].samples:
        return GateLine(Verdict.UNKNOWN, name, NOT_MEASURED)
    value = _worst_value(document, threshold)
    if document.get("excludes_isolated_clients") and holds_in_each_region(threshold_of(threshold["worst"])):
        value += f", {WITHOUT_ISOLATED}"
    total = _runs_text(document, threshold["passed"] + threshold["failed"] + threshold["unknown"])
    if threshold["failed"]:
        return GateLine(Verdict.FAIL, name, f"{value}, missed in {threshold['failed']:,} of {total}")
    if threshold["unknown"]:
        return GateLine(Verdict.UNKNOWN, name, f"{value}, undecided in {threshold['unknown']:,} of {total}")
    return GateLine(Verdict.PASS, name, value)


def _worst_value(document: SweepDocument, threshold: SweptThreshold) -> str:
    """Return the value that is nearest to the limit, or furthest beyond it, as the table has it if possible."""
    worst = threshold["worst"]
    key = f"{worst.metric}/all"
    bounds = worst.bounds or [worst.value or 0] * 2
    region = _worst_region(document, worst)
    place = f" in {printable(region)}" if region else ""
    if document["metrics"].get(key, {}).get("all_data"):
        return f"{ALL_DATA_TEXT} at worst"
    if (spread := document["metrics"].get(key)) and not threshold["unknown"]:  # That has wider bounds.
        best, _median, last = _best_to_worst(spread)
        for quantile, words in ((last, "at worst"), (best, "at best")):  # A threshold may demand damage.
            if _is_extreme(worst, spread, quantile):
                return f"{_cell(document, key, quantile, TIMED_OUT_AT_LIMIT)}{place} {words}"
    number = _number(document, worst.metric, threshold["unit"], bounds, is_open=worst.is_lower_bound)
    return f"{number}{place} at worst"


def _is_extreme(worst: ThresholdResult, spread: Mapping[str, Any], quantile: str) -> bool:
    """Return whether a threshold's worst result is the table's "min" or "max", on a side where it has a limit."""
    limit = worst.max if quantile == "max" else worst.min
    highest = spread.get("upper_bounds", spread)["max"]
    if limit is None or highest < max(worst.bounds, default=0):
        return False
    if worst.result is Verdict.FAIL or not worst.bounds:
        return bool(spread[quantile] == worst.value)
    if quantile == "max":  # A result that has passed was chosen by the end of its range.
        return bool(highest == worst.bounds[-1])
    return bool(spread.get("lower_bounds", spread)["min"] == worst.bounds[0])


def _worst_region(document: SweepDocument, worst: ThresholdResult) -> str:
    """Return the region from which a threshold has got a downtime that all clients together never had, or ""."""
    if worst.metric != "downtime" or worst.side or worst.region:
        return ""
    if document["metrics"].get("downtime/all", {}).get("max") == worst.value:
        return document.get("worst_region", "")
    selection = MeasuredValue(None, phase=worst.phase, f=worst.f or "", fault=worst.fault or "")
    parts = chain.from_iterable(MetricKey.parse(name).slices for name in document["metrics"])
    regions = [part.removeprefix(REGION_PREFIX) for part in parts if part.startswith(REGION_PREFIX)]
    for region in dict.fromkeys(["", *regions]):
        spread = document["metrics"].get(str(MetricKey.of(worst.metric, replace(selection, region=region))))
        if spread and spread["max"] == worst.value:
            return region
    return ""


# The table.


def _table(document: SweepDocument) -> ValueTable | None:
    rows = []
    for metric in dict.fromkeys([*_damage_metrics(document), *METRICS_BY_PHASE, "downtime", *document["highlight"]]):
        if spread := document["metrics"].get(f"{metric}/all"):
            cells = [_cell(document, f"{metric}/all", quantile) for quantile in _best_to_worst(spread)]
            rows.append([printable(metric), *in_one_notation(cells)])
    return ValueTable(("best", "median", "worst"), rows) if rows else None


def _whole_table(document: SweepDocument) -> ValueTable | None:
    """Return every metric of the whole run, and of each side of a partition."""
    rows = []
    for key in document["metrics"]:
        metric, phase, slices = MetricKey.parse(key)
        is_total = phase == "all" and len(slices) == (1 if metric == "operations" else 0)  # Those are by outcome.
        if is_total or (phase == "faults" and slices in (("majority",), ("minority",))):
            rows.append([printable(" ".join([metric, *slices])), *(_cell(document, key, each) for each in QUANTILES)])
    return ValueTable(QUANTILES, rows) if rows else None


def _damage_metrics(document: SweepDocument) -> list[str]:
    return [metric for metric in DAMAGE_METRICS if document["metrics"].get(f"{metric}/all", {}).get("max")]


def _best_to_worst(spread: Mapping[str, Any]) -> tuple[str, str, str]:
    return ("max", "median", "min") if spread["better"] == "higher" else ("min", "median", "max")


def _cell(document: SweepDocument, key: str, quantile: str, timed_out: str = TIMED_OUT) -> str:
    """Return a quantile. `timed_out` is the text of a timeout, in which "{}" stands for its length."""
    spread = document["metrics"][key]
    if quantile in spread.get("all_data", ()):
        return ALL_DATA_TEXT
    bounds = [spread.get(side, spread)[quantile] for side in ("lower_bounds", "upper_bounds")]
    is_open = quantile in spread.get("at_least", ())
    number = _number(document, MetricKey.parse(key).metric, spread["unit"], bounds, is_open=is_open)
    return timed_out.format(number) if quantile in spread.get("timed_out", ()) else number


def _number(document: SweepDocument, metric: str, unit: str, bounds: list[float], *, is_open: bool) -> str:
    limits = limits_on(metric, (each["worst"] for each in document["thresholds"]))
    return bounds_text(bounds, unit, limits, is_open=is_open)


# The last lines.


def error_steps(document: SweepDocument) -> list[StepLine]:
    """Return the log that the commonest run error quotes. The answer has its first line."""
    if not document["errors"]:
        return []
    _claim, *log = document["errors"][0]["why"].split("\n")
    return [StepLine("", printable(line)) for line in log[-MAX_LOG_LINES:] if line]


def notes_on_runs(document: SweepDocument, *, show_all: bool) -> Iterator[NoteLine]:
    """Yield the notes that `sweep` and `explore` share. `show_all` adds each group of runs that did not pass."""
    if document["failed"]:
        yield from (NoteLine("Trouble", printable(text)) for text in document.get("unexcused", ()))
    if document["is_interrupted"] and document["runtime"] == "simulation":
        yield NoteLine("Resume", "Run the same command again.")
    if document["unknown"] and not show_all and not _answer_quotes_unknown(document):
        yield NoteLine("Unknown", printable(_example(document["unknown"][0])))
    yield from (NoteLine("Note", printable(text)) for text in document["notes"])
    if not show_all:
        return
    yield from notes_on_groups(document)
    for threshold in document["thresholds"]:
        if threshold["seed"] is not None:
            yield NoteLine("Worst", f"seed {threshold['seed']} for {threshold_line(document, threshold).name}")
    faults = ", ".join(f"{kind} {count:,}" for kind, count in document["faults"].items())
    yield NoteLine("Faults", printable(f"These had an effect: {faults or 'none'}."))
    work = f"Seeds from {document['first_seed']} took {document['wall_s']:,.0f} s"
    resumed = counted(document["earlier"], "resumed run")
    yield NoteLine("Work", f"{work}, with {resumed} and {counted(document['leader_changes'], 'leader change')}.")


def notes_on_groups(document: SweepDocument) -> Iterator[NoteLine]:
    """Yield a note for each group of runs that did not pass."""
    groups = (("Failed", document["groups"]), ("Error", error_groups(document)), ("Unknown", document["unknown"]))
    for label, of_label in groups:
        for group in of_label:
            yield NoteLine(label, _group_text(group))


def _group_text(group: SeedGroup) -> str:
    """Return the seeds of a group, and the reason of the first. The others have its cause, but not its numbers."""
    seeds = [str(seed) for seed in group["seeds"]]
    first = f'"{group["fault"]}"' if group["fault"] else f"seed {seeds[0]}"
    example = printable(f"With {first}: {group['why']} {group['run']}", limit=2000)
    if group["count"] == 1:
        return example
    if group["fault"]:
        return f"{group['count']:,} runs. {example}"
    return f"Seeds {', '.join(seeds)}. {example}"


def _notes_on_seeds(document: SweepDocument) -> Iterator[NoteLine]:
    if bounds := document["rate_between"]:
        yield NoteLine("Rate", f"With 95 % confidence, {bounds_text(bounds, 'share')} of all runs fail.")
    if (bound := document["rate_below"]) and not document["unknown"]:
        seeds = counted(document["passed"], "seed")
        yield NoteLine("Untested", f"{seeds} cannot rule out a bug that breaks up to {100 * bound:.2g} % of all runs.")
    if document["choices"]:
        yield NoteLine("Untested", "A sweep ignores the file's [swarm] table. `chaosctl explore` uses it.")


def worst_command(document: SweepDocument) -> Iterator[NextCommand]:
    """Yield the command for the seed that the answer tells, or else for the worst one."""
    group = next(iter(error_groups(document) or document["groups"] or document["unknown"]), document["worst"])
    if group is None:
        return
    label = "Worst" if group is document["worst"] else "Repeat"
    seed: int | None = group["seeds"][0]
    if missed := _only_missed_threshold(document):
        label, seed = "Worst", missed["seed"]
    if document["runtime"] == "simulation" and not document["swarm"]:
        yield experiment_command(label, document, "run", "--simulate", "--seed", seed)
    elif group["run"]:  # A seed alone repeats neither a run on processes nor one of `explore`.
        yield NextCommand(f"Seed {group['seeds'][0]}", printable(f"chaosctl report {shell_argument(group['run'])}"))


def error_groups(document: SweepDocument) -> list[SeedGroup]:
    """Return the seeds that a run error has ended, and then each one that crashed its worker."""
    died = document["died"].items()
    deaths = [
        SeedGroup(count=1, why=why, claim=why, cause="", seeds=[int(seed)], fault="", run="") for seed, why in died
    ]
    return document["errors"] + deaths


def _count(groups: list[SeedGroup]) -> int:
    return sum(group["count"] for group in groups)


def _runs_text(document: SweepDocument, count: int) -> str:
    """In `explore`, a seed does not identify a run."""
    return counted(count, "run" if document["swarm"] else "seed")

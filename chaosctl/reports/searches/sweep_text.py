"""Render the result of `chaosctl sweep` or `explore`, which run one experiment many times.

    ✓ PASS  raft-election-leader-crash  (as expected)
      0 of 3 seeds failed. With these faults, fewer than 63 % of all seeds fail (95 % confidence).
      Faults that had an effect: crash 3
      Leader changes: 3

    thresholds
      ✓ downtime below 0.5 s: 0.16 s with seed 2, the worst. Met by 3 of 3 seeds.

    metrics           min       p5   median      p95      max
    availability  87.55 %  87.55 %  87.86 %  88.23 %  88.23 %

Seeds that did not pass are listed above the metrics, grouped by their reason. A seed has the verdict "error" if an
error ended its run, and has "died" if it crashed the worker process that ran it. `explore` shows no metrics, because
each of its runs has other faults. `document["swarm"]` is true if the document comes from `explore`.

Metrics are keyed by name, phase and slice: "availability/faults/majority" is the availability during faults on the
majority side of a partition. The phase "all" is the whole run.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from chaosctl.experiment.values import toml_text
from chaosctl.recording.files.measurements import MetricKey
from chaosctl.recording.files.search_documents import FailureGroup, SeedGroup, SweepDocument, SweptThreshold
from chaosctl.reports.details.tables import threshold_name
from chaosctl.reports.searches import CLIENT_METRICS, INTERNAL_METRICS, Headline, search_headline
from chaosctl.reports.terminal.parts import wrap_text
from chaosctl.reports.wording.commands import rerun_command
from chaosctl.reports.wording.formatting import (
    CLIENT_KINDS,
    CLOSED_LOOP_NOTE,
    format_limits,
    format_measured,
    format_metric,
    join_nonempty,
    with_uncertainty,
)
from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import align_table, plural, printable, shell_argument, text_width, wrap_words

QUANTILES = ("min", "p5", "median", "p95", "max")

Spread = Mapping[str, Any]
"""One metric over all seeds: its "unit", and its value at each of the QUANTILES."""

NARROW_QUANTILES = ("min", "median", "max")
"""The columns of the metrics table if not all fit."""

MAX_REASONS = 8
"""How many groups of unknown seeds, or of run errors, the text lists."""

MAX_LOG_LINES = 12
"""How many lines the text quotes below a run error. It keeps the last ones, where a traceback has its message."""

MAX_SEEDS = 10
"""How many seeds the text names for each group."""


def render(document: SweepDocument, symbols: Symbols, width: int = 100) -> str:
    """Return the report, wrapped to about `width` columns."""
    lines = [str(headline(document, symbols))]
    lines += [f"  {line}" for line in summary(document)]
    lines.append(f"  Tested: {tested_line(document)}")
    for line in coverage(document):
        lines.append(wrap_text(f"  {line}", width, subsequent_indent="    "))
    lines += _threshold_lines(document, symbols, width)
    lines += seed_lines(document, width)
    lines += _metrics_table(document, width)
    return "\n".join(lines)


def headline(document: SweepDocument, symbols: Symbols) -> Headline:
    verdict = _overall_verdict(document)
    is_expected = document["as_expected"]
    return search_headline(verdict, document["experiment"], document["expected"], symbols, is_expected=is_expected)


def summary(document: SweepDocument) -> Iterator[str]:
    """Yield the sentences below the headline: the failure rate, and any reasons for an unknown verdict."""
    failures = f"{document['failed']:,} of {document['seeds']:,} seeds failed."
    if document["swarm"]:
        kinds = ", ".join(f"{count:,} with {kind}" for kind, count in document["runs"].items())
        runs = f"{document['seeds']:,} {plural(document['seeds'], 'run')}"
        yield f"{document['failed']:,} of {runs} failed. Tried: {kinds or 'nothing'}."
    elif document["rate_between"]:
        low, high = map(_format_rate, document["rate_between"])
        yield f"{failures} The failure rate is between {low} and {high} (95 % confidence)."
    elif document["rate_below"] is not None:
        bound = _format_rate(document["rate_below"])
        yield f"{failures} With these faults, fewer than {bound} of all seeds fail (95 % confidence)."
    else:
        yield failures

    yield from map(printable, document.get("unexcused", ()))
    if not document["failed"] or document["exit_code"] == ExitCode.UNKNOWN:
        yield from (f"No verdict: {printable(reason)}." for reason in document["unknown_reasons"])
    if document["is_interrupted"]:
        can_resume = document["runtime"] == "simulation"
        yield "Interrupted. To resume, run the same command again." if can_resume else "Interrupted."


def tested_line(document: SweepDocument) -> str:
    """Name the system under test, the runtime and the seeds."""
    seeds = f"seeds from {document['first_seed']}"
    if document["earlier"]:
        seeds += f", {document['earlier']:,} {plural(document['earlier'], 'run')} resumed"
    speed = document["seeds_per_s"]
    if document["swarm"]:
        seeds += f", {document['wall_s']:,.0f} s"
    elif speed is not None and speed >= 0.1:  # One decimal cannot show less.
        seeds += f", {speed:,.1f} seeds per second"
    clients = CLIENT_KINDS.get(document["client_kind"], "")
    return join_nonempty(", ", printable(document["system"]), clients, document["runtime"], seeds)


def coverage(document: SweepDocument) -> Iterator[str]:
    """Describe what the seeds exercised: their swarm choices, their faults, and the steps that never occurred."""
    yield from _thresholds_of_exploration(document)
    # After a failure, `explore` has stopped early, so there is no other coverage to judge.
    if document["swarm"] and document["failed"]:
        return
    if count := document["untried_single_faults"]:
        yield f"Not tried: {count:,} more single {plural(count, 'fault')}. More --time or --seeds tries more."
    yield from map(printable, document["notes"])
    if document["choices"] and document["swarm"]:
        choices = []
        for key, values in document["choices"].items():
            distinct = dict.fromkeys(map(toml_text, values))
            choices.append(f"{key} = {' or '.join(distinct)}")
        yield f"Each seed chose: {'; '.join(map(printable, choices))}"
    elif document["choices"]:
        yield "The table [swarm] of the file had no effect. It needs `chaosctl explore`."

    if not document["seeds"]:
        return
    yield faults_line(document)
    if "crash-all" in document["not_tolerated"] and "crash" not in document["faults"]:
        yield "No crash was tested. With fewer than 3 nodes, a pattern must tolerate crash-all to get any."
    if document["leader_changes"]:
        yield f"Leader changes: {document['leader_changes']:,}"
    for kind, names in document["never_occurred"].items():
        if names:
            yield f"{printable(kind.capitalize())} that never occurred: {', '.join(map(printable, names))}"
    if document["ordered_links"]:
        yield "Reordering was not tried, because the links keep their order (network.ordered)."
    if untried := document["not_tolerated"]:
        yield printable(f"Not added, because Pattern.tolerates does not name them: {', '.join(untried)}")


def faults_line(document: SweepDocument) -> str:
    faults = ", ".join(f"{printable(kind)} {count:,}" for kind, count in document["faults"].items())
    return f"Faults that had an effect: {faults or 'none'}"


def seed_lines(document: SweepDocument, width: int) -> Iterator[str]:
    """Yield the seeds that did not pass, in groups. Each group begins with an empty line."""
    yield from _failure_lines(document, width)
    yield from _reason_lines("seeds that could not be run", document["errors"], width)
    yield from _worker_crashes(document["died"], width)
    yield from _reason_lines("unknown", document["unknown"], width)


def seed_list(group: SeedGroup) -> str:
    """Return the first seeds of a group. If `explore` gave its first run a single fault, return that fault instead."""
    seeds = ", ".join(map(str, group["seeds"][:MAX_SEEDS]))
    if group["count"] > MAX_SEEDS:
        seeds += ", ..."
    return printable(group["fault"]) or seeds


def next_commands(document: SweepDocument, group: FailureGroup) -> dict[str, str]:
    """Return the commands for the first run of a group, by their purpose."""
    if not group["run"]:
        return {}
    run = shell_argument(group["run"])
    commands = {"next": f"chaosctl report {run}"}
    if document["swarm"]:
        options = ["--simulate"] if document["runtime"] == "simulation" else []
        commands["repeat"] = rerun_command(group["file"], *options)
        if "shrunk" not in document or document["shrunk"]["is_cut_short"]:
            commands["shrink"] = f"chaosctl shrink {run}"
    return commands


def _overall_verdict(document: SweepDocument) -> str:
    if document["died"] or document["errors"]:
        return "error"
    if document["failed"]:
        return "fail"
    if document["unknown_reasons"] or document["is_interrupted"] or not document["passed"]:
        return "unknown"
    return "pass"


def _failure_lines(document: SweepDocument, width: int) -> Iterator[str]:
    noun = "run" if document["swarm"] else "seed"
    for group in document["groups"]:
        yield from ("", f"{printable(group['violates'])}: {group['count']:,} {plural(group['count'], noun)} failed")
        for sentence in (group["why"], *group["details"]):
            yield from wrap_words(printable(sentence), width, prefix="  ", indent="  ")
        label = "fault" if group["fault"] else "seeds"
        yield f"  {label}  {seed_list(group)}"
        yield from (f"  {purpose:<6} {command}" for purpose, command in next_commands(document, group).items())


def _reason_lines(title: str, reasons: list[SeedGroup], width: int) -> Iterator[str]:
    if reasons:
        yield from ("", f"{title}: {sum(reason['count'] for reason in reasons):,}")
    for reason in reasons[:MAX_REASONS]:
        first = reason["fault"] or f"seed {reason['seeds'][0]}"
        indent = 10 * " "
        problem, *log_lines = reason["why"].split("\n")  # A run error quotes the logs of nodes below its first line.
        text = printable(f"{problem}  ({first})")
        yield from wrap_words(text, width, prefix=f"  {reason['count']:>6,}  ", indent=indent)
        for line in log_lines[-MAX_LOG_LINES:]:
            yield indent + printable(line)
        if reason["run"]:
            yield f"{indent}chaosctl report {shell_argument(reason['run'])}"
    if len(reasons) > MAX_REASONS:
        yield f"          and {len(reasons) - MAX_REASONS} more reasons: --json has them all"


def _worker_crashes(died: Mapping[str, str], width: int) -> Iterator[str]:
    if died:
        yield from ("", f"seeds that crashed their worker process: {len(died):,}")
    for seed, why in list(died.items())[:MAX_SEEDS]:
        yield f"  seed {seed}: {printable(why, width - 10)}"


def _format_rate(share: float) -> str:
    digits = 2 if share < 0.995 else 3  # With two digits, 100 would be 1e+02.
    return f"{100 * share:.{digits}g} %"


# Thresholds.


def threshold_label(threshold: SweptThreshold) -> str:
    """Return what a threshold demands, such as "availability (faults) at least 99 %"."""
    worst = threshold["worst"]
    limits = format_limits(worst.min, worst.max, threshold["unit"], strict=worst.strict)
    return printable(f"{threshold_name(worst)} {limits}")


def threshold_verdict(threshold: SweptThreshold) -> str:
    """Return the worst result that any seed had."""
    if threshold["failed"]:
        return "fail"
    return "unknown" if threshold["unknown"] or not threshold["passed"] else "pass"


def threshold_text(threshold: SweptThreshold) -> str:
    """Return the worst value with its seed, and how many seeds have met the threshold."""
    seeds = threshold["passed"] + threshold["failed"] + threshold["unknown"]
    counts = f"Met by {threshold['passed']:,} of {seeds:,} {plural(seeds, 'seed')}"
    if threshold["unknown"]:
        counts += f", unknown in {threshold['unknown']:,}"
    worst = threshold["worst"]
    if worst.value is None or not worst.samples:
        return f"not measured. {counts}."
    return printable(f"{format_measured(worst, threshold['unit'])} with seed {threshold['seed']}, the worst. {counts}.")


def shown_thresholds(document: SweepDocument) -> list[SweptThreshold]:
    """Return the thresholds that get a line with their worst seed. In `explore`, a seed does not identify a run."""
    return [] if document["swarm"] else document["thresholds"]


def _threshold_lines(document: SweepDocument, symbols: Symbols, width: int) -> Iterator[str]:
    if thresholds := shown_thresholds(document):
        yield from ("", "thresholds")
    for threshold in thresholds:
        prefix = f"  {symbols.verdicts[threshold_verdict(threshold)]} "
        text = f"{threshold_label(threshold)}: {threshold_text(threshold)}"
        yield from wrap_words(text, width, prefix=prefix, indent="    ")


def _thresholds_of_exploration(document: SweepDocument) -> Iterator[str]:
    if not document["swarm"]:
        return
    if tried := [threshold_label(each) for each in document["thresholds"] if each["is_tried"]]:
        yield f"Thresholds that were applied: {'; '.join(tried)}"
    if untried := [threshold_label(each) for each in document["thresholds"] if not each["is_tried"]]:
        yield f"Not tried: thresholds that apply only to the faults of `chaosctl run`: {'; '.join(untried)}"


# The table of metrics.


def main_metrics(metrics: Collection[str]) -> list[str]:
    """Select the whole-run keys of the default metrics, in display order."""
    keys = [f"{metric}/all" for metric in CLIENT_METRICS + INTERNAL_METRICS]
    return [key for key in keys if key in metrics]


def is_shown_in_html(key_text: str) -> bool:
    """Return whether the HTML report shows this key: a metric of the whole run, or of a partition's side."""
    key = MetricKey.parse(key_text)
    if key.phase != "all":
        return key.phase == "faults" and key.slices in (("majority",), ("minority",))
    if key.metric == "operations":
        return len(key.slices) == 1  # Operations are always split by outcome.
    return not key.slices


def metric_rows(
    metrics: Mapping[str, Spread], keys: Collection[str], quantiles: Sequence[str] = QUANTILES
) -> list[list[str]]:
    """Return the headings, and a row for each of the metrics `keys`."""
    rows = [["metrics", *quantiles]]
    for key in keys:
        metric = metrics[key]
        if not _is_always_zero(metric):
            rows.append([_metric_label(key), *(_quantile_text(metric, name) for name in quantiles)])
    return rows


def _quantile_text(metric: Spread, quantile: str) -> str:
    text = format_metric(metric[quantile], metric["unit"])
    upper_bound = metric.get("upper_bounds", {}).get(quantile, 0)
    return with_uncertainty(text, metric[quantile], upper_bound, is_lower_bound=quantile in metric.get("at_least", ()))


def _is_always_zero(metric: Spread) -> bool:
    """Return whether a metric was 0 with every seed. It then gets no row."""
    if "at_least" in metric or "upper_bounds" in metric:
        return False
    return all(metric[quantile] == 0 for quantile in QUANTILES)


def metrics_note(document: SweepDocument, keys: Collection[str]) -> str:
    """Return the note below the table: which metrics were always 0, and whether availability is a share of time."""
    labels = [_metric_label(key) for key in keys if _is_always_zero(document["metrics"][key])]
    sentences = [f"Zero with every seed: {', '.join(labels)}."] if labels else []
    if document["is_closed_loop"] and any(MetricKey.parse(key).metric == "availability" for key in keys):
        sentences.append(CLOSED_LOOP_NOTE)
    return " ".join(sentences)


def _metric_label(key_text: str) -> str:
    """Turn a key such as "availability/faults/majority" into a row label."""
    key = MetricKey.parse(key_text)
    phase = [] if key.phase == "all" else [key.phase]
    return printable(" ".join([key.metric, *phase, *key.slices]))


def _metrics_table(document: SweepDocument, width: int) -> Iterator[str]:
    """Yield a table of the main metrics."""
    metrics = document["metrics"]
    keys = main_metrics(metrics)
    if not keys:
        return
    lines = align_table(metric_rows(metrics, keys))
    if max(map(text_width, lines)) > width:
        lines = align_table(metric_rows(metrics, keys, NARROW_QUANTILES))
    yield from ("", *lines)
    if note := metrics_note(document, keys):
        yield from wrap_words(note, width)

    omitted = sum(map(_is_for_whole_run, metrics)) - len(keys)
    if omitted:
        yield f"{omitted} more metrics: --json or --html"


def _is_for_whole_run(key_text: str) -> bool:
    key = MetricKey.parse(key_text)
    return key.phase == "all" and not key.slices

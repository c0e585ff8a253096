"""Render a sweep's document as text: the verdict and failure rate, the failures, and the spread of the metrics.

A sweep runs one experiment with many seeds. With `--swarm`, each seed also draws its own faults and options. Metrics
are keyed by name, phase and slice, such as "availability/faults/majority".
"""

from collections.abc import Collection, Iterator, Mapping
from textwrap import fill
from typing import Any

from chaosctl.experiment.values import toml_text
from chaosctl.history.measurements import MetricKey
from chaosctl.history.search_documents import SeedGroup, SweepDocument
from chaosctl.reports.compare_text import COMMON, SPECIFIC
from chaosctl.reports.symbols import Symbols
from chaosctl.reports.words import Headline, amount, search_headline
from chaosctl.text import plural, printable, shell_argument

QUANTILES = ("min", "p5", "median", "p95", "max")

NARROW_QUANTILES = ("min", "median", "max")
"""The columns of the metrics table if not all fit."""

CELL_WIDTH = 13
NARROW_CELL_WIDTH = 11

MAX_REASONS = 8
"""Groups of unknown seeds, or of run errors, that the text lists."""

MAX_SEEDS = 10
"""Seeds that the text names for each group."""


def render(document: SweepDocument, symbols: Symbols, width: int = 100) -> str:
    """Return the report, wrapped to about `width` columns."""
    return "\n".join(
        [
            str(headline(document, symbols)),
            *(f"  {line}" for line in [*summary(document), tested(document), *coverage(document)]),
            *_groups(document, width),
            *_reasons("seeds that could not be run", document["broken"], width),
            *_worker_crashes(document["died"], width),
            *_reasons("unknown", document["unknown"], width),
            *_metrics_table(document["metrics"], width),
        ]
    )


def determinism(document: Mapping[str, Any], symbols: Symbols, width: int = 100) -> str:
    """Return the report of `--check-determinism`: how many seeds were repeatable, and the first difference."""
    differ, name = document["differ"], printable(document["experiment"])
    if differ:
        word = "fail"
    elif document["seeds"]:
        word = "pass"
    else:
        word = "unknown"

    same = f"{document['seeds'] - len(differ):,} of {document['seeds']:,} seeds gave the same result twice"
    lines = [f"{symbols.verdicts[word]} {word.upper()}  {name}: {same}"]
    if differ:
        first = differ[0]
        lines.append(f"  seed {first['seed']} first differs in {printable(first['place'])}")
        lines += [f"    {title:<7} {printable(first[title], width - 12)}" for title in ("before", "first", "second")]
        lines.append(f"  seeds that differ: {', '.join(str(entry['seed']) for entry in differ[:MAX_SEEDS])}")
    return "\n".join(lines)


def progress_line(experiment: str, counts: Mapping[str, int], seeds_per_s: float, simulated_s_per_s: float) -> str:
    """Return one line for the progress display. `counts` maps labels to numbers."""
    totals = ", ".join(f"{count:,} {what}" for what, count in counts.items())
    return f"{experiment}: {totals}; {seeds_per_s:,.1f} seeds/s, {simulated_s_per_s:,.0f} simulated s per second"


def headline(document: SweepDocument, symbols: Symbols) -> Headline:
    verdict, is_expected = _overall_verdict(document), document["as_expected"]
    return search_headline(verdict, document["experiment"], document["expected"], symbols, is_expected=is_expected)


def summary(document: SweepDocument) -> Iterator[str]:
    """Yield the sentences below the headline: the failure rate, and any reasons for an unknown verdict."""
    below = document["rate_below"]
    bound = "" if below is None else f" The failure rate is below {_percent(below)} (95 % confidence)."
    if document["rate_between"]:
        low, high = map(_percent, document["rate_between"])
        bound = f" The failure rate is between {low} and {high} (95 % confidence)."
    yield f"{document['failed']:,} of {document['seeds']:,} seeds failed.{bound}"
    for reason in document["unknown_reasons"]:
        yield f"No verdict: {printable(reason)}."
    if document["is_interrupted"]:
        yield "Interrupted. To resume, run the same command again."


def tested(document: SweepDocument) -> str:
    """Name the system under test, the runtime and the seeds."""
    seeds = f"seeds from {document['first_seed']}"
    if document["swarm"]:
        seeds += " with random faults"
    if document["earlier"]:
        seeds += f", {document['earlier']:,} of them earlier"
    speed = document["seeds_per_s"]
    if speed is not None and speed >= 0.1:
        seeds += f", {speed:,.1f} seeds per second"
    return f"Tested: {printable(document['system'])}, {document['runtime']}, {seeds}"


def coverage(document: SweepDocument) -> Iterator[str]:
    """Describe what the seeds exercised: their swarm choices, the median run, and events that never happened."""
    if document["choices"] and document["swarm"]:
        choices = (f"{key} = {' or '.join(map(toml_text, values))}" for key, values in document["choices"].items())
        yield f"Each seed chose: {printable('; '.join(choices))}"
    elif document["choices"]:
        yield "The table [swarm] of the file had no effect. It needs --swarm."
    medians = document["medians"]
    if medians["hit"] is None:
        return
    nouns = {"hit": "fault", "lost": "lost message", "leaders": "new leader"}
    counts = [f"{count:g} {plural(count, noun)}" for key, noun in nouns.items() if (count := medians[key])]
    yield f"Median run: {', '.join(counts) or 'no fault'}"
    never = [printable(name) for name, event in document["sometimes"].items() if not event["seeds"]]
    if never and document["swarm"]:
        yield f"Never happened: {', '.join(never)}"


def main_metrics(metrics: Collection[str]) -> list[str]:
    """Select the whole-run keys of the default metrics, in display order."""
    return [name for metric in COMMON + SPECIFIC if (name := f"{metric}/all") in metrics]


def is_shown(name: str) -> bool:
    """Return whether the HTML report shows this key: a metric of the whole run, or of a partition's side."""
    key = MetricKey.parse(name)
    if key.phase != "all":
        return key.phase == "faults" and key.slices in (("majority",), ("minority",))
    if key.metric == "operations":
        return len(key.slices) == 1  # Operations are always split by outcome.
    return not key.slices


def label(name: str) -> str:
    """Turn a key such as "availability/faults/majority" into a row label."""
    key = MetricKey.parse(name)
    phase = [] if key.phase == "all" else [key.phase]
    return " ".join([key.metric, *phase, *key.slices])


def _overall_verdict(document: SweepDocument) -> str:
    if document["died"] or document["broken"]:
        return "broken"
    if document["failed"]:
        return "fail"
    return "unknown" if document["unknown_reasons"] or not document["passed"] else "pass"


def _groups(document: SweepDocument, width: int) -> Iterator[str]:
    for group in document["groups"]:
        seeds = ", ".join(map(str, group["seeds"][:MAX_SEEDS])) + (", ..." if group["count"] > MAX_SEEDS else "")
        yield from ("", f"{printable(group['violates'])}: {group['count']:,} seeds failed")
        yield fill(printable(group["why"]), width, initial_indent="  ", subsequent_indent="  ")
        yield f"  seeds  {seeds}"
        if group["run"]:
            yield f"  next   chaosctl report {shell_argument(group['run'])}"


def _reasons(title: str, reasons: list[SeedGroup], width: int) -> Iterator[str]:
    if reasons:
        yield from ("", f"{title}: {sum(reason['count'] for reason in reasons):,}")
    for reason in reasons[:MAX_REASONS]:
        text = f"{printable(reason['why'])}  (seed {reason['seeds'][0]})"  # Not shortened: it ends with advice.
        yield fill(text, width, initial_indent=f"  {reason['count']:>6,}  ", subsequent_indent=10 * " ")
    if len(reasons) > MAX_REASONS:
        yield f"          and {len(reasons) - MAX_REASONS} more reasons: --json has them all"


def _worker_crashes(died: Mapping[str, str], width: int) -> Iterator[str]:
    if died:
        yield from ("", f"seeds that ended their worker process: {len(died):,}")
    for seed, why in list(died.items())[:MAX_SEEDS]:
        yield f"  seed {seed}: {printable(why, width - 10)}"


def _metrics_table(metrics: Mapping[str, Mapping[str, Any]], width: int) -> Iterator[str]:
    """Yield a table of the main metrics. Each entry of `metrics` has a "unit" and a value for each of QUANTILES."""
    shown = main_metrics(metrics)
    if not shown:
        return
    label_width = max(len("metrics"), *(len(label(name)) for name in shown))
    is_narrow = label_width + CELL_WIDTH * len(QUANTILES) > width
    quantiles = NARROW_QUANTILES if is_narrow else QUANTILES
    cell_width = NARROW_CELL_WIDTH if is_narrow else CELL_WIDTH

    def line(title: str, cells: Collection[str]) -> str:
        return title.ljust(label_width) + "".join(cell.rjust(cell_width) for cell in cells)

    yield ""
    yield line("metrics", quantiles)
    for name in shown:
        metric = metrics[name]
        yield line(label(name), [amount(metric[quantile], metric["unit"]) for quantile in quantiles])

    more = sum(name.endswith("/all") for name in metrics) - len(shown)
    if more:
        yield f"{more} more metrics: --json or --html"


def _percent(share: float) -> str:
    digits = 2 if share < 0.995 else 3  # With two digits, 100 would be 1e+02.
    return f"{100 * share:.{digits}g} %"

"""The HTML page of `chaosctl sweep`, which runs one experiment with many seeds.

It is rendered from the sweep's JSON document. From the top, it has:

- the failures, grouped by the checks that failed, each with a link to the page of one such run;
- the seeds without a verdict, because their run ended in an error or its result was unknown;
- a box plot for each metric, which shows how far it spreads over the seeds;
- the rare events that the protocol should sometimes show, with the number of seeds that had each.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from chaosctl.analysis.history.files.search_documents import SweepDocument
from chaosctl.reports.formatting import format_metric
from chaosctl.reports.html.search_page import (
    WORST_RUN_NOTE,
    BoxPlot,
    Header,
    Picture,
    RunLink,
    Table,
    axis_end_for,
    axis_labels,
    axis_position,
    count_bar,
    render_search_page,
)
from chaosctl.reports.searches import sweep_text
from chaosctl.reports.symbols import UNICODE
from chaosctl.support.text import printable, shell_argument

MAX_LISTED_SEEDS = 10


BOX_PLOT_NOTE = "Line: minimum to maximum. Box: 5th to 95th percentile. Blue mark: median."


def sweep_page(document: SweepDocument, runs: Mapping[str, RunLink]) -> str:
    """Return the page of a sweep.

    `runs` has a link for each group of failures, keyed by its failed checks (`violates`). If no seed failed, it has one
    link to the worst run, keyed by its label.
    """
    header = Header(
        headline=sweep_text.headline(document, UNICODE),
        exit_code=document["exit_code"],
        lines=[*sweep_text.summary(document), *sweep_text.coverage(document)],
        tested=sweep_text.tested_line(document),
    )
    if document["groups"]:
        examples = _failures_table(document, runs)
    else:
        examples = Table("Single run", heads=(), rows=list(runs.items()), note=WORST_RUN_NOTE)
    return render_search_page("sweep", header, [examples, _undecided_table(document), *_sweep_pictures(document)])


def _failures_table(document: SweepDocument, runs: Mapping[str, RunLink]) -> Table:
    rows = []
    commands = []
    for group in document["groups"]:
        checks = group["violates"]
        count = f"{group['count']:,}"
        rows.append((printable(checks), count, _seed_list(group["seeds"]), runs[checks], printable(group["why"])))
        commands.append(f"chaosctl report {shell_argument(group['run'])}" if group["run"] else "")
    return Table("Failures", ("failed checks", "number", "seeds", "report", "reason"), rows, commands=commands)


def _undecided_table(document: SweepDocument) -> Table:
    groups = document["broken"] + document["unknown"]
    rows = [(f"{group['count']:,}", _seed_list(group["seeds"]), printable(group["why"])) for group in groups]
    return Table("Seeds without a verdict", ("number", "seeds", "reason"), rows)


def _seed_list(seeds: Sequence[int]) -> str:
    listed = ", ".join(map(str, seeds[:MAX_LISTED_SEEDS]))
    return f"{listed}, ..." if len(seeds) > MAX_LISTED_SEEDS else listed


def _sweep_pictures(document: SweepDocument) -> Iterator[Picture]:
    """Yield the spread of the main metrics, that of the others, and how often rare events happened."""
    metrics = document["metrics"]
    names = [name for name in metrics if sweep_text.is_shown_in_html(name)]
    main_names = sweep_text.main_metrics(names)
    other_names = [name for name in names if name not in main_names]
    for title, keys in (("Metrics: spread over the seeds", main_names), ("More metrics", other_names)):
        plots = [_metric_box_plot(key, metrics[key]) for key in keys if not sweep_text.is_always_zero(metrics[key])]
        note = f"{BOX_PLOT_NOTE} {sweep_text.zeros_note(metrics, keys)}".rstrip()
        yield Picture(title, plots, "spreads", note, is_folded=keys is other_names)

    events = document["sometimes"]
    bars = [count_bar(printable(name), event["seeds"], of=document["seeds"]) for name, event in events.items()]
    yield Picture("Events: number of seeds in which they happened", bars, "bars", is_folded=True)


def _metric_box_plot(name: str, metric: Mapping[str, Any]) -> BoxPlot:
    """Return the box plot of one metric over the seeds of a sweep."""
    unit = metric["unit"]
    text = format_metric(metric["median"], unit)
    lowest = format_metric(metric["min"], unit)
    highest = format_metric(metric["max"], unit)
    if lowest != highest:
        text += f" ({lowest} to {highest})"

    axis_end = axis_end_for(metric["max"], unit)
    return BoxPlot(
        label=printable(sweep_text.metric_label(name)),
        low=axis_position(metric["min"], axis_end),
        inner_low=axis_position(metric["p5"], axis_end),
        middle=axis_position(metric["median"], axis_end),
        inner_high=axis_position(metric["p95"], axis_end),
        high=axis_position(metric["max"], axis_end),
        text=text,
        axis=axis_labels(axis_end, unit),
    )

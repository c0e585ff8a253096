"""The HTML page of `chaosctl sweep` and `explore`, which run one experiment many times.

It is rendered from the sweep's JSON document. From the top, it has:

- the thresholds, each with its worst seed;
- the failures, grouped by the checks that failed, each with a link to the page of one such run;
- the seeds without a verdict, because their run ended in an error or its result was unknown;
- how far each metric spreads over the seeds.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path

from chaosctl.recording.files.run_lookup import runs_of
from chaosctl.recording.files.search_documents import SweepDocument
from chaosctl.reports.html.search_page import (
    WORST_RUN_NOTE,
    Header,
    RunLink,
    TitledTable,
    render_search_page,
    write_run_page,
)
from chaosctl.reports.searches import sweep_text
from chaosctl.reports.wording.commands import rerun_command
from chaosctl.reports.wording.symbols import UNICODE
from chaosctl.support.text import printable

SHRUNK = "the smallest run"
"""The key of the link to the run to which `explore` has shrunk its failure."""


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
    worst = TitledTable(
        "Single run", heads=(), rows=[] if document["groups"] else list(runs.items()), note=WORST_RUN_NOTE
    )
    tables = [_threshold_table(document), *failure_tables(document, runs), worst, undecided_table(document)]
    tables += _metric_tables(document)
    return render_search_page("exploration" if document["swarm"] else "sweep", header, tables)


def failed_runs(document: SweepDocument, search_folder: Path) -> Mapping[str, RunLink]:
    """Write a page for each failed run that still exists, and return the links by the checks that failed.

    We look for the runs beside `search_folder`, and not at their recorded paths, because results may have been moved.
    """
    runs = {run.name: run for run in runs_of(search_folder.parent)}
    kept = {group["violates"]: runs.get(Path(group["run"]).name) for group in document["groups"]}
    if "shrunk" in document:
        kept[SHRUNK] = runs.get(Path(document["shrunk"]["run"]).name)
    return {checks: write_run_page(run, search_folder) for checks, run in kept.items() if run}


def failure_tables(document: SweepDocument, runs: Mapping[str, RunLink]) -> Iterator[TitledTable]:
    rows = []
    commands: list[tuple[str, str]] = []
    for group in document["groups"]:
        checks = group["violates"]
        count = f"{group['count']:,}"
        link = runs.get(checks, "-")
        reason = printable(" ".join([group["why"], *group["details"]]))
        rows.append((printable(checks), count, sweep_text.seed_list(group), link, reason))
        commands += sweep_text.next_commands(document, group).items()
    if shrunk := document.get("shrunk"):
        checks = printable(", ".join(shrunk["violates"]))
        rows.append((checks, "", SHRUNK, runs.get(SHRUNK, "-"), printable(shrunk["why"])))
        commands.append(("repeat the smallest run", rerun_command(shrunk["file"], "--simulate")))
    yield TitledTable("Failures", ("failed checks", "number", "seeds or fault", "report", "reason"), rows)
    yield TitledTable("Commands", (), commands)


def undecided_table(document: SweepDocument) -> TitledTable:
    groups = document["errors"] + document["unknown"]
    rows = [(f"{group['count']:,}", sweep_text.seed_list(group), printable(group["why"])) for group in groups]
    rows += [("1", printable(seed), printable(why)) for seed, why in document["died"].items()]
    return TitledTable("Seeds without a verdict", ("number", "seeds", "reason"), rows)


def _threshold_table(document: SweepDocument) -> TitledTable:
    rows = []
    for threshold in sweep_text.shown_thresholds(document):
        verdict = sweep_text.threshold_verdict(threshold)
        rows.append((sweep_text.threshold_label(threshold), verdict, sweep_text.threshold_text(threshold)))
    return TitledTable("Thresholds", ("threshold", "result", "worst seed"), rows)


def _metric_tables(document: SweepDocument) -> Iterator[TitledTable]:
    """Yield the spread of the main metrics, and that of the others."""
    metrics = document["metrics"]
    main_keys = sweep_text.main_metrics(metrics)
    other_keys = [key for key in metrics if sweep_text.is_shown_in_html(key) and key not in main_keys]
    for title, keys in (("Metrics: spread over the seeds", main_keys), ("More metrics", other_keys)):
        heads, *rows = sweep_text.metric_rows(metrics, keys)
        note = sweep_text.metrics_note(document, keys)
        yield TitledTable(title, heads, rows, note, "numbers", is_folded=keys is other_keys)

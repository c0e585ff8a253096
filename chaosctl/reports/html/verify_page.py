"""The HTML page of `chaosctl verify`: the steps of a violation, or else how far the search has looked."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from chaosctl.recording.files.run_lookup import runs_of
from chaosctl.recording.files.search_documents import VerifyDocument
from chaosctl.reports.html.search_page import Header, TitledTable, render_search_page, write_run_page
from chaosctl.reports.html.sweep_page import failed_runs, failure_tables, undecided_table
from chaosctl.reports.searches import verify_text
from chaosctl.reports.wording.symbols import UNICODE
from chaosctl.support.text import printable


def verify_page(document: VerifyDocument, folder: Path) -> str:
    """Return the page of the search in `folder`. Also write a page for each of its failed runs that still exists."""
    lines = list(verify_text.summary(document))
    if swarm := document["swarm"]:
        lines.append(verify_text.swarm_line(swarm))
    header = Header(
        headline=verify_text.headline(document, UNICODE),
        exit_code=document["exit_code"],
        lines=lines,
        tested=verify_text.tested_line(document),
    )
    return render_search_page("verify", header, _tables(document, folder))


def _tables(document: VerifyDocument, folder: Path) -> Iterator[TitledTable]:
    if violation := document["counterexample"]:
        runs = [run for run in runs_of(folder.parent) if run.name == Path(violation["run"]).name]
        checks = printable(", ".join(violation["violates"]))
        rows = [(checks, replace(write_run_page(run, folder), text="diagram and evidence")) for run in runs]
        yield TitledTable("Counterexample", ("failed checks", "report"), rows)
        yield TitledTable("Steps", (), list(verify_text.step_rows(violation)))
        commands = verify_text.next_commands(violation)
        yield TitledTable("Next", (), list(commands.items()))
    elif verify_text.shows_bounds(document):
        headings, *bounds = verify_text.bounds_table(document)
        yield TitledTable("Completed bounds", headings, bounds, kind="numbers")
        yield TitledTable("What they cover", (), list(verify_text.coverage_rows(document)))
    if table := document.get("table"):
        yield TitledTable("Next", (), [("For a pass", verify_text.TABLE_ADVICE)], commands=[table])
    if swarm := document["swarm"]:
        yield from failure_tables(swarm, failed_runs(swarm, folder))
        yield undecided_table(swarm)

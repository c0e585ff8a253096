"""The HTML page of `chaosctl explore`, which tries one fault after another at each message and each step of a node.

It is rendered from the command's JSON document. That document calls each tried fault, or pair of faults, a schedule,
and one that failed a counterexample. A site is where a fault hit, such as the message "prepare n1->n2". The page says
"place" for it.

The page has a table of the failures, each with the command that repeats it, and two bar charts by place.
"""

from collections.abc import Iterator

from chaosctl.analysis.history.files.search_documents import ExploreDocument
from chaosctl.reports.html.search_page import MAX_ROWS, Bar, BarChart, Header, Table, count_bar, render_search_page
from chaosctl.reports.searches import explore_text
from chaosctl.reports.wording.commands import rerun_command
from chaosctl.reports.wording.symbols import UNICODE
from chaosctl.support.text import printable

PLACES_NOTE = "A place is a message, or a step of a node: pre is before the step, and post after it."


def explore_page(document: ExploreDocument) -> str:
    """Return the page of an exploration: its failures, and how many faults were tried and failed at each place."""
    header = Header(
        headline=explore_text.headline(document, UNICODE),
        exit_code=document["exit_code"],
        lines=list(explore_text.summary(document)),
        tested=explore_text.tested_line(document),
    )
    return render_search_page("exploration", header, [_failure_table(document), *_site_charts(document)])


def _failure_table(document: ExploreDocument) -> Table:
    rows = []
    commands = []
    for example in document["counterexamples"][:MAX_ROWS]:
        checks = ", ".join(map(printable, example["violates"]))
        rows.append((printable(example["faults"]), checks, printable(example["why"])))
        commands.append(rerun_command(example["file"], "--simulate") if example["file"] else "")
    return Table("Failures, the fewest faults first", ("faults", "failed checks", "reason"), rows, commands=commands)


def _site_charts(document: ExploreDocument) -> Iterator[BarChart]:
    """Yield two bar charts: how many faults failed at each place, and how many were tried there.

    A bar of the first is a share of the faults at its own place. The bars of the second share one scale. The second
    starts collapsed unless it is the only one.
    """
    sites = sorted(document["sites"], key=lambda site: -site["counterexamples"])[:MAX_ROWS]
    most_schedules = max((site["schedules"] for site in sites), default=1)
    tried_bars = []
    failed_bars = []
    for site in sites:
        label = printable(site["site"])
        tried_bars.append(Bar(label, site["schedules"], of=most_schedules, text=f"{site['schedules']:,}"))
        if site["counterexamples"]:
            failed_bars.append(count_bar(label, site["counterexamples"], of=site["schedules"], is_bad=True))

    legend = f"How many of the tried faults failed. {PLACES_NOTE}"
    yield BarChart("Failures by place of the fault", failed_bars, legend)
    legend = f"{len(sites):,} of {len(document['sites']):,} places, those with failures first. {PLACES_NOTE}"
    yield BarChart("Tried faults by place", tried_bars, legend, is_folded=bool(failed_bars))

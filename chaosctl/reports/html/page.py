"""The page of one run: the verdict, operations and availability over time, the evidence, and the metrics."""

from functools import cache
from pathlib import Path
from typing import Any

from jinja2 import Environment, FileSystemLoader, StrictUndefined
from markupsafe import Markup

from chaosctl.history.folder import StoredRun
from chaosctl.history.phases import Phases
from chaosctl.reports import baseline_text, summary
from chaosctl.reports.drawing import drawing_of
from chaosctl.reports.evidence import evidence
from chaosctl.reports.html import plots, timeline
from chaosctl.reports.html.messages import lamports
from chaosctl.reports.html.timeline import MAX_BANDS, Scale, bands
from chaosctl.reports.lanes import MOST_DRAWN
from chaosctl.reports.story import story_of
from chaosctl.reports.symbols import UNICODE
from chaosctl.text import printable

HERE = Path(__file__).parent

MOST_AT_ONCE = 8
"""Operations of a contradiction that a page, or a sheet of paper, has room for; the picture of more is folded away."""


def render(run: StoredRun) -> str:
    """Return the page of a run, whole: whatever a node or a file wrote stays text in it."""
    phases = Phases.of(run.recording)
    scale = Scale(0, max(1, phases.end_ns))
    story = story_of(run, view="--transcript")
    title = f"{story.word}: {story.name}"
    if run.baseline is not None and run.is_worse:
        title = f"fail: {baseline_text.title(run.baseline)}"
    return fill(
        "run.html.j2",
        title=title,
        baseline_text=baseline_text,
        run=run,
        story=story,
        summary=summary,
        symbols=UNICODE,
        scale=scale,
        bands=bands(phases, scale),
        bands_left_out=max(0, len(phases.occurrences) - MAX_BANDS),
        operations=plots.latency_plot(run.recording, scale),
        availability=plots.availability_rows(run.recording, scale),
        nodes=timeline.nodes(run, phases, scale),
        evidence=_evidence(run, phases),
        folder=printable(str(run.folder)),
    )


def fill(template: str, **values: Any) -> str:
    """Return a template filled in; every text is escaped but what this package itself brings along."""
    return _environment().get_template(template).render(**values)


@cache
def _environment() -> Environment:
    environment = Environment(
        loader=FileSystemLoader(HERE / "templates"),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    for name, path in (
        ("page_css", "templates/page.css"),
        ("page_js", "templates/page.js"),
    ):
        environment.globals[name] = Markup((HERE / path).read_text(encoding="utf-8"))  # noqa: S704 - our own files.
    return environment


def _markup(svg: str | None) -> Markup | None:
    return None if svg is None else Markup(svg)  # noqa: S704 - a drawing escapes all that it shows.


def _evidence(run: StoredRun, phases: Phases) -> list[dict[str, Any]]:
    """Return what there is to see of each check that did not pass: sentences, the contradiction, the messages."""
    found = []
    for one in evidence(run, UNICODE):
        drawn, whole = (drawing_of(run.recording, one.result, most) for most in (MOST_AT_ONCE, MOST_DRAWN))
        found.append(
            {
                "told": one,
                "drawing": _markup(drawn),
                "whole": _markup(whole) if whole != drawn else None,
                "lamports": lamports(run, one.result, phases, one.decisive_ns) if one.valid == "fail" else [],
            }
        )
    return found

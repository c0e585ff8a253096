"""The page of one run: the verdict, operations and availability over time, the evidence, and the metrics."""

from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from jinja2 import Environment, FileSystemLoader, StrictUndefined
from markupsafe import Markup

from chaosctl.errors import ExitCode
from chaosctl.history.exploration import Exploration, read_exploration
from chaosctl.history.folder import StoredRun
from chaosctl.history.phases import Phases
from chaosctl.history.request_flow import failed_request
from chaosctl.reports import baseline_text, findings_text, summary
from chaosctl.reports.drawing import drawing_of
from chaosctl.reports.evidence import Explanation, evidence
from chaosctl.reports.html import plots, timeline
from chaosctl.reports.html.messages import Lamport, lamports
from chaosctl.reports.html.sequence import sequence_diagram
from chaosctl.reports.html.timeline import MAX_BANDS, Scale, bands
from chaosctl.reports.story import story_of
from chaosctl.reports.symbols import UNICODE
from chaosctl.text import printable

HERE = Path(__file__).parent

MAX_PREVIEW_OPERATIONS = 8
"""A drawing of this size fits on the page. The full drawing is in a collapsed section."""


def render(run: StoredRun) -> str:
    """Return the self-contained HTML page of a run. If `explore` made the run, the page has its findings."""
    exploration = read_exploration(run.folder)
    return _run_page(run) if exploration is None else _findings_page(exploration, run.folder)


def fill(template: str, **values: Any) -> str:
    """Render a template. All values are escaped, unless they are `Markup`."""
    return _environment().get_template(template).render(**values)


def tone_of(verdict: str, exit_code: int) -> str:
    """Return the CSS class for the verdict of a search. An expected failure is neither green nor red."""
    if exit_code == ExitCode.PASSED:
        return "expected" if verdict == "fail" else "pass"
    return "unknown" if exit_code == ExitCode.UNKNOWN else "fail"


def _run_page(run: StoredRun) -> str:
    phases = Phases.of(run.recording)
    scale = Scale(0, max(1, phases.end_ns))
    story = story_of(run, view="--transcript")
    title = f"{story.word}: {story.name}"
    if run.baseline is not None and run.is_worse:
        title = f"fail: {baseline_text.title(run.baseline)}"
    flow = failed_request(run)
    return fill(
        "run.html.j2",
        title=title,
        baseline_text=baseline_text,
        run=run,
        story=story,
        request=sequence_diagram(flow) if flow else None,
        summary=summary,
        symbols=UNICODE,
        scale=scale,
        bands=bands(phases, scale),
        bands_left_out=max(0, len(phases.occurrences) - MAX_BANDS),
        operations=plots.latency_plot(run.recording, scale),
        availability=plots.availability_rows(run.recording, scale),
        nodes=timeline.nodes(run, phases, scale),
        evidence=[_check_section(run, phases, check) for check in evidence(run, UNICODE)],
        folder=printable(str(run.folder)),
    )


def _findings_page(exploration: Exploration, folder: Path) -> str:
    headline = findings_text.headline(exploration, UNICODE)
    return fill(
        "findings.html.j2",
        title=f"exploration: {headline}",
        headline=headline,
        tone=tone_of(exploration.verdict, exploration.exit_code),
        exploration=exploration,
        diagrams=[sequence_diagram(finding.flow_in(folder)) for finding in exploration.findings],
        text=findings_text,
        symbols=UNICODE,
        folder=str(folder),
    )


@cache
def _environment() -> Environment:
    environment = Environment(
        loader=FileSystemLoader(HERE / "templates"),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters["printable"] = printable
    for name, path in (
        ("page_css", "templates/page.css"),
        ("page_js", "templates/page.js"),
    ):
        environment.globals[name] = Markup((HERE / path).read_text(encoding="utf-8"))  # noqa: S704 - our own files.
    return environment


def _markup(svg: str | None) -> Markup | None:
    return None if svg is None else Markup(svg)  # noqa: S704 - a drawing escapes all that it shows.


class _CheckSection(NamedTuple):
    """The part of the page for a check that did not pass. `whole` is set if `drawing` omits operations."""

    explanation: Explanation
    drawing: Markup | None
    whole: Markup | None
    lamports: list[Lamport]


def _check_section(run: StoredRun, phases: Phases, check: Explanation) -> _CheckSection:
    preview = drawing_of(run.recording, check.result, MAX_PREVIEW_OPERATIONS)
    whole = drawing_of(run.recording, check.result)
    # The messages around one moment mostly belong to other requests. `effects` has the sequence diagram instead.
    has_lamports = check.valid == "fail" and check.name != "effects"
    return _CheckSection(
        explanation=check,
        drawing=_markup(preview),
        whole=_markup(whole) if whole != preview else None,
        lamports=lamports(run, check.result, phases, check.decisive_ns) if has_lamports else [],
    )

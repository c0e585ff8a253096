"""The sequence diagram of a run: one model for every kind of system, drawn as text and as SVG.

             client      n1            n2
                         manager       participant
    0.200 s  ├─transfer─►│             │
    0.201 s  │           ├──prepare───►│
    0.203 s  │           │◄─vote yes───┤
    0.204 s  │           ✗ crash       │

`scene` chooses the part of a run on nodes, with the help of `threads`. `nodes` and `words` turn it into steps: arrows
and notes. For an application, `request` does all that.
`diagram` reduces the steps to a few rows, and `text` and `html.sequence` draw these.
"""

from dataclasses import replace

from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.request_flow import first_request
from chaosctl.reports.sequence.diagram import Diagram, Note, Rank
from chaosctl.reports.sequence.nodes import diagram_of_nodes
from chaosctl.reports.sequence.request import diagram_of_request
from chaosctl.reports.story import failed_checks
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable


def diagram_of(run: StoredRun) -> Diagram | None:
    """Return the diagram of the first failed check, or else of the first fault. None if there is nothing to draw."""
    name, failed = next(iter(failed_checks(run).items()), ("", None))
    try:
        flow = first_request(run.recording, failed)
        diagram = diagram_of_request(flow) if flow else diagram_of_nodes(run.recording, failed)
    except BadInput as error:  # A damaged log must not hide the verdict. The report lists it as a problem.
        run.recording.notes.append(str(error.diagnostics[0].what))
        return None
    if not diagram.lifelines or not diagram.steps:
        return None
    if failed is None:
        return diagram

    times_ns = [step.time_ns for step in diagram.steps] + [finding.time_ns or 0 for finding in failed.evidence]
    if failed.overdue is not None:
        times_ns.append(failed.overdue.until_ns or run.recording.info.end_ns)
    violation = Note(
        time_ns=max(times_ns), text=printable(f"{name}: {failed.why}"), kind="violation", rank=Rank.ESSENTIAL
    )
    return replace(diagram, steps=[*diagram.steps, violation])

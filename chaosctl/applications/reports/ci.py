"""The exploration of an application for CI: JUnit's test case, and GitHub's annotations."""

from collections.abc import Iterator
from itertools import chain
from xml.etree.ElementTree import Element, SubElement

from chaosctl.applications.records.exploration import ApplicationExploration, Finding
from chaosctl.applications.reports import findings_text
from chaosctl.reports.ci.github import format_annotation
from chaosctl.support.text import printable


def test_cases(exploration: ApplicationExploration) -> Iterator[Element]:
    """Yield one case, which passes exactly if chaosctl exits with 0. Its text has all gaps and findings."""
    name = printable(exploration.experiment)
    case = Element("testcase", classname=name, name="verdict")
    text = "\n".join(map(printable, chain([exploration.why], exploration.gaps, *map(_lines, exploration.findings))))
    if exploration.is_as_expected:
        SubElement(case, "system-out").text = text
    else:
        tag = "error" if exploration.verdict == "unknown" else "failure"
        SubElement(case, tag, message=f"{exploration.verdict}: {printable(exploration.why)}").text = text
    yield case


def annotations(exploration: ApplicationExploration, file: str) -> list[str]:
    """Return an annotation for each finding of an unexpected result, and at least one."""
    if exploration.is_as_expected:
        return []
    notes = []
    for finding in exploration.findings:
        text = "\n".join(map(printable, _lines(finding)))
        notes.append(format_annotation(finding.verdict, file, 1, printable(finding.cause), text))
    title = printable(exploration.experiment)
    return notes or [format_annotation(exploration.verdict, file, 1, title, printable(exploration.why))]


def _lines(finding: Finding) -> Iterator[str]:
    yield finding.title
    yield f"Fault: {finding.faults[0]}"
    yield from findings_text.where_to_look(finding)
    yield from findings_text.explanation(finding)
    yield from (f"{heading}: {line}" for heading, line in findings_text.lines_to_copy(finding))

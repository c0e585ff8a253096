"""The exploration of an application for CI: JUnit's test cases, GitHub's annotations, and its summary."""

from collections.abc import Iterator
from pathlib import Path
from xml.etree.ElementTree import Element, SubElement

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.files.exploration import ApplicationExploration, Finding, TriedRequest
from chaosctl.reports.ci.github import format_annotation
from chaosctl.reports.searches import findings_text
from chaosctl.reports.symbols import UNICODE
from chaosctl.support.text import printable

SUMMARY_COLUMNS = 110


def test_cases(exploration: ApplicationExploration) -> Iterator[Element]:
    """Yield a case for the verdict, which passes exactly if chaosctl exits with 0, and one for each request."""
    name = printable(exploration.experiment)
    case = Element("testcase", classname=name, name="verdict")
    tag = "system-out" if exploration else "error" if exploration.verdict == "unknown" else "failure"
    attributes = {} if exploration else {"message": f"{exploration.verdict}: {printable(exploration.why)}"}
    SubElement(case, tag, attributes).text = "\n".join(map(printable, [exploration.why, *exploration.gaps]))
    yield case
    yield from (_request_case(exploration, request) for request in exploration.requests)


def annotations(exploration: ApplicationExploration, file: str) -> list[str]:
    """Return an annotation for each finding of an unexpected result, and at least one."""
    if exploration:
        return []
    notes: list[tuple[str, str, str]] = [
        (finding.verdict, finding.cause, "\n".join(map(printable, _lines(finding)))) for finding in exploration.findings
    ]
    notes = notes or [(exploration.verdict, exploration.experiment, printable(exploration.why))]
    return [format_annotation(verdict, file, 1, printable(title), text) for verdict, title, text in notes]


def markdown(exploration: ApplicationExploration, folder: Path) -> str:
    """Return the report of the terminal as a block of code, in which untrusted text has no effect."""
    lines = findings_text.render(exploration, folder, UNICODE, SUMMARY_COLUMNS).splitlines()
    title = f"### chaosctl explore: {exploration.verdict}, with {count_text(len(exploration.findings), 'finding')}"
    return "\n".join([title, "", *(f"    {line}" for line in lines), ""])


def _request_case(exploration: ApplicationExploration, request: TriedRequest) -> Element:
    case = Element("testcase", classname=f"{printable(exploration.experiment)}.requests", name=printable(request.name))
    findings = [finding for finding in exploration.findings if request.name in finding.requests]
    tried = f"{count_text(request.faults, 'fault')} and {count_text(request.races, 'race')}."
    text = "\n".join(printable(line) for finding in findings for line in _lines(finding)) or tried
    if findings and findings[0].verdict == "fail" and not exploration:
        SubElement(case, "failure", message=printable(findings[0].title), type="finding").text = text
    elif findings[0].verdict == "unknown" if findings else request.left or not request.faults + request.races:
        missing = f"{count_text(request.left, 'trial')} did not run." if request.left else "No trial has happened."
        why = findings[0].title if findings else missing
        SubElement(case, "skipped", message=f"unknown: {printable(why)}")
    else:
        SubElement(case, "system-out").text = text
    return case


def _lines(finding: Finding) -> Iterator[str]:
    yield finding.title
    yield f"Fault: {finding.faults[0]}"
    yield from findings_text.explanation(finding)
    yield from (f"{heading}: {line}" for heading, line in findings_text.lines_to_copy(finding))

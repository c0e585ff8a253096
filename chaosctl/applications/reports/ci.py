"""The exploration of an application for CI: JUnit's test cases, and GitHub's annotations."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import product
from pathlib import Path
from xml.etree.ElementTree import Element, SubElement

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.applications.records.exploration import ApplicationExploration, Finding, TriedRequest
from chaosctl.applications.records.trials import StackFrame
from chaosctl.applications.reports import findings_text
from chaosctl.reports.ci.github import format_annotation
from chaosctl.support.text import printable

MAX_SOURCE_CHARS = 1 << 20


def test_cases(exploration: ApplicationExploration) -> Iterator[Element]:
    """Yield a case for the verdict, which passes exactly if chaosctl exits with 0, and one for each request."""
    name = printable(exploration.experiment)
    case = Element("testcase", classname=name, name="verdict")
    text = "\n".join(map(printable, [exploration.why, *exploration.gaps]))
    if exploration.is_as_expected:
        SubElement(case, "system-out").text = text
    else:
        tag = "error" if exploration.verdict == "unknown" else "failure"
        SubElement(case, tag, message=f"{exploration.verdict}: {printable(exploration.why)}").text = text
    yield case
    yield from (_request_case(exploration, request) for request in exploration.requests)


def annotations(exploration: ApplicationExploration, file: str, repository: Path) -> list[str]:
    """Return an annotation for each finding of an unexpected result, and at least one."""
    if exploration.is_as_expected:
        return []
    notes = []
    for finding in exploration.findings:
        path, line = _place_of_finding(finding, file, repository)
        text = "\n".join(map(printable, _lines(finding)))
        notes.append(format_annotation(finding.verdict, path, line, printable(finding.cause), text))
    title = printable(exploration.experiment)
    return notes or [format_annotation(exploration.verdict, file, 1, title, printable(exploration.why))]


def _place_of_finding(finding: Finding, file: str, repository: Path) -> tuple[str, int]:
    """Return the innermost logged line that the repository has, or else the top of the application's `file`."""
    if finding.stacks:
        for frame in finding.stacks[0].frames:
            if place := next(_places_of(frame, repository.resolve(), Path(file).parent), None):
                return place
    return file, 1


def _places_of(frame: StackFrame, repository: Path, project: Path) -> Iterator[tuple[str, int]]:
    """Yield a frame's place in the repository. For a copy, as in a container, that line must have the logged code."""
    logged = Path(frame.file)
    # The path of an installed file begins with its package already. Any other may have a prefix to drop.
    tail_count = 1 if frame.is_installed else len(logged.parts)
    tails = [Path(*logged.parts[start:]) for start in range(tail_count)]
    for folder, tail in product((project, project / "src", Path(), Path("src")), tails):
        with suppress(OSError, ValueError, RuntimeError):
            path = (repository / folder / tail).resolve()
            if path.is_relative_to(repository) and path.is_file() and (tail.is_absolute() or _has_code(path, frame)):
                yield str(path.relative_to(repository)), frame.line


def _has_code(path: Path, frame: StackFrame) -> bool:
    with path.open(encoding="utf-8") as source:
        lines = source.read(MAX_SOURCE_CHARS).split("\n")[frame.line - 1 : frame.line]
    return bool(frame.code) and any(line.strip().startswith(frame.code) for line in lines)


def _request_case(exploration: ApplicationExploration, request: TriedRequest) -> Element:
    case = Element("testcase", classname=f"{printable(exploration.experiment)}.requests", name=printable(request.name))
    findings = [finding for finding in exploration.findings if request.name in finding.requests]
    tried = f"{count_text(request.faults, 'fault')} and {count_text(request.races, 'race')}."
    text = "\n".join(printable(line) for finding in findings for line in _lines(finding)) or tried
    if findings and findings[0].verdict == "fail" and not exploration.is_as_expected:
        SubElement(case, "failure", message=printable(findings[0].title), type="finding").text = text
    elif why := _why_unknown(request, findings):
        SubElement(case, "skipped", message=f"unknown: {printable(why)}")
    else:
        SubElement(case, "system-out").text = text
    return case


def _why_unknown(request: TriedRequest, findings: list[Finding]) -> str:
    """Return why a request with these findings has neither passed nor failed, or ""."""
    if findings:
        return findings[0].title if findings[0].verdict == "unknown" else ""
    if request.left:
        return f"{count_text(request.left, 'trial')} did not run."
    if not (request.faults or request.races):
        return "No trial was injected."
    return ""


def _lines(finding: Finding) -> Iterator[str]:
    yield finding.title
    yield f"Fault: {finding.faults[0]}"
    yield from findings_text.where_to_look(finding)
    yield from findings_text.explanation(finding)
    yield from (f"{heading}: {line}" for heading, line in findings_text.lines_to_copy(finding))

"""Render a run as JUnit XML: one test suite, with a test case for the verdict, each check and each threshold.

    <testcase classname="raft-election-leader-crash.checks" name="election-safety">
      <system-out>No term had two leaders.</system-out>
    </testcase>

An experiment may expect to fail, for example to demonstrate a bug. CI should then be green. So a test case fails only
if its result is unexpected:

- The case `verdict` passes exactly if chaosctl exits with 0. An unexpected pass or fail is a failure, and so are
  results that are worse than the saved baseline. An unexpected "unknown" or an unfinished run is an error.
- A check or threshold that fails as the experiment expects passes, with its evidence as output.
- A check or threshold whose result is unknown is skipped, with its reason, because JUnit has no "unknown".
"""

from collections.abc import Mapping
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from chaosctl.analysis.history.files.origin import distinct_name
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.reports import summary
from chaosctl.reports.evidence import explain_checks
from chaosctl.reports.search_result import read_search_result
from chaosctl.reports.searches import baseline_text
from chaosctl.reports.story import story_of
from chaosctl.reports.summary import ResultLine
from chaosctl.reports.symbols import UNICODE
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_S

COUNTER_BY_ELEMENT = {"failure": "failures", "error": "errors", "skipped": "skipped"}
"""The result elements of a test case, each with the suite attribute that counts it."""


def render(run: StoredRun) -> str:
    """Return the XML document. Untrusted text is escaped, including the control characters that XML forbids."""
    suites = Element("testsuites", name="chaosctl")
    # GitLab keeps only one of several test cases with the same names, which may be the one that passed.
    suite = SubElement(suites, "testsuite", name=distinct_name(story_of(run).name, run.folder))
    if (result := read_search_result(run.folder)) is not None:
        suite.extend(result.test_cases())
    else:
        _add_verdict_case(suite, run)
        evidence_lines = {explanation.name: list(explanation.lines()) for explanation in explain_checks(run)}
        for check in summary.check_lines(run):
            _add_case(suite, run, "checks", check, evidence_lines.get(check.name, []))
        for threshold in summary.threshold_lines(run):
            _add_case(suite, run, "thresholds", threshold, [])

    # Count now: `len(suite)` is the number of test cases only until the properties are inserted.
    counts = {counter: str(len(list(suite.iter(tag)))) for tag, counter in COUNTER_BY_ELEMENT.items()}
    counts |= {"tests": str(len(suite)), "time": f"{run.recording.info.end_ns / NS_PER_S:.3f}"}
    for element in (suites, suite):
        element.attrib.update(counts)

    properties = Element("properties")
    for name in ("seed", "runtime", "mechanism"):
        SubElement(properties, "property", name=name, value=str(run.metadata.get(name, "")))
    suite.insert(0, properties)
    return _serialize(suites)


def render_errors(errors: Mapping[str, str]) -> str:
    """Return a document with an error for each experiment that gave no run. `errors` says why, by experiment."""
    counts = {"tests": str(len(errors)), "errors": str(len(errors)), "failures": "0", "skipped": "0"}
    suites = Element("testsuites", counts, name="chaosctl")
    suite = SubElement(suites, "testsuite", counts, name="not-run")
    for name, why in errors.items():
        case = SubElement(suite, "testcase", classname=printable(name), name="verdict")
        error = SubElement(case, "error", message="not run", type="verdict")
        error.text = "\n".join(map(printable, why.splitlines()))
    return _serialize(suites)


def _serialize(suites: Element) -> str:
    indent(suites)
    return '<?xml version="1.0" encoding="UTF-8"?>\n' + tostring(suites, encoding="unicode") + "\n"


def _add_verdict_case(suite: Element, run: StoredRun) -> None:
    """Add the test case for the run as a whole."""
    story = story_of(run)
    case = SubElement(suite, "testcase", classname=str(suite.get("name")), name="verdict")
    lines = [*story.reasons, *summary.problem_lines(run), story.tested]

    if (baseline := run.unmet_baseline) and (baseline.worse or story.is_expected):
        message = f"{baseline.verdict}: {baseline_text.title(baseline)}"
        result = SubElement(case, "failure" if baseline.worse else "error", message=message, type="verdict")
        lines.insert(0, baseline_text.render(baseline, UNICODE))
    elif run.recording.complete and story.is_expected:
        result = SubElement(case, "system-out")
    else:
        is_conclusive = run.recording.complete and story.verdict not in ("unknown", "broken")
        tag = "failure" if is_conclusive else "error"
        result = SubElement(case, tag, message=f"{story.verdict}: {story.expectation}", type="verdict")
    result.text = "\n".join(lines)


def _add_case(suite: Element, run: StoredRun, group: str, row: ResultLine, lines: list[str]) -> None:
    """Add the test case for a check or threshold, with `lines` of evidence."""
    case = SubElement(suite, "testcase", classname=f"{suite.get('name')}.{group}", name=row.name)
    is_expected = row.name in run.experiment.expect.violates or bool(run.verdict and run.verdict.as_expected)
    if row.result == "unknown":
        SubElement(case, "skipped", message=f"unknown: {row.text}")
    elif row.result == "fail" and not is_expected:
        SubElement(case, "failure", message=row.text, type=group).text = "\n".join(lines)
    else:
        notes = ["failed, as the experiment expects"] if row.result == "fail" else []
        SubElement(case, "system-out").text = "\n".join([*notes, row.text, *lines])

"""Render runs as JUnit XML: a test suite for each, with a test case for the verdict, each check and each threshold.

    <testcase classname="raft-election-leader-crash.checks" name="election-safety">
      <system-out>No term had two leaders.</system-out>
    </testcase>

An experiment may expect to fail, for example to demonstrate a bug. CI should then be green. So a test case fails only
if its result is unexpected:

- The case `verdict` passes exactly if chaosctl exits with 0. An unexpected pass or fail is a failure, and so are
  results that are worse than the saved baseline. An unexpected "unknown" or an unfinished run is an error.
- A check or threshold that fails as the experiment expects passes, with its evidence as output.
- A check or threshold whose result is unknown is skipped, with its reason, because JUnit has no "unknown".

A sweep gets one suite for all its seeds. Its case `verdict` has the whole report, and a threshold has its worst seed.
"""

from collections.abc import Iterable, Mapping, Sequence
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from chaosctl.recording.files.origin import distinct_name
from chaosctl.recording.files.search_documents import SweepDocument
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.details import tables
from chaosctl.reports.details.evidence import explain_checks
from chaosctl.reports.details.log_quotes import quoted_lines
from chaosctl.reports.details.tables import ResultLine
from chaosctl.reports.screen.blocks import Screen
from chaosctl.reports.screen.layout import screen_text
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.reports.searches.search_result import read_search_result
from chaosctl.reports.searches.sweep_screen import threshold_line
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_S

COUNTER_BY_ELEMENT = {"testcase": "tests", "failure": "failures", "error": "errors", "skipped": "skipped"}
"""The elements that a suite counts, each with its attribute."""


def render(runs: Iterable[StoredRun], errors: Mapping[str, str], suites: Iterable[Element] = ()) -> str:
    """Return one document for these runs, and for the experiments that gave none. `errors` says why, by experiment.

    `suites` follow those of the runs. Untrusted text is escaped, including the control characters that XML forbids.
    """
    return _document([*map(suite_of_run, runs), *suites], errors)


def render_sweeps(sweeps: Mapping[str, tuple[SweepDocument, Screen]], errors: Mapping[str, str]) -> str:
    """Like `render`, for sweeps by their files. Those name the suites, because two experiments may share a name."""
    return _document([_suite_of_sweep(file, *sweep) for file, sweep in sweeps.items()], errors)


def suite_of_search(screen: Screen, sweep: SweepDocument | None) -> Element:
    """Return the suite of a saved search or comparison. Only that of a sweep or an exploration has thresholds."""
    if sweep:
        return _suite_of_sweep(screen.headline.name, sweep, screen)
    suite = Element("testsuite", name=screen.headline.name)
    _add_verdict_case(suite, screen, screen.headline.result)
    return suite


def _document(results: Iterable[Element], errors: Mapping[str, str]) -> str:
    suites = Element("testsuites", name="chaosctl")
    suites.extend(results)
    for name, why in errors.items():
        suite = SubElement(suites, "testsuite", name=printable(name))
        case = SubElement(suite, "testcase", classname=printable(name), name="verdict")
        SubElement(case, "error", message="not run", type="verdict").text = "\n".join(map(printable, why.splitlines()))
    for element in (suites, *suites):
        element.attrib |= {counter: str(len(list(element.iter(tag)))) for tag, counter in COUNTER_BY_ELEMENT.items()}
    del suites.attrib["skipped"]  # Jenkins's xUnit plugin rejects a file that has it here (its schema junit-10.xsd).
    indent(suites)
    return '<?xml version="1.0" encoding="UTF-8"?>\n' + tostring(suites, encoding="unicode") + "\n"


def suite_of_run(run: StoredRun) -> Element:
    # GitLab keeps only one of several test cases with the same names, which may be the one that passed.
    name = distinct_name(screen_of(run).headline.name, run.folder)
    suite = Element("testsuite", name=name, time=f"{run.recording.info.end_ns / NS_PER_S:.3f}")
    properties = SubElement(suite, "properties")
    for key in ("seed", "runtime", "mechanism"):
        SubElement(properties, "property", name=key, value=printable(str(run.metadata.get(key, ""))))
    if (result := read_search_result(run.folder)) is not None:
        suite.extend(result.test_cases())
        return suite
    screen = screen_of(run)
    details = [*quoted_lines(run), *tables.about_lines(run)]
    _add_verdict_case(suite, screen, screen.headline.result if run.recording.complete else None, details)
    evidence_lines = {explanation.name: list(explanation.lines()) for explanation in explain_checks(run)}
    for group, rows in (("checks", tables.check_lines(run)), ("thresholds", tables.threshold_lines(run))):
        for row in rows:
            is_expected = row.name in run.experiment.expect.violates or bool(run.verdict and run.verdict.as_expected)
            _add_case(suite, group, row, evidence_lines.get(row.name, []), is_expected=is_expected)
    return suite


def _add_verdict_case(suite: Element, screen: Screen, result: Verdict | None, details: Sequence[str] = ()) -> None:
    """Add the test case for a run or a sweep as a whole, which has its screen."""
    case = SubElement(suite, "testcase", classname=str(suite.get("name")), name="verdict")
    if result is Verdict.PASS:
        outcome = SubElement(case, "system-out")
    else:
        tag = "failure" if result is Verdict.FAIL else "error"
        message = join_nonempty(" ", screen.alert_text, f"{screen.headline.label}: {screen.answer}")
        outcome = SubElement(case, tag, message=message, type="verdict")
    outcome.text = "\n".join([screen_text(screen, is_whole=True), "", *details])


def _add_case(suite: Element, group: str, row: ResultLine, lines: list[str], *, is_expected: bool) -> None:
    """Add the test case for a check or threshold, with `lines` of evidence."""
    case = SubElement(suite, "testcase", classname=f"{suite.get('name')}.{group}", name=row.name)
    if row.result == "unknown":
        SubElement(case, "skipped", message=f"unknown: {row.text}")
    elif row.result == "fail" and not is_expected:
        SubElement(case, "failure", message=row.text, type=group).text = "\n".join(lines)
    else:
        notes = ["failed, as the experiment expects"] if row.result == "fail" else []
        SubElement(case, "system-out").text = "\n".join([*notes, row.text, *lines])


def _suite_of_sweep(file: str, document: SweepDocument, screen: Screen) -> Element:
    suite = Element("testsuite", name=printable(file), time=f"{document['wall_s']:.3f}")
    _add_verdict_case(suite, screen, screen.headline.result)
    for threshold in document["thresholds"]:
        result, name, text = threshold_line(document, threshold)
        _add_case(suite, "thresholds", ResultLine(str(result), name, text), [], is_expected=document["as_expected"])
    return suite

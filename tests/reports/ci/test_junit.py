"""JUnit XML is well-formed, and fails exactly if the exit code is not 0.

The expected names and numbers come from `failed_run` in samples.py.
"""

from xml.etree import ElementTree as ET

import pytest

from chaosctl.cli.report import report
from chaosctl.reports.ci import junit
from tests.analysis.metrics.run_builder import RunBuilder
from tests.reports.samples import failed_run


def render_and_parse(run):
    return ET.fromstring(junit.render([run], {}))  # noqa: S314 - our own document.


def results_by_case(run):
    """Return what each case holds, by name: failure, error, skipped or system-out."""
    return {case.get("name"): [part.tag for part in case] for case in render_and_parse(run).iter("testcase")}


@pytest.mark.thorough
def test_one_case_per_check_and_threshold(store):
    results = results_by_case(store(*failed_run()))
    assert results == {
        "verdict": ["failure"],
        "election-safety": ["failure"],
        "progress": ["skipped"],
        "monotonic-terms": ["system-out"],
        "availability >= 95% during faults": ["failure"],
        "failover-time <= 1s": ["skipped"],
    }


@pytest.mark.thorough
def test_totals_match_the_cases(store):
    suites = render_and_parse(store(*failed_run()))
    for element in (suites, suites.find("testsuite")):
        counts = {name: element.get(name) for name in ("tests", "failures", "errors")}
        assert counts == {"tests": "6", "failures": "3", "errors": "0"}
    assert suites.find("testsuite").get("skipped") == "2"


@pytest.mark.thorough
def test_jenkins_knows_every_attribute_and_finds_those_that_it_requires(store):
    """Its xUnit plugin validates a file against junit-10.xsd, and rejects it for a single unknown attribute."""
    counts = {"name", "tests", "failures", "errors"}
    required = {"testsuite": counts, "testcase": {"name"}, "property": {"name", "value"}}
    optional = {"testsuites": {*counts, "time"}, "testsuite": {"skipped", "time"}, "testcase": {"classname", "time"}}
    optional |= {outcome: {"message", "type"} for outcome in ("failure", "error", "skipped")}

    document = junit.render([store(*failed_run())], {"broken.toml": "It is invalid."})

    for element in ET.fromstring(document).iter():  # noqa: S314 - our own document.
        needed = required.get(element.tag, set())
        assert needed <= set(element.attrib) <= needed | optional.get(element.tag, set()), element.tag


@pytest.mark.thorough
def test_node_output_is_valid_xml(store):
    failure = next(render_and_parse(store(*failed_run())).iterfind(".//testcase[@name='election-safety']/failure"))
    assert "<script>" in failure.text
    assert "\\x1b[2J" in failure.text


def test_expected_failure_passes(store):
    builder, verdict = failed_run()
    run = store(builder, verdict | {"expected": "fail", "as_expected": True, "exit_code": 0})
    assert results_by_case(run)["verdict"] == ["system-out"]


def test_an_expected_violation_is_no_failure_beside_a_missed_threshold(store):
    run = store(*failed_run())
    run.experiment.expect.violates = ["election-safety"]
    results = results_by_case(run)
    assert (results["election-safety"], results["availability >= 95% during faults"]) == (["system-out"], ["failure"])


@pytest.mark.parametrize("verdict", [None, {"verdict": "unknown", "as_expected": False, "exit_code": 4}])
def test_unknown_verdict_is_an_error(store, verdict):
    assert results_by_case(store(RunBuilder(), verdict))["verdict"] == ["error"]


@pytest.mark.thorough
def test_xml_is_saved_in_the_named_file(store, capsys):
    run = store(*failed_run())
    report([str(run.folder)], junit=run.folder / "junit.xml")
    assert capsys.readouterr().out.strip() == str(run.folder / "junit.xml")
    assert (run.folder / "junit.xml").read_text() == junit.render([run], {})


def test_interrupted_run_is_an_error(store):
    assert results_by_case(store(RunBuilder(), {"verdict": "pass"}, complete=False))["verdict"] == ["error"]

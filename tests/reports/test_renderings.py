"""A run's report in the terminal, as Markdown and as JSON.

The expected names and numbers come from `failed_run` in samples.py. Times are in milliseconds.
"""

import io
import json
import re

import msgspec
import pytest
from rich.console import Console

from chaosctl.cli.report import report
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.ci import document, junit, markdown
from chaosctl.reports.html import page
from chaosctl.reports.terminal import full
from chaosctl.support.errors import BadInput
from tests.analysis.metrics.run_builder import RunBuilder
from tests.logs import write_log
from tests.reports.samples import failed_run


def terminal_report(run, width=80, encoding="utf-8", *, show_all=False, **options):
    """Return what a terminal shows. `show_all` asks for the full report, and `options` go to Rich's console."""
    raw = io.BytesIO()
    file = io.TextIOWrapper(raw, encoding=encoding, errors="backslashreplace")
    console = Console(file=file, width=width, highlight=False, **options)
    full.render(run, console, show_all=show_all)
    file.flush()
    return raw.getvalue().decode(encoding)


def unwrapped(text):
    """Return a text without its layout."""
    return " ".join(text.split())


@pytest.mark.thorough
def test_verdict_comes_first(store):
    first, _sentence, answer, *_ = terminal_report(store(*failed_run())).split("\n\n")
    assert "FAIL" in first
    assert "expected pass" in first
    assert "2 leaders elected in term 1" in answer


@pytest.mark.thorough
def test_worst_checks_come_first(store):
    text = unwrapped(terminal_report(store(*failed_run()), show_all=True))
    order = ["✗ election-safety two leaders in term 1", "? progress nobody asked", "✓ passed: monotonic-terms"]
    positions = [text.index(line) for line in order]
    assert positions == sorted(positions)


@pytest.mark.thorough
def test_value_is_not_rounded_up_to_its_threshold(store):
    text = unwrapped(terminal_report(store(*failed_run()), show_all=True))
    assert "availability (faults) 94 %, threshold: at least 95 % (40 samples)" in text
    assert "failover-time not measured, threshold: at most 1" in text


@pytest.mark.thorough
def test_threshold_names_its_type(store):
    builder, verdict = failed_run()
    of_type = {"metric": "abort-rate", "type": "check-back", "phase": "faults"}
    verdict["thresholds"].append(of_type | {"max": 0.5, "value": 0.75, "samples": 8, "result": "fail"})
    text = unwrapped(terminal_report(store(builder, verdict), show_all=True))
    assert "abort-rate check-back (faults) 0.750, threshold: at most 0.5 (8 samples)" in text


@pytest.mark.thorough
def test_evidence_has_expectation_findings_and_fault(store):
    text = unwrapped(terminal_report(store(*failed_run()), width=400, show_all=True))
    assert "expected Each term has at most one" in text
    assert "evidence 4.500 s n1 and n2 led term 1" in text
    assert 'fault partition "split" isolates n1 from 4.000 s to 6.000 s' in text
    assert "next chaosctl report --transcript --from 0ms --to 4501ms" in text


@pytest.mark.thorough
@pytest.mark.parametrize("width", [60, 80, 200])
@pytest.mark.parametrize("encoding", ["utf-8", "ascii"])
def test_report_respects_width_and_encoding(store, width, encoding):
    run = store(*failed_run())
    lines = terminal_report(run, width, encoding).splitlines()
    commands = [line for line in lines if str(run.folder.parent) in line]
    assert max(len(line) for line in lines if line not in commands) <= width
    in_full = terminal_report(run, 400, encoding).splitlines()
    assert set(commands) <= {re.sub(" +# .*", "", line) for line in in_full}, (
        "a command stays on one line, so it can be copied"
    )


@pytest.mark.thorough
@pytest.mark.parametrize("width", [30, 50, 80])
def test_no_line_breaks_inside_a_word(store, width):
    builder, verdict = failed_run()
    path = "/a-long" * 15
    verdict["checks"]["election-safety"] |= {"why": f"see {path}", "evidence": [{"text": f"{path} is gone"}]}
    run = store(builder, verdict)

    def words(columns):
        text = terminal_report(run, columns, show_all=True)
        without_drawings = re.sub(r"(?s)\n(sequence|timeline)\n.*?\n\n", "\n", text)
        return sorted(without_drawings.split())

    assert path in words(width)
    assert words(width) == words(400)


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    "render",
    [
        lambda run: unwrapped(terminal_report(run, width=200)),
        markdown.render,
        lambda run: junit.render([run], {}),
        page.render,
        lambda run: json.dumps(document.as_json(run)),
    ],
    ids=["terminal", "markdown", "junit", "html", "json"],
)
def test_busy_machine_is_reported(store, render):
    why = "The machine was busy: messages arrived 0.7 ms late on average."
    verdict = {"verdict": "pass", "as_expected": True, "why": "1 check passed", "disturbance": why}
    run = store(RunBuilder().call(0, 5), verdict)
    text = render(run)
    assert text.count(why) == 1
    assert "disturbed" in text.casefold() or "disturbance" in text
    assert "disturb" not in terminal_report(store(RunBuilder().call(0, 5), verdict | {"disturbance": ""}))


@pytest.mark.thorough
def test_terminal_escapes_node_output(store):
    text = terminal_report(store(*failed_run()), width=400, force_terminal=True, color_system="truecolor")
    assert "\x1b[2J" not in text
    assert "\\x1b[2J[red]*n3*" in text


@pytest.mark.thorough
def test_no_color_keeps_all_text(store, monkeypatch):
    run = store(*failed_run())
    plain = terminal_report(run)
    monkeypatch.setenv("NO_COLOR", "1")
    text = terminal_report(run, force_terminal=True)
    assert "\x1b[3" not in text, "no colour"
    assert [sign for sign in "✓✗?" if sign in text] == [sign for sign in "✓✗?" if sign in plain]


def test_unfinished_run_has_no_verdict(store):
    builder, _ = failed_run()
    run = store(builder, complete=False)
    for text in (terminal_report(run), markdown.render(run)):
        assert "NO VERDICT" in text
        assert "did not finish" in text


@pytest.mark.thorough
def test_expected_failure_is_marked(store):
    builder, verdict = failed_run()
    run = store(builder, verdict | {"expected": "fail", "as_expected": True})
    assert "as expected" in terminal_report(run).splitlines()[0]
    run = store(builder, verdict | {"expected": "fail", "as_expected": False})
    assert "not as expected" in terminal_report(run).splitlines()[0]


def test_problems_list_idle_faults_and_bad_nodes(store):
    builder, verdict = failed_run()
    builder.fault(7000, 7100, "pause", name="nap", touched=0).fault(8000, None, "crash", name="boom", why="no leader")
    builder.recording.faults[-1].phase = "never"
    text = unwrapped(terminal_report(store(builder, verdict, problems={"n2": {"malformed-line": 3}}), width=200))
    assert 'Fault "nap" had no effect. It ended at 7.100 s.' in text
    assert 'Fault "boom" did not start: no leader.' in text
    assert "n2: malformed-line 3x" in text


@pytest.mark.thorough
def test_metrics_table_has_phases_and_sides(store):
    builder, verdict = failed_run()
    run = store(builder, verdict)
    report = terminal_report(run, 200, show_all=True)
    line = next(line for line in report.splitlines() if line.startswith("operations, failed, minority side"))
    assert line.split()[-2:] == ["40", "40"]
    assert re.search("Zero throughout: .*availability, timeout 1 s, minority side", report)


def test_missing_rows_are_ignored(store):
    builder, verdict = failed_run()
    finding = {"text": "gone", "operations": [9999], "events": ["x/0/9"], "messages": [77], "faults": [8]}
    verdict["checks"]["election-safety"]["evidence"] = [finding]
    assert "gone" in terminal_report(store(builder, verdict), show_all=True)


def test_a_damaged_message_log_hides_no_verdict(store):
    run = store(*failed_run())
    write_log(run.folder / "messages.jsonl.gz", b"{]\n")
    text = unwrapped(terminal_report(read_run(run.folder), width=200))
    assert "FAIL" in text
    assert "invalid row" in text


@pytest.mark.thorough
def test_markdown_shows_verdict_thresholds_timeline_and_evidence(store):
    text = markdown.render(store(*failed_run()))
    assert text.startswith("## ✗ FAIL: by-hand (expected pass)\n")
    assert "| ✗ fail | availability (faults) | 94 %, threshold: at least 95 % (40 samples) |" in text
    assert "```text\navailability" in text
    assert "### ✗ election-safety: two leaders in term 1" in text


def test_markdown_escapes_node_output(store):
    text = markdown.render(store(*failed_run()))
    assert "<script>" not in "".join(text.split("```")[::2]), "outside of code blocks"
    assert "\x1b" not in text
    evidence = next(line for line in text.splitlines() if "led term 1" in line)
    assert "\\*n3\\*" in evidence
    assert "\\`x\\`" in evidence


def test_json_has_recorded_and_derived_data(store):
    run = store(*failed_run())
    content = json.loads(msgspec.json.encode(document.as_json(run)))
    assert (content["schema"], content["verdict"]["verdict"], content["complete"]) == (1, "fail", True)
    assert [row["node"] for row in content["leaders"]] == ["n1", "n2"]
    assert {0, 1} <= {window["share"] for window in content["availability"]}
    assert content["metrics"]["availability"]["unit"] == "share"
    assert [row["phase"] for row in content["faults"]] == ["applied", "healed"]


def test_the_report_command_refuses_two_forms_at_once(tmp_path):
    with pytest.raises(BadInput, match="choose one"):
        report([], as_json=True, as_markdown=True, results=tmp_path)


def test_the_report_command_prints_the_newest_run(store, capsys):
    run = store(*failed_run())
    report(None, as_json=True, as_markdown=False, results=run.folder.parent.parent)
    assert json.loads(capsys.readouterr().out)["folder"] == str(run.folder)
    report(["by-hand"], as_json=False, as_markdown=True, results=run.folder.parent.parent)
    assert capsys.readouterr().out.startswith("## ")


def test_a_run_without_faults_has_one_column_of_metrics(store):
    run = store(RunBuilder().call(0, 5), {"verdict": "pass"})
    lines = [line for line in terminal_report(run).splitlines() if line.startswith("availability, timeout")]
    assert [row.split() for row in lines] == [["availability,", "timeout", "1", "s", "100", "%"]]


@pytest.mark.thorough
def test_evidence_does_not_repeat_the_time(store):
    builder, verdict = failed_run()
    verdict["checks"]["election-safety"]["evidence"] = [
        {"text": "n1 led at 4.600 s", "untimed_text": "n1 led", "time_ns": 4_600_000_000}
    ]
    (line,) = (line for line in terminal_report(store(builder, verdict)).splitlines() if "n1 led" in line)
    assert line.count("4.600 s") == 1


@pytest.mark.thorough
def test_a_threshold_line_marks_a_lower_bound(store):
    builder, verdict = failed_run()
    bound = {
        "metric": "recovery-after-fault",
        "max": 1,
        "value": 2,
        "is_lower_bound": True,
        "samples": 1,
        "result": "fail",
    }
    verdict["thresholds"].append(bound)
    assert "recovery-after-fault >= 2" in unwrapped(terminal_report(store(builder, verdict), show_all=True))

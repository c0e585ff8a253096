"""A run's report in the terminal, as Markdown and as JSON.

The expected names and numbers come from `failed_run` in samples.py. Times are in milliseconds.
"""

import io
import json

import msgspec
import pytest
from rich.console import Console

from chaosctl.cli.report import report
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.ci import document, junit, markdown
from chaosctl.reports.html import page
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.reports.terminal import full
from chaosctl.support.errors import BadInput
from tests.analysis.metrics.run_builder import RunBuilder
from tests.logs import write_log
from tests.reports.printed import report_of, unwrapped
from tests.reports.samples import HOSTILE_TEXT, failed_run


def terminal_report(run, width=80, *, show_all=False, **options):
    """Return what a terminal shows. `show_all` asks for the full report, and `options` go to Rich's console."""
    console = Console(file=io.StringIO(), width=width, highlight=False, **options)
    full.render(run, screen_of(run), console, show_all=show_all)
    return console.file.getvalue()


@pytest.mark.thorough
@pytest.mark.parametrize("width", [80, 200])
@pytest.mark.parametrize("encoding", ["utf-8", "ascii"])
def test_report_respects_width_and_encoding(store, width, encoding):
    run = store(*failed_run())
    text = report_of(run, "--all", columns=width, encoding=encoding)
    assert all(len(line) <= width for line in text.splitlines() if str(run.folder.parent) not in line)
    assert "\\u" not in text, "a sign has no fallback in ASCII"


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
    assert unwrapped(render(run)).count(why) == 1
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


def test_missing_rows_are_ignored(store):
    builder, verdict = failed_run()
    finding = {"text": "gone", "operations": [9999], "events": ["x/0/9"], "messages": [77], "faults": [8]}
    verdict["checks"]["election-safety"]["evidence"] = [finding]
    assert "gone" in terminal_report(store(builder, verdict), show_all=True)


@pytest.mark.thorough
def test_a_damaged_message_log_hides_no_verdict(store):
    run = store(*failed_run())
    write_log(run.folder / "messages.jsonl.gz", b"{]\n")
    text = unwrapped(terminal_report(read_run(run.folder), width=200, show_all=True))
    assert "FAIL" in text
    assert "invalid row" in text


def test_markdown_escapes_node_output(store):
    builder, verdict = failed_run()
    verdict["checks"] = {"own": {"result": "fail", "why": HOSTILE_TEXT, "evidence": [{"text": "```\n<script>"}]}}
    text = markdown.render(store(builder, verdict))
    outside_code_blocks = "".join(text.split("```")[::2])
    assert "<script>" not in outside_code_blocks
    assert "\\*n3\\*" in outside_code_blocks
    assert "\x1b" not in text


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


@pytest.mark.thorough
def test_the_report_command_prints_the_newest_run(store, capsys):
    run = store(*failed_run())
    report(None, as_json=True, as_markdown=False, results=run.folder.parent.parent)
    assert json.loads(capsys.readouterr().out)["folder"] == str(run.folder)
    report(["by-hand"], as_json=False, as_markdown=True, results=run.folder.parent.parent)
    assert capsys.readouterr().out.startswith("## ")

"""What a service has said stays text on GitHub, and the job summary stays within its limit."""

import html
import json
import re

import pytest
from markdown_it import MarkdownIt

from chaosctl.cli import report_error_to_github
from chaosctl.cli.output import print_json, report_to_github
from chaosctl.reports.ci.markdown import CUT_NOTICE, code_block, escape, folded, shortened, table
from chaosctl.support.errors import RunError

RESPONSE = "@Transactional: #1062, a/b#7, GH-8, https://github.com/a/b/issues/9, www.github.com ##[error]x"
ACTED_ON = re.compile(r"@\w|#\d|GH-\d|://|www\.")


def text_outside_code(markdown):
    """Return the text of the rendered page in which GitHub looks for mentions and references."""
    page = re.sub(r"<code.*?</code>", "", MarkdownIt().render(markdown), flags=re.DOTALL)
    return html.unescape(re.sub(r"<.*?>", "", page))


@pytest.fixture
def summary(tmp_path, monkeypatch):
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary.md"))
    return tmp_path / "summary.md"


@pytest.mark.parametrize("markdown", [escape(RESPONSE), folded(RESPONSE, ""), table([["a"], [RESPONSE]])])
def test_a_response_looks_the_same_but_mentions_and_links_nothing(markdown):
    text = text_outside_code(markdown)
    assert not ACTED_ON.search(text)
    assert RESPONSE in text.replace("\N{ZERO WIDTH SPACE}", "")


def test_an_error_cannot_leave_its_code_block(summary):
    report_error_to_github(RunError(f"it printed:\n```\n{RESPONSE}"))
    assert not ACTED_ON.search(text_outside_code(summary.read_text()))


def test_json_has_the_same_value_but_no_command(capsys):
    print_json({"error": RESPONSE})
    line = capsys.readouterr().out
    assert "##[" not in line
    assert json.loads(line)["error"] == RESPONSE


@pytest.mark.thorough
def test_a_cut_at_any_size_closes_its_blocks():
    report = "## ✗ FAIL\n\n" + folded("a", folded("b", code_block("\n".join([RESPONSE, "</details>", "é" * 200]))))
    for size in range(0, len(report.encode()), 7):
        cut = shortened(report, size)
        assert len(cut.encode()) <= size
        assert not ACTED_ON.search(text_outside_code(cut + code_block(RESPONSE)))
        page = MarkdownIt().render(cut)
        assert page.count("<details>") == page.count("</details>")
    assert cut.startswith("## ✗ FAIL")


def test_the_summary_stays_below_1_mib_when_reports_are_appended(summary):
    summary.write_text("x" * 500_000 + "\n")
    for _ in range(4):
        report_to_github([], "## ✗ FAIL\n" + ("é" * 1000 + "\n") * 200)
    assert summary.stat().st_size < 1 << 20
    assert CUT_NOTICE in summary.read_text()

"""The benchmarks run, and the table says what was measured."""

import math
import re

import pytest
from typer.testing import CliRunner

from benchmarks.__main__ import PAGE, app
from benchmarks.rows import Row
from benchmarks.table import SCRIPTS, SUMMARY, replace_section
from tests.tiny_benchmarks import assert_tiny_run_works


@pytest.fixture(autouse=True)
def page(tmp_path, monkeypatch):
    file = tmp_path / "performance.md"
    file.write_text("Introduction\n")
    monkeypatch.setattr("benchmarks.__main__.PAGE", file)
    return file


@pytest.fixture
def bench(monkeypatch):
    """Run the command for a script that yields these rows, and return its exit code."""

    def run(script, rows):
        monkeypatch.setattr(f"benchmarks.{script}.measure", lambda _size: rows)
        return CliRunner().invoke(app, [script]).exit_code

    return run


SCRIPTS_THAT_START_PROGRAMS = ("commands", "etcd", "crash_points", "http_load", "play", "reviews", "verify")
"""Most of the others only call the package, which mypy checks. The tests of applications run those with trials."""


@pytest.mark.rows(ci={"script": ["etcd"]})
@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.parametrize("script", SCRIPTS_THAT_START_PROGRAMS)
def test_tiny_run_prints_rows_and_leaves_the_page_alone(script):
    assert_tiny_run_works(script)


@pytest.mark.conformance
@pytest.mark.processes
def test_tiny_run_of_the_gate_prints_rows():
    assert_tiny_run_works("gate")


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("value", "result"),
    [
        (1, "met"),
        (2, "met"),
        (0.99, "**missed**"),
        (2.01, "**missed**"),
        (math.nan, "**missed**"),
        (None, "not measured"),
    ],
)
def test_result_follows_from_value_and_bounds(bench, page, value, result):
    assert bench("staleness", [Row("reads", value, at_least=1, at_most=2)]) == 0
    assert f"| 1 to 2 | {result} |" in page.read_text("utf-8")


@pytest.mark.thorough
def test_script_replaces_only_its_own_rows(bench, page):
    bench("staleness", [Row("before", 1)])
    bench("transactions", [Row("other", 2)])
    page.write_text(re.sub(r"on \d{4}-\d\d-\d\d: \d+ cores", "on 2001-02-03: 99 cores", page.read_text("utf-8")))
    other_section = page.read_text("utf-8").partition("## transactions")[2]
    bench("staleness", [Row("after", 3)])
    own_section, _, rest = page.read_text("utf-8").partition("## transactions")
    assert rest == other_section
    assert "2001-02-03: 99 cores" in rest
    assert "| after | 3 |" in own_section
    assert "| before |" not in own_section
    assert "2001-02-03" not in own_section


@pytest.mark.thorough
def test_crashing_script_fails_the_command_and_writes_nothing(bench, page):
    assert bench("staleness", (Row("reads", 1 / count) for count in (1, 0))) != 0
    assert page.read_text("utf-8") == "Introduction\n"


@pytest.mark.thorough
def test_the_page_is_as_the_command_writes_it_with_a_command_and_machine_for_each_script():
    text = PAGE.read_text("utf-8")
    measured = re.findall(r"^`make bench ONLY=(\w+).*` on [\d-]+: \d+ cores of ", text, re.MULTILINE)
    assert re.findall(r"^## (.+)", text, re.MULTILINE) == ["Summary", *measured]
    assert len(re.findall(r"^\| \[.*\]\(#\w+\) \|", text, re.MULTILINE)) == len(SUMMARY)
    last_section = text[text.index(f"## {SCRIPTS[-1]}") :]
    assert replace_section(text, SCRIPTS[-1], last_section.splitlines()) == text

"""The benchmarks run, and the table says what was measured."""

import math

import pytest
from typer.testing import CliRunner

from benchmarks.__main__ import PAGE, app
from benchmarks.rows import Row
from benchmarks.table import SUMMARY
from tests.tiny_benchmarks import assert_tiny_run_works


@pytest.fixture(autouse=True)
def page(tmp_path, monkeypatch):
    file = tmp_path / "results.md"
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


SCRIPTS_THAT_START_PROGRAMS = ("etcd", "crash_points", "http_load", "play", "verify")
"""Most of the others only call the package, which mypy checks. The tests of applications run those with trials."""


@pytest.mark.rows(ci={"script": ["etcd"]})
@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.parametrize("script", SCRIPTS_THAT_START_PROGRAMS)
def test_tiny_run_prints_rows_and_leaves_the_page_alone(script):
    assert_tiny_run_works(script)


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
    expected = page.read_text("utf-8").splitlines()[-2:]
    bench("staleness", [Row("after", 3)])
    introduction, _header, _rule, _heading, row, *others = page.read_text("utf-8").splitlines()
    assert introduction == "Introduction"
    assert row.startswith("| after | 3 |")
    assert others == expected


@pytest.mark.thorough
def test_crashing_script_fails_the_command_and_writes_nothing(bench, page):
    assert bench("staleness", (Row("reads", 1 / count) for count in (1, 0))) != 0
    assert page.read_text("utf-8") == "Introduction\n"


@pytest.mark.thorough
def test_the_page_begins_with_ten_rows_of_its_table():
    summary, _, rest = PAGE.read_text("utf-8").partition("\n## All measurements")
    rows = [
        line.removeprefix(f"| {question} |")
        for question in SUMMARY
        for line in summary.splitlines()
        if question in line
    ]
    assert len(rows) == 10
    assert all(row in rest for row in rows)

"""`chaosctl compare --command OLD --command NEW` exits with 1 exactly if the new program is worse.

Most tests write the document of the comparison by hand. In it, the verdict "broken" is a run error.
"""

from pathlib import Path
from typing import NamedTuple

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.search.compare.columns import list_columns
from chaosctl.search.compare.document import describe_regressions, exit_code_of_regressions
from chaosctl.support.errors import BadInput, ExitCode

EXAMPLES = Path(__file__).parents[3] / "examples"


class Results(NamedTuple):
    """How one program did with four seeds."""

    seeds_by_verdict: dict[str, int]
    failed_checks: tuple[str, ...] = ()


PASSES = Results({"pass": 4})
FAILS = Results({"fail": 4}, ("set-full",))


def make_document(old, new, rating):
    """Return the document of a comparison in which the new program's availability got this rating."""
    columns = [
        {
            "label": [{"key": "", "value": name}],
            "violated": dict.fromkeys(results.failed_checks, 1),
            "verdicts": results.seeds_by_verdict,
            "died": {},
        }
        for name, results in (("old", old), ("new", new))
    ]
    values = [{"median": 1.0}, {"median": 0.5, "difference": -0.5, "rating": rating}]
    availability = {"metric": "availability", "phase": "all", "slice": [], "values": values}
    return {"columns": columns, "metrics": [availability], "seeds": 4, "is_interrupted": False}


@pytest.mark.parametrize(
    ("old", "new", "rating", "code"),
    [
        pytest.param(PASSES, PASSES, "", ExitCode.PASSED, id="no change"),
        pytest.param(PASSES, Results({"fail": 1, "pass": 3}, ("set-full",)), "", ExitCode.REGRESSED, id="new failure"),
        pytest.param(FAILS, FAILS, "", ExitCode.PASSED, id="old failure"),
        pytest.param(FAILS, PASSES, "", ExitCode.PASSED, id="fixed"),
        pytest.param(PASSES, PASSES, "worse", ExitCode.REGRESSED, id="lower availability"),
        pytest.param(PASSES, PASSES, "better", ExitCode.PASSED, id="higher availability"),
        pytest.param(PASSES, Results({"pass": 3, "unknown": 1}), "", ExitCode.UNKNOWN, id="unknown seed"),
        pytest.param(PASSES, Results({"broken": 4}), "", ExitCode.RUN_ERROR, id="run error"),
        pytest.param(
            PASSES, Results({"fail": 1, "broken": 3}, ("set-full",)), "", ExitCode.RUN_ERROR, id="run error and failure"
        ),
    ],
)
def test_new_failure_or_lower_availability_is_worse(old, new, rating, code):
    document = make_document(old, new, rating)
    assert exit_code_of_regressions(document, describe_regressions(document)) == code


def test_command_is_split_without_a_shell():
    column = list_columns(["x.toml"], broken=[], varied=[], commands=["./new --name 'a b' $(rm)"])[0]
    assert column.overrides == ('system.command=["./new", "--name", "a b", "$(rm)"]',)


@pytest.mark.parametrize("words", [["--command", "./a"], ["--command", "./a 'b", "--command", "./c"]])
def test_invalid_commands_are_refused(words):
    result = CliRunner().invoke(app, ["compare", str(EXAMPLES / "unique-ids" / "uuid4-py.toml"), *words])
    assert isinstance(result.exception, BadInput)


@pytest.mark.processes
@pytest.mark.thorough
def test_counter_ids_are_worse_than_random_ids(tmp_path):
    nodes = ["--command", "python3 uuid4.py", "--command", "python3 counter.py", "--seeds", "1", "--set", "grace=1s"]
    result = CliRunner().invoke(
        app, ["compare", str(EXAMPLES / "unique-ids" / "uuid4-py.toml"), *nodes, "--results", str(tmp_path)]
    )
    assert result.exit_code == 1, result.output
    assert "✗ NOT AS EXPECTED  2 variants of" in result.stdout
    assert "worse: new: unique-ids failed in 1 of 1 seeds" in result.output

"""`chaosctl compare --command OLD --command NEW` exits with 1 exactly if the new program is worse.

The results of a program are written as (failed checks, number of seeds by verdict). "broken" is a run error.
"""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.errors import BadInput, ExitCode
from chaosctl.search.compare_document import exit_code, what_got_worse
from chaosctl.search.variants import variants

EXAMPLES = Path(__file__).parents[2] / "examples"


PASSES = ((), {"pass": 4})
FAILS = (("set-full",), {"fail": 4})


def document(*columns, rating=""):
    """Return a comparison document. A column is (failed checks, verdict counts). `rating` rates the new program."""
    column_documents = [
        {
            "label": [{"key": "", "value": f"./{number}"}],
            "violated": dict.fromkeys(violated, 1),
            "verdicts": verdicts,
            "died": {},
        }
        for number, (violated, verdicts) in enumerate(columns)
    ]
    values = [{"median": 1.0}, *({"median": 0.5, "difference": -0.5, "rating": rating} for _ in columns[1:])]
    metric = {"metric": "availability", "phase": "all", "slice": [], "values": values}
    return {"columns": column_documents, "metrics": [metric], "seeds": 4, "is_interrupted": False}


@pytest.mark.parametrize(
    ("old", "new", "rating", "code"),
    [
        (PASSES, PASSES, "", ExitCode.PASSED),
        (PASSES, (("set-full",), {"fail": 1, "pass": 3}), "", ExitCode.REGRESSED),
        (FAILS, FAILS, "", ExitCode.PASSED),  # Not a new failure.
        (FAILS, PASSES, "", ExitCode.PASSED),  # Fixed.
        (PASSES, PASSES, "worse", ExitCode.REGRESSED),
        (PASSES, PASSES, "better", ExitCode.PASSED),
        (PASSES, ((), {"pass": 3, "unknown": 1}), "", ExitCode.UNKNOWN),
        (PASSES, ((), {"broken": 4}), "", ExitCode.RUN_ERROR),
        (PASSES, (("set-full",), {"fail": 1, "broken": 3}), "", ExitCode.RUN_ERROR),
    ],
)
def test_new_failure_or_lower_availability_is_worse(old, new, rating, code):
    comparison = document(old, new, rating=rating)
    assert exit_code(comparison, what_got_worse(comparison)) == code


def test_command_is_split_without_a_shell():
    column = variants(["x.toml"], [], [], ["./new --name 'a b' $(rm)"])[0]
    assert column.overrides == ('system.command=["./new", "--name", "a b", "$(rm)"]',)


@pytest.mark.parametrize("words", [["--command", "./a"], ["--command", "./a 'b", "--command", "./c"]])
def test_invalid_commands_are_refused(words):
    result = CliRunner().invoke(app, ["compare", str(EXAMPLES / "unique-ids" / "uuid4-py.toml"), *words])
    assert isinstance(result.exception, BadInput)


@pytest.mark.processes
@pytest.mark.thorough
def test_counter_ids_are_worse_than_random_ids(tmp_path):
    nodes = ["--command", "python3 uuid4.py", "--command", "python3 counter.py", "--seeds", "1"]
    result = CliRunner().invoke(
        app, ["compare", str(EXAMPLES / "unique-ids" / "uuid4-py.toml"), *nodes, "--results", str(tmp_path)]
    )
    assert result.exit_code == 1, result.output
    assert "✗ NOT AS EXPECTED  2 variants of" in result.stdout
    assert "worse: new: unique-ids failed in 1 of 1 seeds" in result.output

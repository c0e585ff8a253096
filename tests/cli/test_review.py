"""`chaosctl compare` with a design review: its exit codes, its formats and the options that it rejects."""

import json
from pathlib import Path

import pytest

from chaosctl.support.errors import BadInput, ExitCode
from tests.cli.commands import chaosctl, write
from tests.cli.json_schema import schema_errors

REVIEW = """\
workload = { rate = 10, timeout = "200ms" }
expect.thresholds = ["downtime < 5s"]
faults = [{ name = "node", kind = "crash", target = "n1", duration = "1h", per_year = 2 }]
designs.one.system = { pattern = "single" }
"""
REPLICATED = 'designs."three <b>".system = { pattern = "quorum-register", nodes = 3 }\n'


@pytest.mark.thorough
@pytest.mark.parametrize(("more", "code"), [("", ExitCode.REGRESSED), (REPLICATED, ExitCode.PASSED)])
def test_a_review_passes_if_some_design_meets_the_budget(more, code):
    write({"store.toml": REVIEW + more})
    result = chaosctl("compare store.toml --json --workers 1")
    document = json.loads(result.stdout)
    assert result.exit_code == document["exit_code"] == code
    assert document["seeds"] == 1
    assert schema_errors("review", document) == []
    assert json.loads(Path(document["folder"], "review.json").read_text("utf-8"))["designs"] == document["designs"]


@pytest.mark.parametrize("option", ["--processes", "--broken x", "--metric throughput"])
def test_an_option_without_an_effect_is_rejected(option):
    write({"store.toml": REVIEW})
    error = chaosctl(f"compare store.toml {option}").exception
    assert isinstance(error, BadInput)
    assert str(error).startswith(option.split()[0])
    assert not Path("results").exists()


@pytest.mark.parametrize("command", ["validate", "compare", "run", "sweep", "explore", "verify"])
@pytest.mark.parametrize("start", [REVIEW, 'system.pattern = "raft"\n'], ids=["review", "experiment"])
def test_a_syntax_error_has_its_line_before_the_kind_of_the_file_is_known(command, start):
    text = start + "network.loss = 1%\n"
    write({"store.toml": text})
    result = chaosctl(f"{command} store.toml")
    assert isinstance(result.exception, BadInput) or result.exit_code == ExitCode.BAD_INPUT
    assert f"store.toml:{len(text.splitlines())}:" in f"{result.output}{result.exception}"

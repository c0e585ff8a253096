"""A user's pattern with the workload `records` works in each command, although most operations need an ID first."""

import re
import shutil
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.play.moves import PlayerCommand
from chaosctl.recording.files.stored_run import read_run
from chaosctl.support.errors import BadInput
from tests.play.engines import card_of, go_to, simulating

pytestmark = pytest.mark.thorough

BROKEN = ("--set", "system.broken=ignores-updates")


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copy(Path(__file__).with_name("notes_pattern.py"), "notes.py")
    Path("notes.toml").write_text('duration = "1s"\nseed = 1\nsystem = { pattern = "notes.py", nodes = 1 }\n')


def chaosctl(*arguments):
    return CliRunner().invoke(app, arguments)


def test_reports_call_a_record_by_its_id_and_never_a_key():
    assert chaosctl("run", "--simulate", "notes.toml", "--set", "workload.rate=50", *BROKEN).exit_code == 1
    report = chaosctl("report", "notes").stdout
    assert re.search(r"record \d{1,2}\b", report)
    assert not re.search(r"\bkey \d{1,2}\b|record 100\d{3}", report)


@pytest.mark.parametrize(
    ("options", "exit_code"),
    [
        (("--set", "system.nodes=2"), 1),  # Two creates get one ID.
        (BROKEN, 4),  # The search cannot send the update that would show this bug.
    ],
)
def test_verify_searches_only_creates_and_so_gives_no_pass(options, exit_code):
    result = chaosctl("verify", "notes.toml", "--workers", "1", "--set", "verify.timers=0", *options)
    assert result.exit_code == exit_code, result.output


def test_verify_rejects_a_script_that_needs_an_id():
    steps = ", ".join(f'{{ at = "0s", node = "n1", f = "{name}", value = 1 }}' for name in ("create", "read"))
    error = chaosctl("verify", "notes.toml", "--set", f"workload.script=[{steps}]").exception
    assert isinstance(error, BadInput)
    assert "workload.script[1]" in str(error)
    assert "any order" in str(error)


@pytest.mark.parametrize(("overrides", "verdict"), [((), "pass"), (BROKEN[1:], "fail")])
def test_a_player_can_send_each_operation_on_a_record(overrides, verdict):
    with simulating("notes.toml", *overrides) as engine:
        for number, name in enumerate(("create", "update", "read", "delete", "read"), 1):
            go_to(engine, number * 200)
            examples = engine.game.next_examples(engine.rows.operations, engine.now_ns)
            engine.move(PlayerCommand("send", ["n1"], name, examples[name]))
        go_to(engine, 1400)
        assert "record 7" in card_of(engine).answers[-1].text
    assert read_run(engine.finish()).verdict.verdict == verdict

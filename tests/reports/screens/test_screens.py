"""Golden screens: the only tests that pin the sentences and the layout of what commands print.

A case is a `.txt` file beside this module. It has a description, the files that it needs, and a terminal session:

    Why this case exists.

    -- crash.toml --
    system = { pattern = "raft" }

    -- terminal --
    $ chaosctl run --simulate crash.toml  # exit code 1
    ✗ FAIL  crash ...

If a `.tar.gz` has the name of the case, it is unpacked first. That is the place for saved runs of services.
Variables may precede a command, such as `PYTHONIOENCODING=ascii`.

To add a case, write it without the output. Then, or after an intended change, run `REWRITE_GOLDEN=1 pytest -k golden`
and review the diff. That never rewrites an exit code, so a changed verdict still fails.
"""

import os
import re
import shlex
import shutil
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from tests.cli.commands import write
from tests.search.inline_pool import InlinePool

HERE = Path(__file__).parent
CASES = sorted(path.stem for path in HERE.glob("*.txt"))

TERMINAL = "-- terminal --\n"
FILE_HEADING = re.compile(r"^-- (\S+) --\n", re.MULTILINE)
COMMAND = re.compile(r"^\$ (?P<variables>(?:\w+=\S* )*)chaosctl (?P<words>.*?)(?:  # exit code (?P<code>\d+))?$", re.M)

VARYING = {
    r"\d{4}-?\d\d-?\d\dT[\d:-]+Z?": "DATE",
    r" +(?=\n)": "",  # Editors would remove these spaces.
}
"""Patterns for what a case cannot keep, such as the time of day, and the text that it has instead."""


@pytest.mark.rows(quick={"case": ["failure", "history", "pass", "script", "service", "unknown"]})
@pytest.mark.parametrize("case", CASES)
def test_commands_print_their_golden_screens(case, monkeypatch):
    monkeypatch.setattr("chaosctl.cli.run._can_simulate_in_parallel", lambda _plans: False)  # Workers start slowly.
    monkeypatch.setattr("chaosctl.search.seed_job.simulation_pool", lambda *_arguments: InlinePool())
    monkeypatch.setattr("chaosctl.search.baselines.simulated.Pool", lambda *_arguments, **_options: InlinePool())
    monkeypatch.setattr("chaosctl.search.review.simulation_pool", lambda work, *_arguments: InlinePool(work=work))
    path = HERE / f"{case}.txt"
    inputs, expected = path.read_text(encoding="utf-8").split(TERMINAL)
    _description, *names_and_texts = FILE_HEADING.split(inputs)
    write(dict(zip(names_and_texts[::2], names_and_texts[1::2], strict=True)))
    if (archive := path.with_suffix(".tar.gz")).exists():
        shutil.unpack_archive(archive)

    commands = list(COMMAND.finditer(expected))
    assert commands, "a case needs a line that begins with `$ chaosctl`"
    printed = "\n".join(f"{command[0]}\n{output_of(command)}" for command in commands)

    if os.environ.get("REWRITE_GOLDEN"):
        path.write_text(inputs + TERMINAL + printed, encoding="utf-8")
    else:
        assert printed == expected


def output_of(command: re.Match[str]) -> str:
    """Run a command on a terminal of 80 columns, assert its exit code, and return its standard output."""
    variables = {"COLUMNS": "80", "PYTHONIOENCODING": "utf-8", "GITHUB_ACTIONS": None, "FORCE_COLOR": None}
    variables |= dict(assignment.split("=", 1) for assignment in command["variables"].split())
    runner = CliRunner(charset=variables["PYTHONIOENCODING"], env=variables)
    result = runner.invoke(app, shlex.split(command["words"]), catch_exceptions=False)
    assert result.exit_code == int(command["code"] or 0), result.output

    output = result.stdout.replace(f"{Path.cwd()}{os.sep}", "")
    for pattern, placeholder in VARYING.items():
        output = re.sub(pattern, placeholder, output)
    return output

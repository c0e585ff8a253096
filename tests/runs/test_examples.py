"""The example nodes, correct and broken, get the verdicts that their experiment files expect.

CI runs each program in one of its two languages, in turn; `make conformance` in both.
"""

import re
import shutil
from itertools import groupby
from pathlib import Path

import pytest

from chaosctl.errors import ExitCode
from tests.conftest import IS_FULL
from tests.runs.whole_program import Program

EXAMPLES = Path(__file__).parents[2] / "examples"
FOLDERS = (".", "broadcast", "g-counter", "unique-ids", "lin-kv", "kafka", "services")
EXPERIMENT_FILES = sorted(path for folder in FOLDERS for path in (EXAMPLES / folder).glob("*.toml"))
GUIDE = (EXAMPLES.parent / "docs" / "maelstrom-node.md").read_text("utf-8")

DOCUMENTED_CHALLENGES = re.findall(r"^\| [^|]+ \| `-w (\S+) ([^`]*)`", GUIDE, re.MULTILINE)
CHALLENGES = dict(sorted(DOCUMENTED_CHALLENGES, key=lambda challenge: "--nemesis" in challenge[1]))
"""The documented Gossip Glomers options for each workload. Of two challenges, the one with faults counts."""

PROGRAMS = [
    (workload, path)
    for workload in CHALLENGES
    for path in sorted(EXAMPLES.glob("echo*.*" if workload == "echo" else f"{workload}/*"))
    if path.suffix in (".py", ".js")
]


def pick_one_language_per_program():
    """Return one file of each program: the first in JavaScript, the next in Python, and so on."""
    programs = [list(files) for _, files in groupby(EXPERIMENT_FILES, lambda path: re.sub("-(js|py)$", "", path.stem))]
    return [files[number % len(files)] for number, files in enumerate(programs)]


@pytest.mark.scaled
@pytest.mark.thorough
@pytest.mark.processes
def test_every_example_ends_as_its_file_expects(tmp_path):
    assert len(EXPERIMENT_FILES) == 20
    files = EXPERIMENT_FILES if IS_FULL else pick_one_language_per_program()
    files = [path for path in files if shutil.which("node") or not path.stem.endswith("-js")]
    runs = Program(tmp_path).run_all(files)

    unexpected_outputs = {}
    for path, result in runs.items():
        output = result.stdout + result.stderr
        is_unknown_on_busy_machine = output.startswith("?") and "The machine was busy" in output
        if result.returncode != ExitCode.PASSED and not is_unknown_on_busy_machine:
            unexpected_outputs[path.stem] = output
    assert unexpected_outputs == {}


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize(("workload", "program"), PROGRAMS, ids=lambda value: getattr(value, "name", value))
def test_challenge_commands_fail_only_the_broken_programs(workload, program, tmp_path):
    is_broken = "broken" in program.read_text("utf-8")
    options = CHALLENGES[workload].split()
    if workload == "unique-ids" and is_broken:
        options[-1] += ",kill"  # Its bug shows only after a restart.
    result = Program(tmp_path).run("test", "-w", workload, "--bin", str(program), *options)
    if result.returncode == ExitCode.UNKNOWN and "The machine was busy" in result.stdout:
        pytest.skip("the machine was too busy for a verdict")
    expected_code = ExitCode.REGRESSED if is_broken else ExitCode.PASSED
    assert result.returncode == expected_code, result.stdout + result.stderr


def test_each_challenge_has_a_right_and_a_wrong_program_in_two_languages():
    variants = {(workload, path.suffix, "broken" in path.read_text("utf-8")) for workload, path in PROGRAMS}
    assert len(variants) == 4 * len(CHALLENGES) == 24

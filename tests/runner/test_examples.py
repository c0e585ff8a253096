"""The example nodes, correct and broken, get the verdicts that their experiment files expect."""

import re
import shutil
import tomllib
from pathlib import Path

import pytest

from tests.conftest import ends_as, is_as_expected
from tests.runner.whole_program import Program

EXAMPLES = Path(__file__).parents[2] / "examples"
FOLDERS = ("echo", "broadcast", "g-counter", "unique-ids", "lin-kv", "kafka", "services")
EXPERIMENT_FILES = sorted(path for folder in FOLDERS for path in (EXAMPLES / folder).glob("*.toml"))
GUIDE = (EXAMPLES.parent / "docs" / "reference" / "maelstrom.md").read_text("utf-8")

DOCUMENTED_CHALLENGES = re.findall(r"^\| [^|]+ \| `-w (\S+) ([^`]*)`", GUIDE, re.MULTILINE)
CHALLENGES = dict(sorted(DOCUMENTED_CHALLENGES, key=lambda challenge: "--nemesis" in challenge[1]))
"""The documented Gossip Glomers options for each workload. Of two challenges, the one with faults counts."""

PROGRAMS = [
    (workload, path)
    for workload in CHALLENGES
    for path in sorted(EXAMPLES.glob(f"{workload}/*"))
    if path.suffix in (".py", ".js")
]

CHALLENGERS = (
    *("echo/echo.py", "unique-ids/uuid4.py", "broadcast/hub.py", "g-counter/slots.py", "kafka/owner.py"),
    *("txn-rw-register/whole.py", "echo/echo-short.py", "g-counter/overwrite.py", "txn-rw-register/parts.py"),
)
"""A correct program for each challenge, and a broken one where no experiment file has one."""


@pytest.mark.conformance
@pytest.mark.processes
def test_every_example_ends_as_its_file_expects(tmp_path):
    assert len(EXPERIMENT_FILES) == 20
    files = [path for path in EXPERIMENT_FILES if shutil.which("node") or not path.stem.endswith("-js")]
    verdicts = Program(tmp_path).run_all(files)

    unexpected = {}
    for path, verdict in verdicts.items():
        if not is_as_expected(verdict, tomllib.loads(path.read_text("utf-8"))["expect"].get("violates", ())):
            unexpected[path.stem] = verdict.why
    assert unexpected == {}


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("program", CHALLENGERS)
def test_challenge_commands_fail_only_the_broken_programs(program, tmp_path):
    workload, path = program.partition("/")[0], EXAMPLES / program
    options = [*CHALLENGES[workload].split(), "--time-limit=8"]
    verdict = Program(tmp_path).verdict_of("test", "-w", workload, "--bin", str(path), *options)
    assert ends_as(verdict, "fail" if "broken" in path.read_text("utf-8") else "pass"), verdict.why


def test_each_challenge_has_a_right_and_a_wrong_program_in_two_languages():
    variants = {(workload, path.suffix, "broken" in path.read_text("utf-8")) for workload, path in PROGRAMS}
    assert len(variants) == 4 * len(CHALLENGES) == 24

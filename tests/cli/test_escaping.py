"""The text of an experiment controls neither the terminal nor GitHub Actions."""

import json
import re
from pathlib import Path

import pytest

from chaosctl.reports.ci.github import error_annotations
from chaosctl.support import progress
from chaosctl.support.errors import BadInput, MissingRequirement, RunError
from tests.cli.commands import chaosctl

HOSTILE = "a\x1b[2J\n::error::forged\n  ::error file=a::forged\r::stop-commands::a ##[error]forged"
OBEYED = re.compile(r"\x1b|\r|^\s*::|##\[", re.MULTILINE)

EXPERIMENT = """
"name" = "a"
system = { pattern = "raft-election", "nodes" = ["n1", "n2", "n3"] }
faults = [{ name = "first", kind = "crash", target = "n1", "at" = "1s" }]
expect.thresholds = [{ metric = "downtime", max = 1 }]
"""


@pytest.mark.thorough
def test_validate_escapes_every_string_of_a_file():
    for string in re.finditer('".*?"', EXPERIMENT):
        Path("a.toml").write_text(EXPERIMENT[: string.start()] + json.dumps(HOSTILE) + EXPERIMENT[string.end() :])
        result = chaosctl("validate a.toml")
        assert result.exit_code in (0, 2)
        assert not OBEYED.search(result.output)


@pytest.mark.parametrize("kind", [BadInput, RunError, MissingRequirement])
def test_errors_and_their_annotations_are_escaped(kind):
    assert not OBEYED.search(str(kind(HOSTILE)))
    (annotation,) = error_annotations(kind(HOSTILE))
    assert annotation.isprintable()


def test_warnings_are_escaped(capsys):
    progress.warn(HOSTILE)
    (line,) = capsys.readouterr().err.splitlines()
    assert not OBEYED.search(line)


def test_line_breaks_addresses_and_casts_stay():
    message = "It printed:\n\t::1 ::ffff:10.0.0.1 id::text std::io::Error"
    assert str(RunError(message)) == message

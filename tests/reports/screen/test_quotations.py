"""Reports choose among the claim, detail and advice of a result, and never change the words or values within them."""

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app

LOST_WRITE = """
duration = "2s"
seed = 1
system = { pattern = "eventual", nodes = 3 }
workload.script = [
  { at = "500ms", node = "n1", f = "write", value = [0, 1] },
  { at = "1s", node = "n2", f = "write", value = [0, "VALUE"] },
]
faults = [
  { kind = "partition", groups = [["n2"], ["n1", "n3"]], at = "900ms", duration = "500ms" },
  { kind = "crash", target = "n2", at = "1100ms", restart_after = "100ms", disk = "wipe" },
]
"""

CLAIM = 'Dr. Who got the seat "paid: no. 7" twice.'
DETAIL = "It was the last seat."
ADVICE = "Lock the row."

OWN_CHECK = f"""
from chaosctl import violated

class Seats:
    needs = ()

    def judge(self, recording):
        return violated({CLAIM!r}).with_advice({ADVICE!r}).with_detail({DETAIL!r})
"""

WITH_OWN_CHECK = """
duration = "200ms"
seed = 1
system = { pattern = "single", nodes = 1 }
expect.checks = ["seats.py"]
"""


def printed(*words):
    """Return the output of a command as one line."""
    return " ".join(CliRunner().invoke(app, words).stdout.split())


@pytest.mark.thorough
@pytest.mark.parametrize("value", ["paid and started", "sent. Then: read; and wrote (after restart 1)"])
def test_each_step_quotes_a_lost_value_as_the_client_wrote_it(value):
    Path("e.toml").write_text(LOST_WRITE.replace("VALUE", value))

    for text in (printed("run", "--simulate", "e.toml"), printed("report")):
        assert text.count(f'"{value}"') == text.count(f'"{value[:4]}') >= 2


@pytest.mark.thorough
def test_the_screen_has_the_whole_claim_of_a_check_and_json_has_each_part():
    Path("seats.py").write_text(OWN_CHECK)
    Path("e.toml").write_text(WITH_OWN_CHECK)

    screen = printed("run", "--simulate", "e.toml")
    check = json.loads(printed("report", "--json", "--all"))["verdict"]["checks"]["seats.py"]

    assert CLAIM in screen
    assert DETAIL not in screen
    assert (check["claim"], check["detail"], check["advice"]) == (CLAIM, DETAIL, ADVICE)
    assert check["why"] == f"{CLAIM} {DETAIL} {ADVICE}"
    assert check["why"] in printed("report")

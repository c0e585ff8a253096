"""The probe after a fault also looks for lasting harm, so that the scenario need not start once more."""

from pathlib import Path

import pytest

from tests.applications.search.till import explore, write_till

pytestmark = [pytest.mark.processes, pytest.mark.conformance, pytest.mark.timeout(900)]

ONE_RESET = "--limit=1", "--", "sh", "-c", "echo >> iterations; curl -fsS -X POST $BASE_URL/ship/$CHAOSCTL_ID"


def test_a_healthy_application_gets_one_iteration_after_a_fault():
    write_till()
    result = explore(*ONE_RESET)
    assert (result["tried"], result["findings"]) == (1, [])
    expected = {"warm-up": 4, "twice in a row": 1, "trial": 1, "probe": 1}
    assert len(Path("iterations").read_text()) == sum(expected.values())


def test_a_probe_with_the_right_answer_does_not_hide_lasting_harm():
    write_till(REPEAT="{data}/repeat")
    result = explore(*ONE_RESET)
    assert result["verdict"] == "fail"
    assert [finding["cause"] for finding in result["findings"]] == ["POST /ship/*, stays wrong: bank"]

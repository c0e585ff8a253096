"""A default check that cannot apply is reported, and does not prevent a pass. One that lacks evidence does."""

import pytest

from chaosctl.reports.details.limits import untested_notes
from tests.patterns.runs import with_faults

pytestmark = pytest.mark.thorough

# n3 is the resource, to which no client sends.
LEASE = """
duration = "3s"
system = { pattern = "lease", nodes = 3 }
workload.rate = 20
"""


def isolate(node: str, duration: str) -> str:
    return (
        f'faults=[{{ kind = "partition", shape = "isolate", target = "{node}", at = "1s", duration = "{duration}" }}]'
    )


def test_a_minority_without_clients_is_not_applicable(simulate):
    run = simulate(LEASE, 3, [isolate("n3", "2s")])
    assert run.verdict == "pass", run.why
    assert "no-minority-progress" not in run.finished.verdict.checks
    assert "no-minority-progress" in " ".join(untested_notes(run.finished.recording))


def test_a_check_that_the_file_names_is_never_skipped(simulate):
    run = simulate(LEASE, 3, [isolate("n3", "2s"), 'expect.checks=["no-minority-progress"]'])
    assert run.verdict == "unknown"
    assert "Remove this check" in run.why


def test_a_minority_whose_clients_had_no_time_is_unknown_until_the_advice_is_followed(simulate):
    run = simulate(LEASE, 3, [isolate("n2", "401ms")])
    assert run.verdict == "unknown"
    assert "Isolate n2 for at least 1.4 s" in run.why
    assert simulate(LEASE, 3, [isolate("n2", "1.4s")]).finished.verdict.checks["no-minority-progress"].result == "pass"


def test_a_minority_was_asked_although_its_clients_went_on_to_other_nodes(simulate):
    file = 'duration = "2s"\nsystem.pattern = "bully"\nworkload.rate = 20'
    stop = {"target": "n3", "at": "1s", "duration": "500ms"}
    faults = with_faults(stop | {"kind": "partition", "shape": "isolate"}, stop | {"kind": "pause"})
    assert simulate(file, 3, [faults]).finished.verdict.checks["no-minority-progress"].result == "pass"

"""Words of the screen that a reader could take for something else."""

import pytest

from chaosctl.reports.screen.limit_clauses import clauses_of_missed_limit, missed_limit
from chaosctl.reports.screen.notes import notes_of

pytestmark = pytest.mark.thorough


@pytest.mark.parametrize("broken", ["", 'broken = "send-before-commit"'])
def test_a_pass_tells_that_it_has_missed_a_planted_bug(simulated, broken):
    run = simulated(f'seed = 1\nduration = "1s"\n[system]\npattern = "outbox"\n{broken}')
    assert run.verdict.verdict == "pass"
    assert any("send-before-commit" in note.text for note in notes_of(run) if note.label == "Untested") == bool(broken)


@pytest.mark.parametrize(("limit", "words"), [("1m", "1 min"), ("500ms", "500 ms")])
def test_a_limit_in_minutes_does_not_read_as_meters(simulated, limit, words):
    run = simulated(f"""
        seed = 1
        duration = "3m"
        system.pattern = "two-phase-commit"
        workload.rate = 1
        faults = [{{ kind = "crash", target = "n1", at = "10s", duration = "2m" }}]
        expect.thresholds = ["downtime < {limit}"]
    """)
    assert f"limit of {words}," in clauses_of_missed_limit(run, missed_limit(run))[0]

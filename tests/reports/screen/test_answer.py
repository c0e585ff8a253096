"""The first sentence of a screen is the reason for its verdict, whatever else happened in the run."""

from random import Random

import pytest

from chaosctl.recording.files.verdict_document import Rank, Verdict
from chaosctl.reports.details.anomalies import found_anomalies
from chaosctl.reports.screen.answer import brief_answer
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.reports.wording.metric_names import metric_noun
from tests.reports.printed import first_screen
from tests.reports.samples import failed_run

SYSTEMS = (
    'pattern = "single"',
    'pattern = "raft"',
    'pattern = "two-phase-commit"',
    'pattern = "primary-backup", options = { mode = "asynchronous", failover = "automatic" }',
)
FAULTS = (
    'kind = "crash", target = "n1"',
    'kind = "crash", target = "n1", disk = "wipe"',
    'kind = "pause", target = "n1"',
    'kind = "loss", probability = "0.001%"',
)
THRESHOLDS = ([], ["downtime < 50ms"], ["availability >= 99%"], ["latency-p50 < 1ms"])


def first_sentence(text):
    return text.partition(". ")[0].removesuffix(".").lower()


def reasons_of(run):
    """Return what the run holds against a pass. The first sentence must have one of these."""
    verdict = run.verdict
    if verdict.verdict is Verdict.UNKNOWN:
        return [first_sentence(verdict.why).removeprefix(f"{verdict.cause}: ")]
    failed = [check for check in verdict.checks.values() if check.result is Verdict.FAIL]
    damage = [each.damage for each in found_anomalies(run) if each.check and each.damage]
    missed = [metric_noun(each.metric, "") for each in verdict.thresholds if each.result is Verdict.FAIL]
    return [*(first_sentence(check.why) for check in failed), *(each.effect for each in damage)] or missed


@pytest.mark.thorough
@pytest.mark.rows(ci=3)
@pytest.mark.parametrize("seed", range(48))
def test_a_run_that_does_not_pass_opens_with_its_reason(simulated, seed):
    random = Random(seed)
    run = simulated(f"""
        seed = {seed}
        duration = "1500ms"
        system = {{ {SYSTEMS[seed % len(SYSTEMS)]} }}
        workload = {{ rate = 40, timeout = "300ms" }}
        faults = [{{ {random.choice(FAULTS)}, at = "500ms", duration = "{random.randint(300, 700)}ms" }}]
        expect.thresholds = {random.choice(THRESHOLDS)}
    """)
    opening = first_sentence(screen_of(run).answer)
    if run.verdict.verdict is Verdict.PASS:
        assert "consistent" in opening or "passed" in opening
    else:
        assert any(reason in opening for reason in reasons_of(run)), (opening, run.verdict.why)
        assert "consistent" not in opening


@pytest.mark.thorough
def test_a_pass_says_so_before_it_counts_the_anomalies_that_it_allows(simulated):
    run = simulated("""
        seed = 1
        duration = "1500ms"
        system.pattern = "orders"
        faults = [{ kind = "delay", amount = "20ms", at = "500ms", duration = "500ms" }]
    """)
    answer, brief = screen_of(run).answer, brief_answer(run)
    assert run.verdict.verdict is Verdict.PASS
    assert answer.index("passed") < answer.index("stale")
    assert brief.index("allowed") < brief.index("stale")


def test_an_exit_comes_first_with_its_error_in_one_piece_although_the_data_is_undecided(store):
    builder, verdict = failed_run()
    error = "'ValueError: no peer to gossip with'"
    exited = {"result": "fail", "rank": Rank.PROGRESS, "has_exits": True}
    verdict["checks"] = {
        "set-full": {"result": "unknown", "rank": Rank.DATA, "why": "No final read succeeded."},
        "progress": exited | {"why": f"n1 exited unexpectedly at 0.515 s with status 1: {error}."},
    }

    _headline, first, second, *others = first_screen(store(builder, verdict)).splitlines()

    assert "n1 exited" in first
    assert error in second
    [row] = [line for line in others if "progress" in line]
    assert "exited" in row
    assert "recover" not in row


@pytest.mark.conformance
def test_the_late_replies_of_a_delay_are_no_trouble(simulated):
    run = simulated("""
        seed = 1
        duration = "1500ms"
        system.pattern = "tcc"
        faults = [{ kind = "delay", amount = "130ms", at = "300ms", duration = "1s" }]
    """)
    assert run.metrics.find("availability", phase="faults").value < 1, "some replies came too late"
    assert "Trouble" not in [note.label for note in screen_of(run).notes]

"""A participant loses commits with its disk. The tests add up the final audits themselves, and compare the verdict."""

import pytest

import chaosctl

OPENING_TOTAL = 10 * 100


def run_with_disk_loss(tmp_path, pattern, options, disk, seed):
    """Return a run in which n2 loses data at 0.75 s, and by how much its final total is wrong."""
    file = tmp_path / "erased.toml"
    file.write_text(f"""
        duration = "1.6s"
        settle = "500ms"
        system = {{ pattern = "{pattern}", options = {{ {options} }} }}
        workload.rate = 50
        faults = [{{ kind = "crash", target = "n2", at = "750ms", duration = "600ms", disk = "{disk}" }}]
    """)
    result = chaosctl.run(file, simulate=True, seed=seed)
    audits = [row.value for row in result.history if row.final and row.type == "ok"]
    return result, sum(sum(balances.values()) for balances in audits) - OPENING_TOTAL


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("pattern", "options", "disk"),
    [
        ("two-phase-commit", "", "wipe"),
        ("tcc", "", "lose-tail"),
        ("saga", "max_balance = 130", "wipe"),  # The limit makes it compensate transfers.
        ("transactional-message", "max_balance = 130", "wipe"),  # The limit leaves dead letters.
    ],
)
def test_wrong_total_fails_and_never_converges(tmp_path, pattern, options, disk):
    result, surplus = run_with_disk_loss(tmp_path, pattern, options, disk, seed=2)
    assert surplus != 0
    assert result.checks["conservation"].result == "fail"
    assert f"found {abs(surplus)} units of money" in result.checks["conservation"].why
    convergence = result.metrics.find("convergence-time")
    assert convergence.extra["at_least"]
    assert convergence.value > 1.6 - 0.75


@pytest.mark.thorough
def test_outbox_that_repeats_its_erased_commit_converges(tmp_path):
    result, surplus = run_with_disk_loss(tmp_path, "outbox", "", "lose-tail", seed=2)
    assert (surplus, result.checks["conservation"].result) == (0, "pass")
    convergence = result.metrics.find("convergence-time")
    assert "at_least" not in convergence.extra
    assert convergence.value >= 0.6  # n2 was down for this long.

"""`tcc` is a framework: another business, in a few lines, keeps the same promises under the same faults.

That business, in tcc_deductions.py, takes the money at Try instead of reserving it.
"""

import pytest

pytestmark = pytest.mark.thorough


@pytest.fixture(autouse=True)
def _install_deducting_pattern(install):
    install("deducting", "tests.patterns.transactions.tcc_deductions:DEDUCTING")


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("name", ["no-fault", "lossy", "coordinator-crash", "resource-crash", "order-crash"])
def test_second_business_passes_what_the_first_does(name, simulate):
    run = simulate(f"tcc/{name}", overrides=['system.pattern="deducting"'])
    assert run.verdict == "pass", run.why


def test_a_try_that_reserves_nothing_fails_although_no_account_is_overdrawn(install, simulate):
    install("only-looking", "tests.patterns.transactions.tcc_deductions:ONLY_LOOKING")
    rich = ['system.pattern="only-looking"', "system.options.balance=100000"]
    run = simulate("tcc/no-fault", overrides=rich)
    assert run.verdict == "fail"
    assert "reserved" in run.why

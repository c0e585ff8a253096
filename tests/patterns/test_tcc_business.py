"""`tcc` is a framework: another business, in a few lines, keeps the same promises under the same faults.

That business is in tcc_deductions.py. The fixtures `install` and `simulate` are in tests/conftest.py.
"""

import pytest

from tests.conftest import text_of

pytestmark = pytest.mark.thorough


@pytest.fixture(autouse=True)
def _deducting(install):
    install("deducting", "tests.patterns.tcc_deductions:DEDUCTING")


@pytest.mark.parametrize("name", ["no-fault", "lossy", "manager-crash", "resource-crash", "order-crash"])
def test_second_business_passes_what_the_first_does(name, simulate):
    text = text_of(f"tcc/{name}")
    run = simulate(text.replace('pattern = "tcc"', 'pattern = "deducting"'))
    assert run.verdict == "pass", run.why

"""Each built-in pattern has the parts that the other tests rely on. CONTRIBUTING.md says how to write them."""

import pytest

from chaosctl.experiment import library
from chaosctl.patterns import load_pattern
from tests.conftest import SHIPPED_PATTERNS
from tests.patterns.expectations import EXPECTATIONS


@pytest.mark.thorough
@pytest.mark.parametrize("name", SHIPPED_PATTERNS)
def test_pattern_has_checks_a_broken_variant_an_experiment_and_expectations(name):
    pattern = load_pattern(name)
    assert pattern.name == name
    assert pattern.checks
    assert pattern.broken, "add a broken variant, which shows that the checks can fail"
    assert library.resolve_name(name), f"begin one file in experiments/{name}/ with `{library.START_MARKER}`"
    assert name in EXPECTATIONS, "add an entry to tests/patterns/expectations.py"

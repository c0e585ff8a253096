"""Every broken variant overrides one step, and has an experiment that it fails.

A broken variant is a subclass of a role with a planted bug. Its `violates` names the check that must catch it.
"""

import inspect
import tomllib

import pytest

from chaosctl.node.role import Role
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.runner.catalogue import catalogue
from tests.conftest import EXPERIMENTS, text_of

VARIANTS = [(pattern, name) for pattern in PATTERNS for name in load_pattern(pattern).broken]


def read_expected_failures() -> dict[tuple[str, str], list[str]]:
    """Map each (pattern, variant) to the checks that must fail in its experiment."""
    failures = {}
    for name in sorted(EXPERIMENTS):
        experiment = tomllib.loads(text_of(name))
        system = experiment["system"]
        if "broken" in system:
            failures[system["pattern"], system["broken"]] = experiment["expect"]["violates"]
    return failures


EXPECTED_FAILURES = read_expected_failures()


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(("pattern", "variant"), VARIANTS)
def test_variant_overrides_one_step_and_has_an_experiment(pattern, variant):
    broken = load_pattern(pattern).broken[variant]
    correct_role = next(role for role in load_pattern(pattern).roles.values() if issubclass(broken, role))
    methods = {name for name, member in vars(broken).items() if inspect.isfunction(member)}
    [step] = methods - {"variables"}  # That only hides the missing part from a game.
    assert hasattr(correct_role, step)
    assert not hasattr(Role, step), "the step must belong to the protocol, not to the runtime"

    assert broken.violates in catalogue().all_checks
    # Every run has "progress", and every run that deletes has "no-resurrection".
    assert broken.violates in (*load_pattern(pattern).checks, "progress", "no-resurrection")
    assert (pattern, variant) in EXPECTED_FAILURES, f"write tests/experiments/{pattern}/{variant}.toml"
    assert broken.violates in EXPECTED_FAILURES[pattern, variant]

"""The numbers on a game's card add up, and state the same damage as the report."""

from types import SimpleNamespace

import pytest

from chaosctl import Damage
from chaosctl.analysis.findings.damage import units_of
from chaosctl.node.challenge import Played
from chaosctl.patterns.client_cards import sum_of_accounts


@pytest.mark.parametrize(
    ("held", "damage", "line"),
    [
        (203, units_of("money", 3, "created"), "hold 203 of 200: 3 units of money created."),
        (210, units_of("money", 3, "created"), "210 of 200, and will end with 203: 3 units of money created."),
        (180, units_of("money", 5, "lost"), "180 of 200, and will end with 195: 5 units of money lost."),
        (190, Damage(1, "acknowledged message", "lost"), "190 in the accounts + 10 in flight = 200."),
    ],
)
def test_the_sum_of_the_accounts_fits_the_damage(held, damage, line):
    options = SimpleNamespace(opening_balances=lambda: {"a0": 200})
    [shown] = sum_of_accounts(Played(0, options, [], [], {"balances": {"n1": {"a0": str(held)}}}, {}, [damage]))
    assert shown.text.endswith(line)

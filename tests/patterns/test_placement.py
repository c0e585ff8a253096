"""A placement is rejected if a role could never serve in it.

A placement says which nodes run each role. Each test changes that of a named experiment, in the syntax of
`--set`.
"""

import pytest

from chaosctl.support.errors import BadInput
from tests.conftest import plan_of, text_of


@pytest.mark.parametrize(
    ("experiment", "change", "why"),
    [
        ("quorum-register/no-fault", 'system.roles.replica=["n1", "n2"]', "replica on every node, also on n3, n4, n5"),
        ("split-brain/no-fault", 'system.roles.member=["n1", "n2", "n3"]', "member on every node, also on n4, n5"),
        ("lease/no-fault", "system.nodes=1", "No node is left for the role holder"),
        (
            "raft-election/no-fault",
            'system.roles={ voter = ["n1", "n2", "n3"], executor = ["n3", "n4"] }',
            "executor needs the role voter on its own node, also on n4",
        ),
    ],
    ids=["only role is missing", "required role is missing", "no node left", "partner role is missing"],
)
def test_unusable_placement_is_rejected(experiment, change, why):
    with pytest.raises(BadInput) as refusal:
        plan_of(text_of(experiment), overrides=[change])
    assert why in str(refusal.value)


def test_role_is_placed_with_the_role_it_depends_on():
    plan = plan_of(text_of("raft-election/no-fault"), overrides=['system.roles.voter=["n1", "n2", "n3"]'])
    assert list(plan.subject.placement["executor"]) == ["n1", "n2", "n3"]


@pytest.mark.parametrize(
    "system",
    [
        'pattern = "transactional-message", nodes = 1',
        'pattern = "transactional-message", nodes = 2',
        'pattern = "transactional-message", roles.participant = 1',
        'pattern = "outbox", nodes = 1',
        'pattern = "outbox", nodes = 2, roles.broker = ["n1"]',
    ],
)
def test_one_shard_is_rejected_where_it_would_send_no_message(system):
    with pytest.raises(BadInput, match="participant"):
        plan_of(f"system = {{ {system} }}")

"""The services of an order: which node holds each, which one commits first, and what a screen says about them."""

import pytest

from chaosctl.experiment.review import load_review
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput
from tests.cli.commands import stdout_of, write
from tests.conftest import plan_of
from tests.patterns.runs import with_faults

PATTERNS = ("two-phase-commit", "tcc", "saga", "outbox", "transactional-message")
SEQUENTIAL_PATTERNS = PATTERNS[2:]
ACCOUNT_BY_SERVICE = {"order": "sold/i0", "stock": "stock/i0", "payment": "wallet/c0"}

SHOP = """
duration = "400ms"
seed = 1
system = { pattern = "tcc", nodes = 4, options = { accounts = 0, items = 1, customers = 1 } }
workload = { kind = "order", rate = 10, options = { audits = 0 } }
"""


def holders_in(run) -> dict[str, str]:
    """Return the node that has changed the account of each service."""
    node_by_account = {account: event["node"] for event in run.events("prepared") for account in event["effects"]}
    return {service: node_by_account[account] for service, account in ACCOUNT_BY_SERVICE.items()}


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("nodes", [3, 4])
@pytest.mark.parametrize("pattern", PATTERNS)
def test_a_fault_that_targets_a_service_hits_the_node_with_its_accounts(pattern, nodes, simulate):
    pauses = [
        {"name": name, "kind": "pause", "target": name, "at": f"{at}ms", "duration": "10ms"}
        for name, at in zip(ACCOUNT_BY_SERVICE, (200, 250, 300), strict=True)
    ]

    run = simulate(SHOP, overrides=[f"system.pattern={pattern}", f"system.nodes={nodes}", with_faults(*pauses)])

    recording = run.finished.recording
    assert {row.name: row.targets[0] for row in recording.faults if row.targets} == holders_in(run)
    assert recording.info.vocabulary.data_roles == holders_in(run)


@pytest.mark.thorough
@pytest.mark.parametrize("nodes", ['["hub", "payment", "order", "stock"]', '["stock", "payment", "order"]'])
@pytest.mark.parametrize("pattern", PATTERNS)
def test_a_node_with_the_name_of_a_service_holds_it(pattern, nodes, simulate):
    run = simulate(SHOP, overrides=[f"system.pattern={pattern}", f"system.nodes={nodes}"])
    assert holders_in(run) == {service: service for service in ACCOUNT_BY_SERVICE}


@pytest.mark.thorough
@pytest.mark.parametrize("service", ACCOUNT_BY_SERVICE)
@pytest.mark.parametrize("pattern", SEQUENTIAL_PATTERNS)
def test_the_chosen_service_commits_first(pattern, service, simulate):
    run = simulate(SHOP, overrides=[f"system.pattern={pattern}", f"system.options.commits_first={service}"])
    assert run.events("committed")[0]["node"] == holders_in(run)[service]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("pattern", "holders", "first"),
    [("saga", "n2 n3 n4", "n4"), ("outbox", "n1 n2 n3", "n3"), ("transactional-message", "n2 n3 n4", "n3")],
)
def test_a_file_that_chooses_nothing_keeps_its_placement_and_order(pattern, holders, first, simulate):
    run = simulate(SHOP, overrides=[f"system.pattern={pattern}"])
    assert list(holders_in(run).values()) == holders.split()
    assert run.events("committed")[0]["node"] == first


@pytest.mark.conformance
@pytest.mark.parametrize("service", ACCOUNT_BY_SERVICE)
@pytest.mark.parametrize("pattern", SEQUENTIAL_PATTERNS)
def test_orders_stay_atomic_under_crashes_whichever_service_commits_first(pattern, service, simulate):
    overrides = [f"system.options.commits_first={service}"]
    if pattern == "transactional-message":  # Its consumers cannot reject, so nothing may run out.
        overrides += ["system.options.units=1000", "system.options.balance=10000"]
    run = simulate(f"{pattern}/order-crash", overrides=overrides)
    assert run.verdict == "pass", run.why


@pytest.mark.parametrize(
    ("overrides", "hint"),
    [
        (['faults=[{ kind = "crash", target = "stok", at = "1ms" }]'], '"stock"'),
        (['faults=[{ kind = "crash", target = "stock", at = "1ms" }]', 'workload={ kind = "bank" }'], "workload.kind"),
        (['system.nodes=["stock", "a", "b"]', 'system.roles.participant=["a", "b"]'], "must hold"),
    ],
)
def test_a_service_that_no_node_would_hold_is_an_error(overrides, hint):
    with pytest.raises(BadInput, match=hint):
        plan_of(SHOP, overrides=overrides)


@pytest.mark.thorough
def test_screens_say_which_service_a_crashed_node_holds():
    write({"shop.toml": f'{SHOP}faults = [{{ kind = "crash", target = "n3", at = "150ms", duration = "100ms" }}]'})

    assert "n3 (stock)" in stdout_of("run --simulate shop.toml --set duration=1s")
    comparison = stdout_of("compare shop.toml --set duration=1s --seeds 1 --vary system.pattern=tcc,outbox")
    assert "n3 stores the stock data, but the payment data with outbox" in comparison


REVIEW = """
workload.kind = "order"
system = { nodes = 4, options = { items = 1, customers = 1 } }
faults = [{ name = "stock-crash", kind = "crash", target = "stock", duration = "10m", per_year = 4 }]
designs.xa.system.pattern = "two-phase-commit"
designs.message.system.pattern = "transactional-message"
designs.table.system.pattern = "outbox"
"""


@pytest.mark.parametrize(
    ("overrides", "first"),
    [
        ([], "stock"),
        (["system.options.commits_first=order"], "order"),
        (["designs.table.system.options.commits_first=payment"], "payment"),
    ],
)
def test_all_designs_of_a_review_commit_the_same_service_first(overrides, first):
    write({"review.toml": REVIEW})
    review = load_review("review.toml", catalogue(), overrides)
    assert [design.experiment.system.options.get("commits_first") for design in review.designs] == [None, first, first]


def test_designs_that_commit_different_services_first_are_an_error():
    write({"review.toml": REVIEW})
    overrides = [
        f"designs.{name}.system.options.commits_first={first}"
        for name, first in [("message", "stock"), ("table", "order")]
    ]
    with pytest.raises(BadInput, match="the same for all"):
        load_review("review.toml", catalogue(), overrides)

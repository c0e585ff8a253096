"""Availability, staleness and convergence of the shop, for each placement of its parts.

A storefront takes orders, and a stock fills them later. The experiments base/* crash a node of a shop that runs in one
process, split over several nodes, or replicated.
"""

import pytest

from chaosctl.node.backoff import longest_wait_s

pytestmark = pytest.mark.thorough

SETTLED_S = 1.1 + longest_wait_s(0.1)
"""Orders settle with the first try after the stock has restarted, which takes 1 s."""


def availability(run, f: str) -> float:
    """Return the availability of the operation `f` during faults, from 0 to 1."""
    return run.metric("availability", phase="faults", f=f)


def test_single_process_shop_is_down_during_a_crash(simulate):
    run = simulate("base/monolith")
    assert all(availability(run, f) < 0.1 for f in ("browse", "order", "track"))
    assert run.metric("convergence-time") < 0.1


def test_split_shop_takes_orders_without_its_stock(simulate):
    run = simulate("base/microservices")
    assert availability(run, "order") == availability(run, "track") == 1
    assert 0 < availability(run, "browse") < 0.6
    assert 0.5 < run.metric("convergence-time") < SETTLED_S


def test_replicated_shop_stays_available(simulate):
    run = simulate("base/replicated")
    assert availability(run, "browse") == availability(run, "order") == availability(run, "track") == 1
    assert run.metric("convergence-time") < SETTLED_S


@pytest.mark.conformance
def test_frequent_refresh_reduces_stale_reads(simulate):
    rare = simulate("orders/no-fault", overrides=['system.options.refresh_interval="200ms"'])
    often = simulate("orders/no-fault", overrides=['system.options.refresh_interval="10ms"'])
    assert rare.metric("stale-reads") > 2 * often.metric("stale-reads") > 0


def test_the_stocks_together_own_all_units_even_if_they_do_not_divide(simulate):
    run = simulate("orders/no-fault", overrides=["system.options.units=61", "duration=100ms"])
    shares = [event["left"] for event in run.events("stocked") if event["item"] == 0]
    assert sorted(shares) == [30, 31]

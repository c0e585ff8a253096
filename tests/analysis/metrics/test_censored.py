"""Availability during faults, where some requests are still open when the fault ends. Times are in ms."""

import random
import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.analysis.metrics.known_outages import Fault, Load, Measured, Outage, Request, delay, record

PAUSE = Fault(1000, 2000, "pause")
HEALTHY = [Request(at_ms, 10) for at_ms in range(0, 1000, 100)]


def during_faults(requests, faults=(PAUSE,), timeout_ms=5000, **selection):
    return Measured("availability", record(requests, faults, timeout_ms)).find(phase="faults", **selection)


def held_at(nodes, outage, requests):
    return [outage.hit([each])[0] if each.node in nodes else each for each in requests]


def paused_register(target, latency_ms, length_ms=500, load="rate = 50"):
    """Return an experiment in which a healthy request takes six times the latency."""
    start_ms = 500 + 20 * latency_ms
    return f"""
        seed = 1
        duration = "{start_ms + length_ms + 500}ms"
        system.pattern = "quorum-register"
        network.latency = "{latency_ms}ms"
        workload = {{ {load}, timeout = "10s" }}
        faults = [{{ kind = "pause", target = "{target}", at = "{start_ms}ms", duration = "{length_ms}ms" }}]
        expect.thresholds = ["availability >= 90% during faults"]
    """


def test_the_estimate_is_the_product_limit_of_kaplan_and_meier():
    """Their example has deaths at 0.8, 3.1, 5.4 and 9.2 months, and losses at 1.0, 2.7, 7.0 and 12.1 months."""
    succeeded = [Request(1000, age_ms) for age_ms in (8, 31, 54, 92)]
    censored = [Request(2000 - age_ms, 500) for age_ms in (10, 27, 70, 121)]
    assert during_faults([*HEALTHY, *succeeded, *censored]).value == pytest.approx(1 - 7 / 8 * 4 / 5 * 3 / 4 * 1 / 2)


@pytest.mark.thorough
@settings(max_examples=25)
@given(st.integers(1, 400), st.integers(0, 3), st.integers(1000, 1500), st.sampled_from([600, 1200]))
def test_each_held_node_costs_its_share_at_any_latency(latency_ms, held_count, start_ms, length_ms):
    outage = Outage(start_ms, start_ms + length_ms, "hold")
    nodes = ["n1", "n2", "n3"][:held_count]
    value = during_faults(held_at(nodes, outage, Load(latency_ms=latency_ms, nodes=3).requests()), [outage.fault])
    assert (value.value, value.is_lower_bound) == (pytest.approx(1 - held_count / 3), False)


@pytest.mark.thorough
@settings(max_examples=25)
@given(st.integers(20, 400), st.floats(0.1, 0.99), st.booleans())
def test_a_fault_that_is_shorter_than_a_healthy_request_decides_nothing(latency_ms, ratio, is_harmful):
    outage = Outage(1000, 1000 + ratio * latency_ms, "hold")
    requests = Load(latency_ms=latency_ms).requests()
    availability = Measured("availability", record(outage.hit(requests) if is_harmful else requests, [outage.fault]))
    assert availability.verdict(phase="faults", min=0.5) == availability.verdict(phase="faults", max=0.5) == "unknown"


@pytest.mark.thorough
def test_requests_that_the_end_of_a_fault_saves_do_not_raise_the_estimate():
    """Half of the requests hang. The fault ends before any times out, and while a third of them is young."""
    draw = random.Random(0)
    outage = Outage(1000, 2000, "hold")
    requests = Load(rate=400, latency_ms=300).requests()
    requests = [outage.hit([each])[0] if each.sent_ms > 1000 and draw.random() < 0.5 else each for each in requests]
    assert during_faults(requests).value == pytest.approx(0.5, abs=0.05)


@pytest.mark.thorough
def test_each_kind_and_each_fault_has_an_estimate_of_its_own():
    requests = Outage(1000, 2000, "hold", ("write",)).hit(Load(weights=(1, 1, 0), latency_ms=200).requests())
    assert [during_faults(requests, f=f).value for f in ("write", "read")] == [0, 1]
    requests = Outage(1000, 2000, "hold").hit(Load(latency_ms=200).requests())
    slow_success = Request(2500, 1400)
    assert during_faults([*requests, slow_success], [PAUSE, Fault(2500, 4000)]).value == pytest.approx(76 / 126)


def test_a_request_that_fails_after_its_fault_is_no_success():
    assert during_faults([*HEALTHY, Request(1000, 10), Request(1995, 9000)]).value == 0.5


def test_a_delay_censors_nothing():
    assert during_faults([*HEALTHY, Request(1000, 400)], [delay(1000, 1300, 100)]).value == 1


@pytest.mark.conformance
@pytest.mark.parametrize("latency_ms", [30, 1, 10, 60])
@pytest.mark.parametrize(("target", "availability"), [("n3", 2 / 3), ("all", 0)])
@pytest.mark.parametrize("load", ["rate = 50", "clients = 3"])
def test_a_slow_network_does_not_hide_a_pause(simulate, latency_ms, target, availability, load):
    run = simulate(paused_register(target, latency_ms, load=load))
    assert run.metric("availability", phase="faults") == pytest.approx(availability, abs=0.04)
    assert (run.metric("availability"), run.verdict) == (1, "fail")


@pytest.mark.conformance
@pytest.mark.parametrize("load", ["rate = 20", "clients = 3"])
def test_the_advice_on_a_short_fault_gives_a_verdict(simulate, load):
    short = simulate(paused_register("n3", 150, load=load))
    assert short.verdict == "unknown"
    [threshold] = short.finished.verdict.thresholds
    length_ms = int(re.search(r"at least (\d+) ms", threshold.why)[1])
    assert simulate(paused_register("n3", 150, length_ms, load)).verdict == "fail"

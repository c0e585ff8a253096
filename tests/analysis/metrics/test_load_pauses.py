"""A pause of the load is neither uptime nor downtime. Each test draws a run, and then stops its clock for a while.

Times are in milliseconds.
"""

from random import Random

import pytest

from tests.analysis.metrics.known_outages import END_MS, REPAIR_MS, Fault, Load, Measured, Outage, Request, record

PAUSE_MS = 1500
INTERVAL_MS = 40
LOAD = Load(rate=1000 // INTERVAL_MS)


def with_pause(requests, faults, at_ms):
    """Return the run in which all that comes after a time is later by a pause."""

    def shifted(time_ms):
        return time_ms + PAUSE_MS if time_ms > at_ms else time_ms

    requests = [request._replace(sent_ms=shifted(request.sent_ms)) for request in requests]
    faults = [Fault(shifted(fault.start_ms), shifted(fault.end_ms)) for fault in faults]
    run = record([request for request in requests if request.sent_ms < END_MS], faults)
    run.event(at_ms, "runner", "load_paused", role="runner")
    return run.event(at_ms + PAUSE_MS, "runner", "load_resumed", role="runner")


def assert_encloses(value, true_s):
    low_s, high_s = value.bounds
    assert true_s - 0.1 <= low_s <= true_s <= high_s <= true_s + 0.1
    assert low_s <= value.value <= high_s


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("place", ["before", "start", "within", "end", "after"])
@pytest.mark.parametrize("seed", range(2))
def test_the_bounds_enclose_an_outage_wherever_the_pause_is(place, seed):
    random = Random(seed)
    start_ms = random.randint(500, 900)
    outage = Outage(start_ms, start_ms + random.randint(600, 1200))
    fault = Fault(start_ms, start_ms + 200)
    places_ms = {"before": 200, "start": start_ms, "within": start_ms + 400, "end": outage.end_ms, "after": 2300}
    at_ms = places_ms[place] // INTERVAL_MS * INTERVAL_MS + INTERVAL_MS / 2  # No request is in flight then.

    run = with_pause(outage.hit(LOAD.requests()), [fault], at_ms)

    assert_encloses(Measured("downtime", run).find(), outage.seconds)
    assert_encloses(Measured("recovery-after-fault", run).find(), outage.seconds - 0.2)


def test_a_pause_changes_no_number_of_a_healthy_system():
    run = with_pause(LOAD.requests(), [], at_ms=1020)

    assert Measured("downtime", run).verdict(max=0.1) == "pass"
    assert Measured("throughput", run).find().value == pytest.approx(LOAD.rate, rel=0.03)
    assert Measured("latency-max", run).find().value == pytest.approx(LOAD.latency_ms)


def test_a_pause_does_not_dilute_failures():
    run = with_pause([*Outage(0, 1000).hit(LOAD.requests()[2:]), Request(0, 0.1)], [Fault(0.2, 1000)], at_ms=1500)

    expected = 1 - 1000 / (REPAIR_MS - PAUSE_MS)
    assert Measured("availability", run).find().value == pytest.approx(expected, abs=0.02)


def test_a_pause_does_not_hide_requests_that_hang_in_it():
    outage = Outage(1000, 2400, "hold")
    before = [request for request in LOAD.requests() if request.sent_ms < 1220]
    after = [request for request in LOAD.requests() if request.sent_ms > 2720]
    run = record(outage.hit(before + after), [outage.fault])
    run.event(1220, "runner", "load_paused", role="runner").event(2720, "runner", "load_resumed", role="runner")

    assert_encloses(Measured("downtime", run).find(), outage.seconds)


def test_a_pause_that_never_ends_is_no_outage():
    run = record(request for request in LOAD.requests() if request.sent_ms < 1020)
    run.event(1020, "runner", "load_paused", role="runner")

    assert Measured("downtime", run).verdict(max=0.1) == "pass"

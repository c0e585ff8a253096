"""`downtime`, `recovery-after-fault` and `availability` against a truth that each test draws first. Times are in
ms.

What holds for every load is a Hypothesis property. What holds only with a high probability is tried on fixed seeds:
about one seed in a hundred has a streak of errors that looks just like an outage.
"""

import random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from chaosctl.analysis.findings.shown_outages import faults_behind_downtime
from tests.analysis.metrics.known_outages import (
    END_MS,
    KINDS,
    REPAIR_MS,
    SYMPTOMS,
    TIMEOUTS_MS,
    Fault,
    Load,
    Measured,
    Outage,
    Request,
    command,
    delay,
    harmless_faults,
    loads,
    outages,
    record,
)

pytestmark = pytest.mark.thorough

examples = settings(max_examples=25)

ROUNDING_S = 1e-6
LONG_OUTAGES = outages(st.just(KINDS), min_ms=800)
"""At 25 requests a second, each has at least 20."""
EVEN_WRITES = loads(rate=25, arrivals="even", weights=(1, 0, 0), latency_ms=2)


def assert_not_flattered(measured, true_s, **selection):
    value = measured.find(**selection)
    assert value.bounds[0] <= value.value <= value.bounds[1]
    assert value.is_lower_bound or true_s <= value.bounds[1] + ROUNDING_S
    assert measured.verdict(max=max(0, true_s - ROUNDING_S), **selection) != "pass"


def assert_not_exaggerated(measured, true_s, **selection):
    assert measured.find(**selection).bounds[0] <= true_s + ROUNDING_S
    assert measured.verdict(max=true_s + ROUNDING_S, **selection) != "fail"


def assert_tight(value, true_s):
    assert [value.value, *value.bounds] == pytest.approx([true_s] * 3, rel=0.2)
    assert not value.is_lower_bound


def precision_s(load):
    """The documented precision of a lower bound: by how much latencies vary, at each of its two ends."""
    return 2 * load.jitter * load.latency_ms / 1000


def is_noticed(outage, requests):
    """Return whether an outage counts without `f`. One of only some kinds must fail a request, or hold one up."""
    if outage.kinds == KINDS:
        return True
    for request in filter(outage.hits, requests):
        is_held_up = outage.end_ms - request.sent_ms > max(50, 3 * request.took_ms)
        if request.sent_ms >= outage.start_ms and (is_held_up or outage.symptom != "hold"):
            return True
    return False


def with_adjoining(outage, strays, requests):
    """Return the outage with the stray errors that no success of their kind separates from it, as clients see it."""
    start_ms, end_ms = outage.start_ms, outage.end_ms
    for stray in strays:
        successes = [each for each in requests if each.f == stray.f and each not in strays]
        if not any(stray.ended_ms < each.sent_ms and each.ended_ms < outage.start_ms for each in successes):
            start_ms = min(start_ms, stray.sent_ms)
        if not any(outage.end_ms <= each.sent_ms and each.ended_ms < stray.sent_ms for each in successes):
            end_ms = max(end_ms, stray.ended_ms)
    return Outage(start_ms, end_ms)


def with_errors(requests, strays):
    failing = {requests.index(stray) for stray in strays}  # A burst may have equal requests.
    return [request.failed() if number in failing else request for number, request in enumerate(requests)]


# Downtime.


@examples
@example(Outage(500, 1601, "reject", ("write",)), Load(25, "bursts", (19, 1, 0), nodes=3, seed=4108), 200, [])
@example(Outage(500, 520), Load(25, latency_ms=100), 200, [Fault(361, 361, "pause")])
@given(outages(), loads(), TIMEOUTS_MS, harmless_faults())
def test_the_bounds_of_downtime_contain_the_truth(outage, load, timeout_ms, others):
    requests = load.requests()
    downtime = Measured("downtime", record(outage.hit(requests), [outage.fault, *others], timeout_ms))
    for selection in ({}, {"phase": "faults"}, {"fault": "crash"}):
        if downtime.find(**selection):
            assert_not_exaggerated(downtime, outage.seconds + precision_s(load), **selection)
            if is_noticed(outage, requests):
                assert_not_flattered(downtime, outage.seconds, **selection)
    for f in {request.f for request in requests}:
        if f in outage.kinds:
            assert_not_flattered(downtime, outage.seconds, f=f)
            assert_not_exaggerated(downtime, outage.seconds + precision_s(load), f=f)
        else:
            assert downtime.find(f=f).value == 0


@examples
@given(outages(), loads(), TIMEOUTS_MS, harmless_faults(), st.data())
def test_the_bounds_contain_the_truth_among_stray_errors(outage, load, timeout_ms, others, data):
    requests = load.requests()
    strays = data.draw(st.lists(st.sampled_from(requests[len(KINDS) :]), min_size=1, max_size=2))
    run = record(outage.hit(with_errors(requests, strays)), [outage.fault, *others], timeout_ms)
    downtime = Measured("downtime", run)
    if outage.kinds == KINDS:
        assert_not_flattered(downtime, outage.seconds)
    if downtime.find(f="write"):
        assert_not_flattered(downtime, outage.seconds, f="write")
    assert_not_exaggerated(downtime, with_adjoining(outage, strays, requests).seconds + precision_s(load))


@examples
@given(LONG_OUTAGES, EVEN_WRITES, st.lists(st.sampled_from(KINDS), min_size=1, max_size=20), harmless_faults())
def test_twenty_even_requests_measure_an_outage_within_20_percent(outage, load, mix, others):
    requests = [each._replace(f=mix[number % len(mix)]) for number, each in enumerate(load.requests())]
    downtime = Measured("downtime", record(outage.hit(requests), [outage.fault, *others], timeout_ms=1000))
    value = downtime.find()
    assert [value.value, value.bounds[0]] == pytest.approx([outage.seconds] * 2, rel=0.2)
    # A kind may be sent only once in each round of the mix, which widens its gap at both ends.
    assert value.bounds[1] <= 1.2 * outage.seconds + 2 * (len(mix) - 1) / load.rate
    assert value.extra["outages"] == 1


@examples
@given(outages(st.just(KINDS)), loads(), st.integers(1, 300), st.booleans())
def test_no_latency_brings_the_upper_bound_below_the_truth(outage, load, mean_ms, has_fault):
    """Each request meets the system at one moment, and its ways there and back take random times."""
    draw = random.Random(load.seed)
    requests = []
    for served in outage.hit(load.requests()):
        there_ms, back_ms = min(served.sent_ms, draw.expovariate(1 / mean_ms)), draw.expovariate(1 / mean_ms)
        requests.append(served._replace(sent_ms=served.sent_ms - there_ms, took_ms=there_ms + served.took_ms + back_ms))
    assert_not_flattered(Measured("downtime", record(requests, [outage.fault] if has_fault else [])), outage.seconds)


@pytest.mark.conformance
@examples
@given(LONG_OUTAGES, EVEN_WRITES, TIMEOUTS_MS, harmless_faults(), st.data())
def test_successful_reads_do_not_shorten_an_outage_of_writes(outage, load, timeout_ms, others, data):
    times_ms = range(data.draw(st.integers(0, outage.end_ms)), END_MS, data.draw(st.sampled_from([700, 30, 200, 5000])))
    draw = random.Random(load.seed)
    reads = [Request(at_ms, draw.choice([2, 2, 2, 60]), "read", draw.choice(["n1", "n2"])) for at_ms in times_ms]
    downtime = Measured("downtime", record(outage.hit(load.requests()) + reads, [outage.fault, *others], timeout_ms))
    assert_not_flattered(downtime, outage.seconds)
    assert downtime.find().bounds[0] > 0.8 * outage.seconds
    if all(read.took_ms == 2 for read in reads):  # A slow read may end an outage of reads, which widens the bounds.
        assert_tight(downtime.find(), outage.seconds)
    assert_tight(downtime.find(f="write"), outage.seconds)
    assert downtime.find().extra["outages"] == 1


@examples
@given(LONG_OUTAGES, loads(rate=25, arrivals="even", latency_ms=2), st.booleans(), st.data())
def test_a_few_errors_nearby_do_not_shorten_an_outage(outage, load, has_fault, data):
    requests = load.requests()
    around = Outage(outage.start_ms - 300, outage.end_ms + 300)
    nearby = [request for request in requests if around.hits(request) and not outage.hits(request)]
    strays = data.draw(st.permutations(nearby))[: data.draw(st.integers(2, 8))]
    run = record(outage.hit(with_errors(requests, strays)), [around.fault] if has_fault else [])
    assert Measured("downtime", run).find().bounds[0] > 0.8 * outage.seconds


@pytest.mark.conformance
@examples
@given(LONG_OUTAGES, st.integers(200, 1000), EVEN_WRITES)
def test_a_rare_kind_that_fails_in_two_outages_does_not_join_them(first, calm_ms, load):
    second = Outage(first.end_ms + calm_ms, first.end_ms + calm_ms + 500, first.symptom)
    times_ms = [0, first.start_ms + 50, first.end_ms - 50, second.start_ms + 50, second.end_ms - 50, 5500]
    requests = load.requests() + [Request(at_ms, 2, "cas") for at_ms in times_ms]
    value = Measured("downtime", record(second.hit(first.hit(requests)), [first.fault, second.fault])).find()
    assert [value.value, value.bounds[0]] == pytest.approx([first.seconds] * 2, rel=0.2)
    assert (value.extra["outages"], value.extra["total_s"]) == (2, pytest.approx(first.seconds + 0.5, rel=0.2))


@pytest.mark.conformance
@examples
@given(LONG_OUTAGES, loads(rate=10, arrivals="even", weights=(1, 0, 0)), st.integers(1, 400), st.booleans())
def test_a_command_that_ends_an_outage_neither_shortens_it_nor_is_blamed(outage, load, after_ms, is_crash_brief):
    requests = outage.hit(load.requests())
    crash = Fault(outage.start_ms, outage.start_ms + 0.5) if is_crash_brief else outage.fault
    alone = record(requests, [crash])
    helped = record(requests, [crash, command(outage.start_ms + after_ms)])
    downtime = Measured("downtime", helped)
    assert downtime.find().value == downtime.find(fault="crash").value == Measured("downtime", alone).find().value
    assert Measured("recovery-after-fault", helped).find().value == Measured("recovery-after-fault", alone).find().value
    assert downtime.find(fault="operator").value == 0
    assert [fault.row.name for fault in faults_behind_downtime(helped.recording)] == ["crash"]


@examples
@example(Outage(500, 1300, "hold"), Load(25, latency_ms=100, jitter=0.4, seed=1), 250)  # It holds an overtaken request.
@given(LONG_OUTAGES, loads(rate=25, arrivals="even", weights=(1, 0, 0)), st.sampled_from([250, 3900]))
def test_a_command_that_causes_an_outage_is_blamed(outage, load, crash_end_ms):
    run = record(outage.hit(load.requests()), [Fault(200, crash_end_ms), command(outage.start_ms)])
    assert Measured("downtime", run).find(fault="operator").value == pytest.approx(outage.seconds, rel=0.2)
    assert_not_exaggerated(Measured("recovery-after-fault", run), outage.seconds + precision_s(load))
    assert [fault.row.name for fault in faults_behind_downtime(run.recording)] == ["operator"]


@examples
@given(st.integers(1000, 2000), loads(rate=40, arrivals="even", weights=(1, 0, 0)), st.integers(1, 40), st.booleans())
def test_faults_that_were_scheduled_together_are_blamed_together(scheduled_ms, load, late_ms, is_first_the_cause):
    first = Fault(scheduled_ms, 3000, "pause")
    second = Fault(scheduled_ms + late_ms, 3000, "crash", late_ms=late_ms)
    cause = first if is_first_the_cause else second
    run = record(Outage(cause.start_ms, 3000).hit(load.requests()), [first, second])
    assert [fault.row.name for fault in faults_behind_downtime(run.recording)] == ["pause", "crash"]
    downtime = Measured("downtime", run)
    by_fault = [downtime.find(fault=name).value for name in ("pause", "crash")]
    assert by_fault == pytest.approx([downtime.find().value] * 2, abs=0.05)


@examples
@given(outages(), st.integers(200, 400), SYMPTOMS, EVEN_WRITES, st.booleans())
def test_an_outage_that_only_the_repair_ends_is_a_lower_bound(earlier, length_ms, symptom, load, is_repaired):
    last = Outage(REPAIR_MS - length_ms, REPAIR_MS, symptom)
    fault = Fault(earlier.start_ms, REPAIR_MS, is_cut_short=is_repaired)
    downtime = Measured("downtime", record(last.hit(earlier.hit(load.requests())), [fault]))
    assert downtime.verdict(max=60) == ("unknown" if is_repaired else "pass")
    assert downtime.verdict(max=0.1) == "fail"
    assert downtime.verdict(max=60, phase="after") == "pass"


# What is no outage.


def seeded_load(draw):
    weights = draw.choice([(1, 0, 0), (19, 1, 0), (4, 5, 1)])
    return Load(40, draw.choice(["even", "poisson"]), weights, nodes=draw.choice([1, 3]), seed=draw.randrange(10**6))


@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("ratio", [0.05, 0.25, 0.5, 0.75])
def test_scattered_errors_slow_successes_and_a_dead_shard_are_no_outage(ratio):
    mistaken = []
    for seed in range(15):
        draw = random.Random(seed)
        shard = Outage(1000, draw.randint(2500, 4000), draw.choice(["reject", "drop", "hold"]))
        is_only_slow = draw.random() < 0.25
        requests = []
        for request in seeded_load(draw).requests():
            if draw.random() > ratio or not shard.hits(request):
                requests.append(request)
            elif is_only_slow:
                requests.append(request._replace(took_ms=draw.uniform(100, 400)))
            else:
                requests += shard.hit([request])
        if Measured("downtime", record(requests, [shard.fault])).find().value:
            mistaken.append(seed)
    assert len(mistaken) <= (1 if ratio > 0.5 else 0)  # The limit that metrics.md states.


@examples
@given(loads(rate=40, arrivals="even", latency_ms=2, weights=(1, 0, 0)), st.integers(20, 900), st.integers(500, 1500))
def test_a_system_that_becomes_slow_is_not_down(load, slow_ms, since_ms):
    slow = Outage(since_ms, since_ms + 1500)
    requests = [each._replace(took_ms=slow_ms) if slow.hits(each) else each for each in load.requests()]
    assert Measured("downtime", record(requests)).find().value == 0


SLOW_LINK_FROM_MS = 200
THREE_NODES = loads(rate=40, latency_ms=2, nodes=3)


def with_slow_responses(requests, nodes, delay_ms, until_ms):
    """Return the requests after a link has delayed the responses that these nodes sent until a time."""
    delayed = []
    for each in requests:
        is_delayed = each.node in nodes and SLOW_LINK_FROM_MS <= each.ended_ms < until_ms
        delayed.append(each._replace(took_ms=each.took_ms + delay_ms) if is_delayed else each)
    return delayed


@pytest.mark.conformance
@examples
@example(320, "reject", Load(40, "poisson", (19, 1, 0), nodes=3, seed=384), 379)  # A delayed response ends the gap.
@given(st.integers(300, 1500), SYMPTOMS, THREE_NODES, st.integers(100, 900))
def test_responses_that_were_still_in_flight_do_not_hide_an_outage(length_ms, symptom, load, delay_ms):
    outage = Outage(1500, 1500 + length_ms, symptom)
    requests = with_slow_responses(outage.hit(load.requests()), {"n2"}, delay_ms, until_ms=outage.start_ms)
    downtime = Measured("downtime", record(requests, [delay(SLOW_LINK_FROM_MS, 4000, delay_ms), outage.fault]))
    for selection in ({}, {"f": "write"}, {"fault": "crash"}):
        assert_not_flattered(downtime, outage.seconds, **selection)
    # Like an error, a slow request counts as part of the outage if no success separates the two.
    last_success_ms = max(each.ended_ms for each in requests if each.ended_ms < outage.start_ms)
    assert_not_exaggerated(downtime, Outage(last_success_ms, outage.end_ms).seconds + precision_s(load))


@examples
@given(st.integers(300, 1200), st.sampled_from(["reject", "drop"]), EVEN_WRITES, st.integers(100, 900))
def test_a_delay_of_all_responses_does_not_lengthen_an_outage(length_ms, symptom, load, delay_ms):
    outage = Outage(1500, 1500 + length_ms, symptom)
    requests = with_slow_responses(outage.hit(load.requests()), {"n1", "n2", "n3"}, delay_ms, until_ms=4000)
    downtime = Measured("downtime", record(requests, [delay(SLOW_LINK_FROM_MS, 4000, delay_ms), outage.fault]))
    assert_not_flattered(downtime, outage.seconds)
    assert_not_exaggerated(downtime, outage.seconds + 2 / load.rate)  # Less than the shortest delay.


@examples
@given(st.sampled_from([{"n2"}, {"n1", "n2", "n3"}]), THREE_NODES, st.integers(100, 900))
def test_a_harmless_crash_amid_slow_responses_is_no_outage(nodes, load, delay_ms):
    requests = with_slow_responses(load.requests(), nodes, delay_ms, until_ms=4000)
    run = record(requests, [delay(SLOW_LINK_FROM_MS, 4000, delay_ms), Fault(1500, 2500)])
    assert Measured("downtime", run).find().value == 0


@pytest.mark.conformance
@examples
@given(THREE_NODES, st.integers(50, 600), st.integers(100, 900), st.integers(1, 6), SYMPTOMS, st.data())
def test_a_brief_delay_is_no_outage_while_another_node_is_down(load, amount_ms, length_ms, hops, symptom, data):
    slow = delay(1500, 1500 + length_ms, amount_ms)
    start_ms = data.draw(st.sampled_from([1000, slow.start_ms, slow.start_ms + 50]))
    dead = Outage(start_ms, data.draw(st.sampled_from([3500, slow.end_ms])), symptom)
    requests = []
    for request in load._replace(arrivals="even").requests():
        time_ms = request.sent_ms
        for _ in range(hops):
            time_ms += request.took_ms / hops + (amount_ms if slow.start_ms <= time_ms < slow.end_ms else 0)
        delayed = request._replace(took_ms=time_ms - request.sent_ms)
        requests += dead.hit([delayed]) if delayed.node == "n3" else [delayed]
    assert Measured("downtime", record(requests, [slow, dead.fault])).verdict(max=0.1) != "fail"


# Availability.


@examples
@given(loads(), st.integers(500, 1500), st.integers(100, 1000), st.integers(1, 99), st.integers(1, 8))
def test_a_delay_under_which_all_requests_succeed_is_fully_available(load, start_ms, length_ms, amount_ms, hops):
    requests = []
    for request in load.requests():
        is_delayed = start_ms <= request.sent_ms < start_ms + length_ms
        requests.append(request._replace(took_ms=request.took_ms + hops * amount_ms) if is_delayed else request)
    run = record(requests, [delay(start_ms, start_ms + length_ms, amount_ms)], timeout_ms=1000)
    availability = Measured("availability", run)
    assert availability.find().value == 1
    assert availability.verdict(phase="faults", min=1) != "fail"
    assert Measured("downtime", run).find().value == 0


@examples
@given(outages(), loads(), TIMEOUTS_MS, harmless_faults(), st.data())
def test_availability_is_the_ratio_of_requests_that_succeeded_in_time(outage, load, timeout_ms, others, data):
    requests = load.requests()
    strays = data.draw(st.lists(st.sampled_from([each for each in requests if each.sent_ms > 200])))
    requests = outage.hit(with_errors(requests, strays))
    availability = Measured("availability", record(requests, [outage.fault, *others], timeout_ms))
    for f in ("", *{request.f for request in requests}):
        due = [each for each in requests if each.sent_ms < REPAIR_MS and f in ("", each.f)]
        served = [each for each in due if each.outcome == "ok" and each.took_ms <= timeout_ms]
        assert availability.find(f=f).value == len(served) / len(due)


@examples
@given(LONG_OUTAGES, EVEN_WRITES, TIMEOUTS_MS, st.data())
def test_nothing_is_available_during_a_fault_that_stops_or_holds_all_requests(outage, load, timeout_ms, data):
    span = outage.start_ms, outage.end_ms
    fault = data.draw(st.sampled_from([outage.fault, Fault(*span, "delay")]))
    run = record(outage.hit(load.requests()), [fault, *data.draw(harmless_faults(*span))], timeout_ms)
    availability = Measured("availability", run)
    assert [availability.find(phase=phase).value for phase in ("before", "faults", "after")] == [1, 0, 1]
    assert_tight(Measured("downtime", run).find(), outage.seconds)


# Recovery time.


@examples
@given(outages(), loads(), TIMEOUTS_MS, st.data())
def test_the_bounds_of_recovery_time_contain_the_truth(outage, load, timeout_ms, data):
    fault_end_ms = data.draw(st.integers(outage.start_ms + 1, outage.end_ms))
    faults = [Fault(outage.start_ms, fault_end_ms), *data.draw(harmless_faults(outage.start_ms, fault_end_ms))]
    requests = load.requests()
    recovery = Measured("recovery-after-fault", record(outage.hit(requests), faults, timeout_ms))
    true_s = (outage.end_ms - fault_end_ms) / 1000
    assert_not_exaggerated(recovery, true_s + precision_s(load))
    if true_s and is_noticed(outage, requests):
        assert_not_flattered(recovery, true_s)


@examples
@given(LONG_OUTAGES, EVEN_WRITES, TIMEOUTS_MS, st.booleans())
def test_twenty_even_requests_measure_a_recovery_within_20_percent(recovery, load, timeout_ms, has_healthy_node):
    requests = recovery._replace(start_ms=300).hit(load._replace(nodes=1).requests())
    if has_healthy_node:
        requests += [Request(at_ms, 2, node="n2") for at_ms in range(0, END_MS, 40)]
    later = Outage(3900, 3940)  # Its failures do not belong to the recovery from the first fault.
    run = record(later.hit(requests), [Fault(300, recovery.start_ms), later.fault], timeout_ms)
    assert_tight(Measured("recovery-after-fault", run).find(), recovery.seconds)


@pytest.mark.parametrize("ratio", [0.25, 0.5])
def test_the_bounds_contain_the_recovery_of_one_shard(ratio):
    for seed in range(8):
        draw = random.Random(seed)
        shard = Outage(500, draw.randint(2500, 4000))
        requests = seeded_load(draw).requests()
        failing = {each for each in requests if shard.hits(each) and draw.random() < ratio}
        recovery = Measured("recovery-after-fault", record(with_errors(requests, failing), [Fault(500, 1000)]))
        assert_not_flattered(recovery, shard.seconds - 0.5)
        assert_not_exaggerated(recovery, shard.seconds - 0.5)
        if ratio == 0.5:
            assert recovery.find().bounds[0] == pytest.approx(shard.seconds - 0.5, rel=0.2)


@pytest.mark.parametrize("ratio", [0.02, 0.05, 0.2])
def test_errors_that_were_as_frequent_before_the_fault_prove_no_recovery_time(ratio):
    mistaken = []
    for seed in range(8):
        draw = random.Random(seed)
        requests = [each.failed() if draw.random() < ratio else each for each in seeded_load(draw).requests()]
        if Measured("recovery-after-fault", record(requests, [Fault(2000, 2500)])).find().value:
            mistaken.append(seed)
    assert mistaken == []

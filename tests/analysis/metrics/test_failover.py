"""How long it takes to detect that the leader has failed, and to replace it.

A failover lasts from the fault that stops a leader until the next leader is elected. If none is elected by the end of
the run, the time is a lower bound. n1 leads from the start. Times are in ms, and metrics in seconds.
"""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaosctl.analysis.metrics.failover import is_failover_time_from_fault
from tests.analysis.metrics.leaders import CRASH_MS, SECOND_LEADER, Election, with_crash, with_leaders
from tests.analysis.metrics.run_builder import MS, RunBuilder
from tests.analysis.metrics.values import AtLeast, Between, claim, claim_of


@pytest.mark.parametrize(
    ("fault", "is_failover"),
    [
        pytest.param({"groups": [["n1"], ["n2", "n3"]]}, True, id="leader in the minority"),
        pytest.param({"groups": [["n1", "n2"], ["n3"]]}, False, id="leader in the majority"),
        pytest.param({"cuts": [["n1", "n2"], ["n3", "n1"]]}, True, id="each link blocked one way"),
        pytest.param({"cuts": [["n1", "n2"], ["n2", "n1"]]}, False, id="one link blocked both ways"),
        pytest.param(
            {"groups": [["n1", "c1"], ["n2", "n3"]], "cuts": [["n1", "n2"], ["n1", "n3"], ["c1", "n2"]]},
            True,
            id="a client is no part of a majority",
        ),
    ],
)
def test_partition_starts_a_failover_only_if_the_leader_loses_its_majority(fault, is_failover):
    run = with_leaders(Election(1500, "n2", term=2)).fault(1000, 3000, "partition", **fault)
    assert (run.metric("failover-time") is not None) == is_failover


def test_a_node_restarted_may_lead_again():
    run = with_crash(with_leaders()).event(CRASH_MS + 1000, "n1", "became_leader", incarnation=1, term=5)
    assert run.value("failover-time") == 1.0


@pytest.mark.thorough
@settings(max_examples=30)
@given(
    terms_and_gaps_ms=st.lists(st.tuples(st.integers(0, 300), st.integers(1, 900)), min_size=1, max_size=5),
    target=st.sampled_from(["n1", "n2"]),
)
def test_each_time_without_a_leader_during_a_fault_counts(terms_and_gaps_ms, target):
    """n1 steps down and is elected again several times. A term may be empty, and the fault may hit a follower."""
    run, now_ms = with_leaders().fault(1000, 8000, "delay", targets=[target]), 1000
    waits_ms = []
    for term, (term_ms, gap_ms) in enumerate(terms_and_gaps_ms, 1):
        run.event(now_ms + term_ms, "n1", "stepped_down", term=term)
        now_ms += term_ms + gap_ms
        run.event(now_ms, "n1", "became_leader", term=term + 1)
        if not waits_ms:
            waits_ms.append(term_ms + gap_ms)  # The first one counts from the fault on.
        elif term_ms:
            waits_ms.append(gap_ms)
        else:
            waits_ms[-1] += gap_ms
    assert claim(run, "failover-time") == max(waits_ms) / 1000
    assert is_failover_time_from_fault(run.recording) == (max(waits_ms) == waits_ms[0])


def test_a_later_leader_that_is_never_replaced_gives_a_lower_bound():
    run = with_crash(with_leaders(SECOND_LEADER)).event(2000, "n2", "stepped_down", term=2)
    assert claim(run, "failover-time") == AtLeast(8)


def test_a_time_without_a_leader_is_no_failover_if_no_fault_was_active():
    run = with_crash(with_leaders(SECOND_LEADER)).event(4000, "n2", "stepped_down", term=2)
    assert claim(run, "failover-time") == 0.7


def test_an_election_is_not_charged_to_a_fault_that_the_leader_survived():
    run = (
        with_leaders(Election(5300, "n2", term=2))
        .event(5200, "n2", "became_candidate")
        .fault(1000, 1050, "pause", targets=["n1"])
    )
    run.fault(5000, 6000, "loss")
    assert run.metric("failover-time") is run.metric("detection-time") is None


@pytest.mark.parametrize(
    ("elected_ms", "under_delay", "seconds"), [(3000, False, 2), (3001, False, None), (3001, True, 2.501)]
)
def test_a_fault_explains_an_election_for_one_timeout_after_its_end(elected_ms, under_delay, seconds):
    run = with_leaders(Election(elected_ms, "n2", term=2))
    if under_delay:
        run.fault(500, 5000, "delay", targets=["n1"])
    assert run.fault(1000, 2000, "pause", targets=["n1"]).value("failover-time") == seconds


def test_a_later_fault_does_not_hide_the_failover_after_one_that_has_just_ended():
    run = with_leaders(Election(2500, "n2", term=2)).fault(1000, 2000, "pause", targets=["n1"])
    assert claim(run.fault(2100, 3000, "loss"), "failover-time") == Between(0.4, 1.5)


def add_harmless_faults(run: RunBuilder, random: Random) -> RunBuilder:
    """Add faults that leave n1 a quorum of five nodes, even without n2. n5 is the only node that they silence."""
    for _ in range(random.randint(1, 4)):
        start_ms = random.randint(100, 6000)
        end_ms = start_ms + random.randint(1, 1900)
        kind = random.choice(["clock", "delay", "loss", "pause", "crash"])
        target = "n5" if kind in ("pause", "crash") else random.choice(["n1", "n2", "n4"])
        run.fault(start_ms, end_ms, kind, targets=[target])
    return run


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("how", ["crash", "pause", "partition", "followers"])
def test_no_harmless_fault_moves_the_failover_of_a_leader_that_was_cut_off(how):
    for seed in range(20):
        random = Random(seed)
        cut_ms = random.randint(2000, 4000)
        noticed_ms = cut_ms + random.randint(1, 500)
        elected_ms = noticed_ms + random.randint(1, 2000)
        run = RunBuilder(5).event(0, "n1", "became_leader", term=1)
        if how == "partition":
            run.fault(cut_ms, elected_ms, how, groups=[["n1"], ["n2", "n3", "n4", "n5"]])
        elif how == "followers":
            run.fault(1000, elected_ms, "crash", targets=["n2"]).fault(
                cut_ms, elected_ms, "pause", targets=["n3", "n4"]
            )
        else:
            run.fault(cut_ms, elected_ms, how, targets=["n1"])
        run.event(noticed_ms, "n1", "stepped_down", term=1).event(noticed_ms, "n3", "became_candidate")
        add_harmless_faults(run.event(elected_ms, "n3", "became_leader", term=2), random)
        assert claim(run, "failover-time") == (elected_ms - cut_ms) / 1000, seed


@pytest.mark.parametrize("target", ["n1", "n2"])
def test_the_bounds_hold_the_failover_if_any_of_several_faults_may_have_begun_it(target):
    for seed in range(20):
        random = Random(seed)
        cause_ms = random.randint(2000, 4000)
        noticed_ms = cause_ms + random.randint(1, 500)
        run = RunBuilder(5).event(0, "n1", "became_leader", term=1).fault(cause_ms, 7000, "delay", targets=[target])
        run.event(noticed_ms, "n1", "stepped_down", term=1).event(5000, "n3", "became_leader", term=2)
        measured = add_harmless_faults(run, random).metric("failover-time")
        low_s, high_s = measured.bounds or (measured.value, measured.value)
        assert low_s <= (5000 - cause_ms) / 1000 <= high_s == measured.value, seed


@pytest.mark.thorough
def test_a_failover_begins_with_the_crash_that_takes_the_quorum(simulate):
    """Whichever node leads at 2 s, it has lost its quorum or crashed then, and not when the clocks were set."""
    text = """
        duration = "4s"
        seed = 7
        system.pattern = "raft"
        workload.rate = 5
        faults = [
          { kind = "crash", target = "n1", at = "1s", duration = "2s" },
          { kind = "crash", target = "n2", at = "2s", duration = "1s" },
          %s
        ]
    """
    clock = '{ kind = "clock", target = "n3", offset = "2s", at = "1.8s", duration = "1s" }'
    assert simulate(text % clock).metric("failover-time") == simulate(text % "").metric("failover-time") > 1


def test_a_fault_that_the_leader_survives_can_be_detected():
    run = with_leaders().fault(1000, 2000, "pause", targets=["n1"]).event(1400, "n2", "suspected", of="n1")
    assert (run.value("detection-time"), run.value("failover-time")) == (0.4, None)


def test_a_node_can_detect_a_crash_once_its_partition_has_healed():
    run = with_leaders(SECOND_LEADER).fault(500, CRASH_MS + 200, "partition", groups=[["n1", "n3"], ["n2"]])
    run.event(CRASH_MS + 100, "n2", "became_candidate").event(CRASH_MS + 200, "n2", "became_candidate")
    assert with_crash(run).value("detection-time") == 0.2


def test_nodes_that_report_no_reaction_have_no_detection_time():
    assert with_crash(with_leaders()).metric("detection-time") is None
    promoted = with_leaders(SECOND_LEADER).event(5000, "n3", "became_candidate")
    assert with_crash(promoted).metric("detection-time") is None


@pytest.mark.parametrize(("elected_ms", "expected"), [(5300, (0.3, False)), (7000, (1, True))])
def test_only_awaited_failovers_count_if_there_are_any(elected_ms, expected):
    run = with_crash(with_leaders(Election(4000, "n2", term=2), Election(elected_ms, "n3", term=3)))
    measured = run.fault(5000, 6000, "pause", targets=["n2"], keys={"until": "failover"}).metric("failover-time")
    assert (measured.value, measured.is_lower_bound) == expected


def reactions(run, name):
    """Return the name of each fault that has a time in this metric, with that time."""
    measured = run.metric(name)
    if measured is None:
        return []
    return [(entry["fault"], entry["seconds"]) for entry in measured.extra["each"]]


@pytest.mark.rows(quick=3)
@pytest.mark.parametrize(
    ("alarms_ms", "expected"),
    [
        pytest.param([5200], [("crash", 0.2)], id="the pause went unnoticed"),
        pytest.param([1400, 5200, 5300], [("pause", 0.4), ("crash", 0.2)], id="both were noticed"),
        pytest.param([2000], [("pause", 1)], id="as the pause ends"),
        pytest.param([2001], [], id="after the pause"),
        pytest.param([5000], [], id="as the crash begins"),
        pytest.param([5500], [("crash", 0.5)], id="with the failover"),
        pytest.param([5501], [], id="after the failover"),
    ],
)
def test_an_alarm_counts_for_the_fault_that_can_have_caused_it(alarms_ms, expected):
    """The leader survives the pause, and the delay hits a leader that has already failed."""
    run = with_leaders(Election(5500, "n2", term=2)).event(5050, "n2", "suspected", of="n3")
    for start_ms, end_ms, kind in [(1000, 2000, "pause"), (5000, 7000, "crash"), (5100, 7000, "delay")]:
        run.fault(start_ms, end_ms, kind, targets=["n1"])
    for at_ms in alarms_ms:
        run.event(at_ms, "n2", "election_started")
    assert reactions(run, "detection-time") == expected


def test_an_alarm_counts_for_the_later_of_two_faults_that_the_leader_survives():
    run = with_leaders().event(2200, "n2", "suspected", of="n1")
    run.fault(1000, 3000, "delay", targets=["n1"]).fault(2000, 3000, "loss", targets=["n1"])
    assert reactions(run, "detection-time") == [("loss", 0.2)]


@pytest.mark.parametrize(
    ("partition_ms", "node", "seconds"), [(999, "n3", 0.3), (999, "n2", 0.1), (CRASH_MS, "n3", 0.1)]
)
def test_only_a_node_that_was_separated_before_the_fault_cannot_detect_it(partition_ms, node, seconds):
    run = with_leaders(SECOND_LEADER).fault(partition_ms, 5000, "partition", cuts=[["n1", "n3"], ["n2", "n3"]])
    run.event(1100, node, "election_started").event(1300, "n2", "election_started")
    assert claim(with_crash(run), "detection-time") == seconds


@pytest.mark.parametrize("name", ["detection-time", "failover-time"])
def test_a_crash_without_any_reaction_gives_a_lower_bound(name):
    measured = with_crash(with_leaders().event(-60, "n1", "election_started")).metric(name)
    assert claim_of(measured) == AtLeast(9)
    assert measured.extra["each"] == [{"fault": "crash", "occurrence": 0, "seconds": 9, "at_least": True}]


@pytest.mark.parametrize(
    ("kind", "is_repaired", "expected"), [("pause", True, AtLeast(2)), ("pause", False, None), ("delay", True, None)]
)
def test_a_failover_was_due_if_only_the_repair_brought_the_leader_back(kind, is_repaired, expected):
    run = with_leaders().fault(6000, 8000, kind, targets=["n1"], is_cut_short=is_repaired)
    assert claim(run, "failover-time") == expected


def test_only_the_failover_that_the_repair_cut_off_is_listed_as_a_lower_bound():
    run = with_crash(with_leaders(SECOND_LEADER)).fault(6000, 8000, "pause", targets=["n2"], is_cut_short=True)
    assert [entry.get("at_least") for entry in run.metric("failover-time").extra["each"]] == [None, True]


@pytest.mark.parametrize(
    ("faults", "cause"),
    [
        pytest.param([(1000, 6000, "pause"), (2000, 6000, "crash")], ("pause", 4), id="the first that silences"),
        pytest.param([(1000, 5000, "pause"), (2000, 6000, "delay")], ("pause", 4), id="which ends just then"),
        pytest.param([(1000, 3000, "pause"), (2000, 6000, "crash")], ("pause", 4), id="or which another relieves"),
        pytest.param([(1000, 2000, "pause"), (2001, 6000, "crash")], ("crash", 2.999), id="but not after a break"),
        pytest.param([(1000, 6000, "delay"), (4000, 4500, "pause")], ("delay", 4), id="or else the first suspect"),
        pytest.param([(1000, 3000, "delay"), (2000, 4999, "pause")], ("pause", 3), id="that has not ended long ago"),
    ],
)
def test_a_failover_is_charged_to_the_fault_that_began_it(faults, cause):
    run = with_leaders(Election(5000, "n2", term=2), Election(7000, "n3", term=3))
    for start_ms, end_ms, kind in faults:
        run.fault(start_ms, end_ms, kind, targets=["n1"])
    assert reactions(run, "failover-time") == [cause]


@pytest.mark.parametrize("keys", [{}, {"until": "failover"}])
def test_a_leader_that_is_hit_as_it_is_elected_is_not_its_own_successor(keys):
    run = RunBuilder().event(1000, "n1", "became_leader", term=1).event(1300, "n2", "became_leader", term=2)
    assert claim(run.fault(1000, 2000, "pause", targets=["n1"], keys=keys), "failover-time") == 0.3


def test_a_stale_leader_from_the_start_of_the_fault_is_no_failover():
    run = with_leaders(Election(1000, "n2", term=0))
    assert claim(run.fault(1000, 2000, "pause", targets=["n1"], keys={"until": "failover"}), "failover-time") is None


@pytest.mark.parametrize(
    ("within_ms", "expected", "precision_s"),
    [(0, 0.7, None), (200, Between(0.5, 0.7), 0.2), (900, Between(0, 0.7), 0.9)],
)
def test_a_polled_failover_happened_at_some_time_since_the_previous_poll(within_ms, expected, precision_s):
    run = with_leaders().event(1700, "n2", "became_leader", term=2, within_ns=within_ms * MS)
    assert claim(run, "failover-time") is None
    measured = with_crash(run).metric("failover-time")
    assert (claim_of(measured), measured.extra.get("precision_s")) == (expected, precision_s)


def test_a_leader_that_survives_a_fault_until_the_run_ends_needed_no_failover():
    assert claim(with_leaders().fault(1000, None, "delay", targets=["n1"]), "failover-time") is None


def test_polling_does_not_shorten_a_failover_that_never_happened():
    run = RunBuilder().event(0, "n1", "became_leader", term=1, within_ns=200 * MS)
    measured = with_crash(run).metric("failover-time")
    assert (claim_of(measured), measured.bounds[0]) == (AtLeast(9), 9)


@pytest.mark.thorough
@pytest.mark.parametrize("again", ["", '{ kind = "operator", command = "promote", target = "n2", at = "1.5s" }'])
def test_the_command_that_promotes_a_standby_is_no_fault_on_it(simulate, again):
    """When the old primary returns at 2 s, the new one starts another term. That is no failover after the command."""
    run = simulate(f"""
        duration = "2s"
        system.pattern = "primary-backup"
        workload.rate = 5
        faults = [
          {{ kind = "crash", target = "primary", at = "1s" }},
          {{ kind = "operator", command = "promote", target = "standby", at = "1.2s" }},
          {again}
        ]
    """)
    assert run.metric("failover-time") == pytest.approx(0.2, abs=0.01)

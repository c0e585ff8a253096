"""What a report gives as an explanation agrees with the timeline of its run."""

import re

import pytest

from chaosctl.analysis.facts.consensus.handovers import failed_handovers
from chaosctl.analysis.findings.blame import blame_of
from chaosctl.analysis.findings.shown_outages import faults_behind_downtime
from chaosctl.reports.details.failed_requests import costly_default, reasons_by_phase
from chaosctl.reports.timeline.facts import facts_of
from tests.reports.printed import report_of, unwrapped

pytestmark = pytest.mark.thorough

N1_STANDS = 'kind = "operator", command = "campaign", target = "n1", at = "0.3s"'
N3_STANDS = 'kind = "operator", command = "campaign", target = "n3", at = "1s"'


def experiment(system, *faults, duration="2s"):
    tables = ", ".join(f"{{ {fault} }}" for fault in faults)
    settings = f'name = "x"\nseed = 3\nduration = "{duration}"\nworkload.rate = 30'
    return f"{settings}\nsystem = {{ {system} }}\nfaults = [{tables}]"


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("fault", "has_failed"),
    [
        ('kind = "crash", target = "n3", at = "1.002s", restart_after = "0.5s"', True),
        ('kind = "partition", groups = [["n3"], ["rest"]], at = "0.8s", duration = "0.8s"', True),
        ('kind = "crash", target = "n3", at = "1.2s", restart_after = "0.5s"', False),
    ],
)
def test_only_a_failed_handover_is_reported(simulated, fault, has_failed):
    run = simulated(experiment('pattern = "raft", nodes = 3', N1_STANDS, N3_STANDS, fault))
    times_ns = {handover.time_ns for handover in failed_handovers(run.recording)}
    assert any(fact.time_ns in times_ns and "n3" in fact.text for fact in facts_of(run)) == has_failed


@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("system", ['"primary-backup"', '"leader-workers", options.failover = "manual"'])
def test_the_fault_that_a_standby_waits_for_promotes_it(simulated, system):
    crash = 'kind = "crash", target = "leader", at = "0.5s"'
    report = unwrapped(report_of(simulated(experiment(f"pattern = {system}", crash)), "--all"))
    promotion = re.search(r'\{ (kind = "operator".*?) \}', report)[1] + ', at = "1s"'
    run = simulated(experiment(f"pattern = {system}", crash, promotion))
    assert run.metrics.find("failover-time").value == pytest.approx(0.5, abs=0.1)


def test_rolling_restart_names_the_node_whose_restart_caused_the_downtime(simulated):
    n2_stands = N1_STANDS.replace("n1", "n2")
    rolling = 'kind = "crash", target = "each", at = "0.5s", every = "0.6s", restart_after = "0.3s"'
    run = simulated(experiment('pattern = "raft", nodes = 3', n2_stands, rolling, duration="2.3s"))
    assert [list(fault.row.targets) for fault in faults_behind_downtime(run.recording)] == [["n2"]]


def test_a_node_that_another_crash_keeps_down_is_not_drawn_as_restarted(simulated):
    long = 'kind = "crash", target = "n1", at = "0.4s", duration = "1.2s"'
    short = 'kind = "crash", target = ["n1", "n2"], at = "0.5s", duration = "0.2s"'
    run = simulated(experiment('pattern = "raft", nodes = 3', long, short))
    assert [fact.nodes for fact in facts_of(run) if "restart" in fact.text] == [("n2",), ("n1",)]


def test_default_timeout_is_not_blamed_for_a_partition(simulated):
    partition = 'kind = "partition", groups = [["n3"], ["rest"]], at = "0.5s", duration = "2s"'
    run = simulated(experiment('pattern = "raft", nodes = 3', partition, duration="3s") + "\nworkload.sticky = true")
    assert reasons_by_phase(run)["all"][0].option == "request_timeout"
    assert not costly_default(run)


def test_a_fault_is_listed_after_the_event_that_triggers_it(simulated):
    crash = 'kind = "crash", target = "leader", when = { event = "became_leader" }, restart_after = "0.3s"'
    facts = facts_of(simulated(experiment('pattern = "raft", nodes = 3', crash, duration="1s")))
    first, second, *_ = (fact for fact in facts if fact.nodes)
    assert (first.kind, second.kind, first.time_ns) == ("leads", "fault", second.time_ns)


def test_a_promoted_backup_is_not_called_the_leader_before_its_promotion(simulated):
    crash = 'kind = "crash", target = "n1", at = "0.5s"'
    promotion = 'kind = "operator", command = "promote", target = "n2", at = "1s"'
    facts = facts_of(simulated(experiment('pattern = "primary-backup"', crash, promotion)))
    assert not any("n2 (leader)" in fact.text for fact in facts)


@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("pattern", "role"), [("outbox", "participant"), ("orders", "stock")])
def test_a_role_that_stops_every_node_is_pointed_out_and_the_advice_stops_one(simulated, pattern, role):
    def run_with(target):
        return simulated(
            experiment(f'pattern = "{pattern}"', f'kind = "crash", {target}, at = "1s", duration = "0.2s"')
        )

    report = unwrapped(report_of(run_with(f'target = "{role}"'), "--all"))
    run = run_with(re.search(r"(target = {.*?})", report)[1])
    assert len(run.recording.faults[0].targets) == 1


@pytest.mark.parametrize(("wipe_s", "causes"), [(2.5, ["partition", "crash"]), (0.001, ["partition"])])
@pytest.mark.conformance
def test_a_wipe_that_erased_writes_is_a_cause_even_if_others_are_lost_without_it(proven, wipe_s, causes):
    run = proven(f"""
        seed = 1
        duration = "4s"
        system = {{ pattern = "eventual", options = {{ r = 1, w = 1 }} }}
        faults = [
            {{ kind = "partition", groups = [["n1"], ["rest"]], at = "1s", duration = "2s" }},
            {{ kind = "crash", target = "n1", disk = "wipe", at = "{wipe_s}s", duration = "0.1s" }},
        ]
    """)
    assert [fault.row.kind for fault in blame_of(run).causes] == causes

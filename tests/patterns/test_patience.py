"""No default timer of a pattern decides an experiment: nodes wait as long as their clients, and outlast an outage."""

import pytest

from chaosctl.patterns import PATTERNS
from tests.patterns.runs import with_faults

SLOW_LINKS = """
duration = "3s"
grace = "1s"
seed = 1
system.pattern = "{pattern}"
workload = {{ rate = 10, timeout = "{timeout}", sticky = true }}
faults = [{{ kind = "delay", target = "n1", amount = "700ms", at = "500ms", duration = "1s" }}]
"""


@pytest.mark.thorough
@pytest.mark.parametrize("pattern", ["single", "outbox"])
def test_a_node_waits_for_a_slow_answer_if_its_client_does(simulate, pattern):
    # Each way takes 700 ms, so an answer from n1 takes 1.4 s.
    patient = simulate(SLOW_LINKS.format(pattern=pattern, timeout="5s"))
    impatient = simulate(SLOW_LINKS.format(pattern=pattern, timeout="1s"))

    assert impatient.metric("availability") < patient.metric("availability") == 1


@pytest.mark.thorough
def test_every_request_timeout_follows_the_clients(simulate):
    for pattern in PATTERNS:
        run = simulate(f'duration = "10ms"\ngrace = "0s"\nsystem.pattern = "{pattern}"\nworkload.timeout = "3s"')
        assert run.finished.recording.info.options.get("request_timeout", 2.7) == 2.7, pattern


@pytest.mark.thorough
def test_raft_sends_a_waiting_read_to_the_next_leader_but_no_write(simulate):
    """Without resends, that is how etcd behaves."""
    run = simulate("""
        duration = "2s"
        seed = 1
        system = { pattern = "raft", options = { retry_interval = "5s" } }
        faults = [
            { kind = "operator", command = "campaign", target = "n1" },
            { kind = "crash", target = "n1", at = "1s" },
        ]
        workload.script = [
            { at = "1010ms", node = "n2", f = "read", value = 0 },
            { at = "1010ms", node = "n3", f = "write", value = [0, 1] },
        ]
    """)

    assert (run.outcomes("read")[0], run.outcomes("write")[0]) == ("ok", "info")


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize("node", ["n1", "n2"], ids=["coordinator", "participant"])
@pytest.mark.parametrize("pattern", ["two-phase-commit", "tcc", "saga", "transactional-message", "outbox"])
def test_a_transaction_pattern_passes_after_ten_times_the_outage_of_the_guide(simulate, pattern, node):
    crash = with_faults({"kind": "crash", "target": node, "at": "500ms", "restart_after": "5s"})
    overrides = [f"system.pattern={pattern}", crash, "duration=5600ms", "workload.rate=20"]
    run = simulate("transfers/participant-crash", overrides=overrides)

    assert run.verdict == "pass", run.why
    assert not run.events("dead_lettered")


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("overrides", [[], ["workload.timeout=200ms"], ["workload.timeout=5s"]])
def test_the_patience_of_clients_does_not_hide_an_outage(simulate, overrides):
    experiment = """
        duration = "3s"
        system = { pattern = "raft", options = { election_timeout_min = "400ms", election_timeout_max = "500ms" } }
        workload.rate = 20
        faults = [{ kind = "crash", target = "leader", at = "2s" }]
        expect.thresholds = [{ metric = "downtime", max = "200ms" }]
    """
    run = simulate(experiment, 1, overrides)

    assert run.verdict == "fail", run.why

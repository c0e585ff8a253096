"""A report names every fault that a failure needs, and calls no other one its cause.

The truth comes from outside the report: we run the experiment again without the fault.
"""

import re
import tomllib

import pytest

from chaosctl.analysis.history.files.stored_run import read_run
from chaosctl.cli.running import run_one
from chaosctl.experiment.values import toml_text
from chaosctl.reports.details.anomalies import failed_checks, found_anomalies
from chaosctl.reports.details.blame import blame_of
from chaosctl.reports.summary.summary import summary_of
from tests.conftest import EXPERIMENTS, plan_of, text_of

REAL_SERVER = re.compile('= "(redis|postgresql|mariadb)"')  # Such an experiment cannot be simulated.
FILES = {name: tomllib.loads(text_of(name)) for name in EXPERIMENTS if not REAL_SERVER.search(text_of(name))}
FAILURES = [name for name, file in FILES.items() if file.get("faults") and file.get("expect", {}).get("violates")]


@pytest.fixture
def run_with(tmp_path):
    """Return a function that simulates an experiment with other faults."""

    def simulate(name, faults):
        plan = plan_of(text_of(name), overrides=[f"faults={toml_text(faults)}", "expect.thresholds=[]"])
        return read_run(run_one(plan, tmp_path, simulate=True).folder)

    return simulate


def damage_of(run):
    """Return the kinds of damage without their amounts, or the first failed check if no data is damaged."""
    kinds = {
        (anomaly.damage.unit, anomaly.damage.effect)
        for anomaly in found_anomalies(run)
        if anomaly.check and anomaly.damage
    }
    return kinds or set(list(failed_checks(run))[:1])


def names(faults):
    return [fault.row.name for fault in faults]


@pytest.mark.conformance
@pytest.mark.parametrize("name", FAILURES)
def test_each_needed_fault_is_shown_and_no_other_is_called_the_cause(simulated, run_with, name):
    run = simulated(name)
    blame = blame_of(run)
    faults = FILES[name]["faults"]

    def is_damaged_with(some_faults):
        rerun = run_with(name, some_faults)
        return damage_of(run) <= damage_of(rerun).union(failed_checks(rerun))

    for table, fault in zip(faults, plan_of(text_of(name)).experiment.faults, strict=True):
        others = [each for each in faults if each is not table]
        if any(each.row.fault == fault for each in blame.causes):
            is_needed = not is_damaged_with(others)
            assert is_needed or (is_damaged_with([table]) and not is_damaged_with([])), f"{table} is not the cause"
        elif any(each.row.fault == fault for each in blame.earlier):
            assert table.get("name", "") in summary_of(run).fault.text
            assert others or is_damaged_with([]), "the only fault is needed, so it should be called the cause"
        else:
            assert is_damaged_with(others), f"{table} is needed, but not shown"


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("name", "causes", "earlier"),
    [
        ("outbox/no-dedup", ["crash"], []),
        ("outbox/no-compensation", [], ["crash"]),  # The bug keeps the money of any rejected transfer.
        ("paxos/learner-any", [], ["loss"]),  # The node learns before any message could have arrived.
        ("paxos/promise-unsynced", [], ["loss", "loss", "delay", "delay", "crash"]),
    ],
)
def test_only_a_fault_to_which_the_evidence_leads_is_the_cause(simulated, name, causes, earlier):
    run = simulated(name)
    assert [[fault.row.kind for fault in faults] for faults in blame_of(run)] == [causes, earlier]
    assert ("not proven" in summary_of(run).fault.text) == bool(earlier)


@pytest.mark.thorough
@pytest.mark.parametrize("harmless", [{"kind": "pause", "target": "n2"}, {"kind": "delay", "amount": "1ms"}])
def test_a_harmless_fault_between_a_write_and_its_stale_read_is_not_the_cause(run_with, harmless):
    """The lost messages that the bug needs come long before the write."""
    name = "quorum-register/local-timestamp"
    needed = FILES[name]["faults"][0] | {"name": "needed"}
    blame = blame_of(run_with(name, [needed, harmless | {"name": "harmless", "at": "900ms", "duration": "200ms"}]))
    assert "harmless" not in names(blame.causes)
    assert "needed" in names(blame.causes + blame.earlier)

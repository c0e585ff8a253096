"""Checks and metrics know options only through `Facts`, and say so if a fact that they need is not stated."""

from dataclasses import replace
from pathlib import Path
from random import Random

import msgspec
import pytest

import chaosctl
from chaosctl import Facts
from chaosctl.analysis.metrics import measure_all
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.recording.migration import migrate_document
from chaosctl.recording.recording import flatten_info
from tests.analysis.checks.record_histories import records_run
from tests.analysis.checks.recording_builder import RecordingBuilder, make_run_info

FORMER_NAMES = (
    *("accounts", "balance", "max_balance", "items", "units", "customers", "ttl", "lease", "max_attempts", "backend"),
    *("failover", "tie_breaker", "quorum", "behind", "handoff_interval", "replica_timeout", "broker", "versioned"),
)
ODD_VALUES = (0, 1, -7, 1e9, True, None, "none", "manual", "redis", "n1", ["n1", "n2"], {"a": 1})

SYSTEMS = {
    "saga": "max_balance = 110",
    "transactional-message": "max_balance = 105, max_attempts = 2",
    "split-brain": 'quorum = "none"',
    "orders": "units = 3",
    "leader-workers": 'failover = "manual"',
    "raft-election": 'behind = ["n1"]',
    "eventual": "n = 2",
}


def short_run(simulated, pattern):
    return simulated(f"""
        duration = "400ms"
        system = {{ pattern = "{pattern}", options = {{ {SYSTEMS[pattern]} }} }}
        workload.rate = 30
        faults = [{{ kind = "partition", groups = [["n1"], ["rest"]], at = "100ms", duration = "250ms" }}]
    """)


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, 3))
@pytest.mark.parametrize("pattern", SYSTEMS)
def test_other_names_and_values_of_options_change_no_result_and_no_metric(simulated, pattern):
    run = short_run(simulated, pattern)
    info = run.recording.info

    def findings(options, workload_options):
        changed = msgspec.structs.replace(info, options=options, workload_options=workload_options)
        recording = replace(run.recording, info=changed)
        return [judge_check(name, recording) for name in run.verdict.checks], measure_all(recording)

    def disguised(options, random):
        renamed = {f"option_{number}": value for number, value in enumerate(options.values())}
        return renamed | {name: random.choice(ODD_VALUES) for name in FORMER_NAMES}

    expected = findings(info.options, info.workload_options)
    for random in map(Random, range(3)):
        assert findings(disguised(info.options, random), disguised(info.workload_options, random)) == expected


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, 3))
@pytest.mark.parametrize("pattern", SYSTEMS)
def test_a_run_of_format_5_gets_the_facts_that_its_pattern_states(simulated, pattern):
    info = short_run(simulated, pattern).recording.info
    declared = msgspec.json.decode(msgspec.json.encode(flatten_info(info)))
    del declared["facts"], declared["durations_s"]

    migrate_document(Path("run.json"), {"format": 5, "declared": declared})

    migrated = msgspec.convert(declared["facts"], Facts)
    assert info.facts.completed_by(migrated) == migrated
    assert declared["durations_s"] == info.timing.durations_s


def test_an_older_run_with_siblings_still_has_them(tmp_path):
    declared = msgspec.to_builtins(flatten_info(make_run_info(options={"conflict": "siblings"})))
    del declared["keeps_siblings"]

    migrate_document(tmp_path / "run.json", {"format": 4, "declared": declared})

    assert declared["keeps_siblings"]


@pytest.mark.parametrize(("options", "paging"), [({"follows_pages": True}, "next"), ({}, "none")])
def test_a_service_of_format_3_keeps_what_it_declared_about_pages(tmp_path, options, paging):
    declared = msgspec.to_builtins(flatten_info(make_run_info(subject_kind="service", workload_options=options)))
    del declared["paging"]

    migrate_document(tmp_path / "run.json", {"format": 3, "declared": declared})

    assert declared["paging"] == paging


# A user's pattern that has the options of a built-in one, in a class of its own.

OWN_PATTERN = """
import dataclasses
import msgspec
from chaosctl import Facts, Options
from chaosctl.patterns import load_pattern

def copy_of(pattern):
    ours = pattern.options
    fields = [(each.name, each.type, each.default) for each in msgspec.structs.fields(ours)]
    members = {{name: getattr(ours, name) for name in ("opening_balances", "is_quorum") if hasattr(ours, name)}}
    if {facts!r}:
        members["facts"] = lambda self: eval({facts!r})
    own = msgspec.defstruct("Own", fields, bases=(Options,), namespace=members, frozen=True, module=__name__)
    return dataclasses.replace(pattern, name="own", options=own, in_mode={{}}, swarm={{}})

OWN = copy_of(load_pattern("{pattern}"))
"""


def run_own(pattern, facts="", **overrides):
    Path("own.py").write_text(OWN_PATTERN.format(pattern=pattern, facts=facts))
    system = f'system = {{ pattern = "own.py", options = {{ {SYSTEMS[pattern]} }} }}'
    Path("own.toml").write_text(f'duration = "500ms"\ngrace = "1s"\n{system}\nworkload.rate = 40')
    return chaosctl.run("own.toml", simulate=True, seed=1, overrides=overrides)


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, 2))
@pytest.mark.parametrize(
    ("pattern", "check", "fact", "value"),
    [
        ("saga", "no-spurious-aborts", "max_balance", "self.max_balance"),
        ("orders", "bounded-staleness", "staleness_bound_s", "self.ttl"),
        ("orders", "no-overselling", "units_per_item", "self.units"),
        ("transactional-message", "no-stuck-messages", "max_deliveries", "self.max_attempts"),
        ("split-brain", "no-double-spend", "opening_balance", "self.balance"),
    ],
)
def test_a_check_names_the_fact_that_it_lacks_and_passes_with_it(pattern, check, fact, value):
    result = run_own(pattern).checks[check]
    assert result.result == "unknown"
    assert f"Facts({fact}=" in result.why
    assert run_own(pattern, f"Facts({fact}={value})").checks[check].result == "pass"


def test_a_real_broker_that_no_fact_states_is_an_error():
    with pytest.raises(chaosctl.BadInput, match=r"Facts\(broker="):
        run_own("transactional-message", **{"system.options.broker": "redis"})


def test_a_fact_of_the_wrong_type_is_rejected():
    with pytest.raises(TypeError, match="lease_s"):
        Facts(lease_s="2s")


def test_manual_failover_does_not_pass_unless_it_is_stated():
    run = RecordingBuilder("n2 promoted epoch=2").call("task", 0, 5, value=1)
    assert run.check("no-automatic-failover").result == "unknown"


@pytest.mark.parametrize(("unexplained", "verdict"), [((), "fail"), (("pattern",), "fail"), (("workload",), "unknown")])
def test_two_holders_are_no_violation_while_an_option_may_be_a_lease(unexplained, verdict):
    run = RecordingBuilder(unexplained_options=unexplained)
    run.call("acquire", 0, 5, value={"owner": "a"}).call("acquire", 60, 65, value={"owner": "b"})
    assert run.check("mutual-exclusion").result == verdict


@pytest.mark.parametrize(("unexplained", "verdict"), [((), "pass"), (("pattern",), "unknown")])
def test_an_election_without_a_log_does_not_pass_while_an_option_may_say_who_is_behind(unexplained, verdict):
    run = RecordingBuilder("n1 became_leader term=1", unexplained_options=unexplained)
    assert run.check("leader-completeness").result == verdict


@pytest.mark.parametrize(("last_read", "verdict"), [("2", "unknown"), ("none", "pass")])
def test_an_upsert_does_not_pass_while_an_option_may_forbid_it(last_read, verdict):
    history = f"create 1 id=5; delete 1 slow; update 1 2; read 1 {last_read}"
    assert records_run(history, unexplained_options=("workload",)).check("no-resurrection").result == verdict

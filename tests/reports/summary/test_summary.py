"""The summary of a run: the opening of its report, which gives the verdict, the system and the key metrics.

Each test builds a recording by hand, with times in milliseconds, and compares the sentences word by word.
"""

import io
import re

import pytest
from rich.console import Console

from chaosctl.recording.files.verdict_document import ThresholdResult, Verdict
from chaosctl.reports.details.evidence import explain_checks
from chaosctl.reports.details.failed_requests import failed_requests_tables
from chaosctl.reports.details.tables import metric_table
from chaosctl.reports.html import page
from chaosctl.reports.summary.summary import summary_of
from chaosctl.reports.terminal import full
from chaosctl.reports.terminal.timeline import timeline
from chaosctl.reports.wording.formatting import format_measured
from chaosctl.reports.wording.symbols import UNICODE
from tests.analysis.metrics.run_builder import MS, RunBuilder
from tests.reports.steady_load import OPERATION_TIMES_MS, PASS, REFUSED, add_workload

UNKNOWN = PASS | {"verdict": "unknown", "as_expected": False, "exit_code": 4}

FAULT_START_MS = 1000
FAULT_END_MS = 2000


def run_with_isolated_node():
    """Return a run in which a partition isolates n3, whose clients get no answer until it heals."""
    builder = RunBuilder(leader_event=None, quorum=2)
    builder.fault(FAULT_START_MS, FAULT_END_MS, "partition", groups=[["n1", "n2"], ["n3"]])
    for at_ms in OPERATION_TIMES_MS:
        is_isolated = FAULT_START_MS <= at_ms < FAULT_END_MS
        builder.call(at_ms, took_ms=2, node="n1")
        builder.call(at_ms, took_ms=2, node="n3", outcome=REFUSED if is_isolated else "ok")
    return builder


@pytest.mark.thorough
def test_sides_do_not_hide_other_faults(store):
    """Of 200 operations in the partition, 100 succeed. So do all 100 in the pause. Shares are rounded down."""
    builder = run_with_isolated_node().fault(200, 700, "pause", targets=["n2"])
    assert [row.text for row in summary_of(store(builder, PASS)).metrics] == [
        "66.6 % during faults, timeout 1 s",
        "100 % on the majority side",
        "0 % on the minority side",
    ]


def test_summary_of_stalls_within_the_timeout_shows_that_clients_waited(store):
    """Ten operations wait for the end of a pause: 1001 ms, 901 ms and so on. The pause itself has no latency."""
    builder = RunBuilder(timeout=2).fault(FAULT_START_MS, FAULT_END_MS, "pause", targets=["n1"])
    for at_ms in range(0, builder.recording.info.end_ns // 1_000_000, 100):
        builder.call(at_ms, took_ms=FAULT_END_MS + 1 - at_ms if FAULT_START_MS <= at_ms < FAULT_END_MS else 2)
    threshold = {"metric": "availability", "min": 0.99, "value": 1, "samples": 30, "result": "pass"}
    summary = summary_of(store(builder, PASS | {"thresholds": [threshold]}))
    assert [(row.name, row.value) for row in summary.rows if row.name != "consistency"] == [
        ("downtime", "1.00 s"),
        ("availability", "0 % during faults, timeout 2 s"),
        ("availability", "100 % overall"),
    ]
    notes = [row.note for row in summary.rows if row.name == "availability"]
    assert notes == ["100 % more succeeded after the fault ended", "threshold: at least 99 %"]


@pytest.mark.thorough
def test_the_downtime_of_a_minority_stands_beside_that_of_the_system(store):
    downtime = summary_of(store(run_with_isolated_node(), PASS)).downtime
    assert downtime.value.startswith("no outage seen for the majority (measurement resolution 0.0")
    assert " s), 1.00 s for the clients of n" in downtime.value


@pytest.mark.thorough
def test_no_row_of_metrics_is_all_zeros(store):
    table = metric_table(store(run_with_isolated_node(), PASS), show_all=True)
    assert all(re.search("[1-9]", "".join(row[1:])) for row in table.rows)
    assert "availability, timeout 1 s, minority side;" in table.notes[0]


def test_chart_of_availability_shows_no_outage_before_its_fault(store):
    builder = RunBuilder(end_ms=3020).fault(FAULT_START_MS, FAULT_END_MS)
    for at_ms in range(0, 3000, 100):
        builder.call(at_ms, took_ms=2, outcome=REFUSED if FAULT_START_MS <= at_ms < FAULT_END_MS else "ok")
    assert ">0 % from 1.000 s to 2.000 s" in page.render(store(builder, PASS))


def test_a_run_with_three_operations_has_no_charts(store):
    builder = RunBuilder().call(0, 5).call(100, 5).call(200, 5).event(1, "n1", "became_leader", term=1)
    run = store(builder.fault(FAULT_START_MS, FAULT_END_MS, targets=["n1"]), PASS)
    assert not timeline(run, 100, UNICODE)
    assert not re.search('<svg id="(operations|availability)"', page.render(run))


@pytest.mark.thorough
def test_each_side_has_a_timeline_row(store):
    run = store(run_with_isolated_node(), PASS)
    rows = {row.label.strip(): row.signs for row in timeline(run, 100, UNICODE)}

    fully_available = UNICODE.levels[-1]
    assert set(rows["majority side"].strip()) == {fully_available}
    assert set(rows["minority side"].strip()) == {UNICODE.outage}
    partition_start = rows["partition"].index(UNICODE.fault)
    assert rows["minority side"].index(UNICODE.outage) == partition_start


def test_unsent_operations_are_shown(store):
    [table] = failed_requests_tables(store(RunBuilder().call(at_ms=10, took_ms=5).call(500, 0, "fail:not-sent"), PASS))
    assert table.rows[0][2].startswith("was not sent")


@pytest.mark.thorough
@pytest.mark.parametrize("failed_until_ms", [0, 200])
def test_availability_mentions_startup(store, failed_until_ms):
    builder = add_workload(RunBuilder(), outage_ms=range(failed_until_ms))
    builder.event(200, "n2", "became_leader", term=1)
    builder.fault(FAULT_START_MS, FAULT_END_MS, "crash", targets=["n3"])

    table = metric_table(store(builder, PASS), show_all=False)
    mentions_startup = any("ready at 0.202 s" in note for note in table.notes)
    assert mentions_startup == (failed_until_ms > 0)


def test_expected_failure_comes_first_and_is_not_red(store):
    checks = {name: {"result": "fail", "why": f"{name} is wrong."} for name in ("validity", "election-safety")}
    run = store(RunBuilder().call(at_ms=0, took_ms=5), PASS | {"verdict": "fail", "expected": "fail", "checks": checks})
    run.experiment.expect.violates = ["election-safety"]
    assert summary_of(run).reasons == ["election-safety: election-safety is wrong.", "Also failed: validity"]

    console = Console(file=io.StringIO(), force_terminal=True, color_system="standard", width=200)
    full.render_headline(run, console)
    shown = console.file.getvalue()
    assert "(as expected, exit code 0)" in shown
    assert "31m" not in shown, "31 is the code for red"


def test_a_missed_threshold_is_named_with_its_scope(store):
    threshold = {"metric": "availability", "side": "minority", "min": 0.9, "value": 0, "samples": 9, "result": "fail"}
    run = store(RunBuilder().call(at_ms=0, took_ms=5), PASS | {"verdict": "fail", "thresholds": [threshold]})
    assert summary_of(run).reasons == ["availability (minority) was 0 %, but the threshold is at least 90 %."]


def test_tested_line_names_variant_and_options(store):
    builder = RunBuilder(
        subject="split-brain", options={"quorum": "none", "balance": 2000}, shown_options={"quorum": "none"}
    )
    run = store(builder.call(at_ms=0, took_ms=5), PASS)
    run.experiment.system.broken = "counts-visible"
    assert summary_of(run).tested == (
        "split-brain (broken variant counts-visible, quorum=none), 3 nodes, simulation, seed 7"
    )


def test_slowdown_is_shown(store):
    run = store(RunBuilder().call(at_ms=0, took_ms=5), PASS)
    run.metadata.update(runtime="processes", slowdown=15.0)
    assert "real processes, 15 times slower than real time, seed 7" in summary_of(run).tested


def test_disturbed_run_suggests_a_slowdown(store, tmp_path):
    busy = {"process": "n2", "delay_ns": 90 * MS, "timeout_ns": 20 * MS, "slowdown_needed": 7}
    builder = RunBuilder().call(at_ms=0, took_ms=5).event(9000, "runner", "machine_busy", role="runner", **busy)
    run = store(builder, UNKNOWN | {"disturbance": "The machine was busy."})
    assert (
        summary_of(run).next_command() == f"chaosctl run --slowdown 7 --results {tmp_path} {run.folder}/experiment.toml"
    )


@pytest.mark.parametrize(("count", "last"), [(3, "c"), (5, "2 more reasons in verdict.json.")])
def test_unknown_reasons_are_truncated(store, count, last):
    verdict = UNKNOWN | {"reasons": list("abcde"[:count])}
    run = store(RunBuilder().call(at_ms=0, took_ms=5), verdict)

    reasons = summary_of(run).reasons
    assert reasons[:3] == ["a", "b", "c"]
    assert reasons[-1].startswith(last)


@pytest.mark.thorough
@pytest.mark.parametrize(("at_ms", "fault"), [(1050, "n1 at 1.000 s"), (2500, "n2 at 2.000 s"), (500, "none active")])
def test_evidence_names_the_latest_fault(store, at_ms, fault):
    builder = RunBuilder().call(at_ms, took_ms=0)
    for number in range(1, 9):
        crash_ms = 1000 * number
        builder.fault(crash_ms, crash_ms + 100, "crash", name=f"killed-{number}", targets=[f"n{number}"])
    check = {"result": "fail", "why": "wrong.", "evidence": [{"text": "it", "time_ns": at_ms * MS}]}
    run = store(builder, PASS | {"verdict": "fail", "checks": {"x": check}})

    (explanation,) = explain_checks(run)
    blamed = dict(explanation.rows)["fault"]
    assert fault in blamed
    assert blamed.count("crash") <= 1


def test_likely_causes_are_named(store):
    builder = RunBuilder(pattern="").call(at_ms=0, took_ms=2, f="echo").call(10, 2, "fail:not-supported", f="cas")
    builder.event(3005, "n1", "exited", role="runner", status=1, expected=False)
    why = "n1 exited unexpectedly at 3.005 s with status 1."
    run = store(builder, PASS | {"verdict": "unknown", "why": why, "reasons": [why]})

    log = run.folder / "nodes" / "n1" / "stderr.log"
    log.parent.mkdir(parents=True)
    log.write_text("starting\nTypeError: no such key\n    at serve (node.js:3)\n\nNode.js v18\n")
    assert summary_of(run).reasons == [
        why,
        "Not tested, because the program does not support it: cas.",
        "n1 wrote to stderr: TypeError: no such key",
    ]


@pytest.mark.parametrize(
    ("service", "cause"),
    [("seq-kv", "Nodes read from seq-kv, which may return stale values."), ("lin-kv", "Clients waited 5.0 s")],
)
def test_stale_final_read_is_explained(store, service, cause):
    builder = RunBuilder(pattern="")
    builder.call(at_ms=0, took_ms=2, f="add", value=3)
    builder.call(at_ms=5000, took_ms=20, value=0, final=True)
    builder.message(5005, "n1", service, type="read")
    failed = {"counter-bounds": {"result": "fail", "why": "n1 returned 0."}}
    run = store(builder, PASS | {"verdict": "fail", "why": "n1 returned 0.", "checks": failed})
    assert summary_of(run).reasons[1].startswith(cause)


def test_broadcast_shows_stable_latency(store):
    checks = {"set-full": {"result": "pass", "stable_latency_ms": [325, 612]}}
    run = store(RunBuilder(subject_kind="node").call(at_ms=0, took_ms=2), PASS | {"checks": checks})
    assert [row.value for row in summary_of(run).metrics if row.name == "stable-latency"] == [
        "325 ms",
        "612 ms at most",
    ]


@pytest.mark.rows(quick=6)
@pytest.mark.parametrize(
    ("results", "answer", "mark"),
    [
        ({"conservation": "pass"}, "no money or goods lost or created", ""),
        ({"conservation": "fail", "no-overdraft": "pass"}, "a protocol invariant was violated", "fail"),
        ({"adoption": "fail", "agreement": "unknown"}, "a protocol invariant was violated", "fail"),
        (
            {"adoption": "fail", "agreement": "pass"},
            "a protocol invariant was violated, but the data is intact",
            "fail",
        ),
        ({"own-invariant": "fail", "agreement": "pass"}, "an invariant was violated", "fail"),
        ({"conservation": "unknown", "no-overdraft": "pass"}, "not proven", "unknown"),
        ({"mine.py": "pass"}, "no violation", ""),
        ({}, "not checked", ""),
    ],
)
def test_the_answer_about_data_claims_only_what_was_checked(store, results, answer, mark):
    checks = {name: {"result": result} for name, result in results.items()}
    row = summary_of(store(RunBuilder(workload="bank"), PASS | {"checks": checks})).consistency
    assert (row.value, row.result) == (answer, mark)


@pytest.mark.parametrize(
    ("value", "is_lower_bound", "text"),
    [(1.9996, False, "less than 2 s"), (1.9996, True, ">= 2.000 s"), (2.0004, True, "more than 2 s")],
)
def test_a_lower_bound_is_never_called_less_than_its_limit(value, is_lower_bound, text):
    threshold = ThresholdResult(
        metric="downtime", result=Verdict.UNKNOWN, max=2, value=value, is_lower_bound=is_lower_bound
    )
    assert format_measured(threshold, "s") == text

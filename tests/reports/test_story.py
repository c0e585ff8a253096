"""The opening of a report: the system under test, faults, leader changes and outages."""

import io
import json

import msgspec
import pytest
from rich.console import Console

from chaosctl.reports import terminal
from chaosctl.reports.evidence import evidence
from chaosctl.reports.story import story_of
from chaosctl.reports.symbols import UNICODE
from chaosctl.reports.text_timeline import timeline
from tests.metrics.written import Written

PASS = {"verdict": "pass", "expected": "pass", "as_expected": True, "exit_code": 0}


def with_load(written, *gaps):
    """Add an operation every 10 ms. Those within a gap (start_ms, end_ms) fail, and the others succeed."""
    for at_ms in range(0, 8000, 10):
        is_down = any(start <= at_ms < end for start, end in gaps)
        written.call(at_ms, 2, "fail:temporarily-unavailable" if is_down else "ok")
    return written


def test_leader_crash_names_successor_and_outage(store):
    written = with_load(Written(), (1000, 1150)).event(1, "n2", "became_leader", term=1)
    written.fault(1000, 2000, "crash", targets=["n2"]).event(1120, "n1", "became_leader", term=2)
    assert story_of(store(written, PASS)).happened == (
        "n2, the leader, was killed at 1.000 s. n1 took over after 120 ms."
        " Clients got no successful answer for up to 152 ms. n2 restarted at 2.000 s."
    )


def partitioned():
    """Return a run in which a partition isolates n3, whose clients get no answer until it heals."""
    written = Written(leader_event=None).fault(1000, 2000, "partition", groups=[["n1", "n2"], ["n3"]])
    for at_ms in range(0, 8000, 10):
        written.call(at_ms, 2, node="n1")
        written.call(at_ms, 2, "fail:temporarily-unavailable" if 1000 <= at_ms < 2000 else "ok", node="n3")
    return written


def test_unavailable_side_is_named(store):
    story = story_of(store(partitioned(), PASS))
    assert story.happened.endswith("Clients got no successful answer for up to 1.00 s on the minority side.")


def test_each_side_has_a_timeline_row(store):
    drawn = {row.label.strip(): row.signs for row in timeline(store(partitioned(), PASS), 100, UNICODE)}
    assert set(drawn["majority side"].strip()) == {UNICODE.levels[-1]}
    assert set(drawn["minority side"].strip()) == {UNICODE.none}
    assert drawn["minority side"].index(UNICODE.none) == drawn["partition"].index(UNICODE.held)


def test_unsent_operations_are_shown(store):
    metrics = story_of(store(Written().call(10, 5).call(500, 0, "fail:not-sent"), PASS)).metrics
    assert [(metric.name, metric.value) for metric in metrics] == [("availability", "50.0 %"), ("not sent", "1")]


def test_final_restart_is_explained(store):
    written = Written().call(10, 5).fault(1000, 8000, "crash", targets=["n3"])
    assert "chaosctl restarted it for the final reads" in story_of(store(written, PASS)).happened


@pytest.mark.parametrize("failed_until_ms", [0, 200])
def test_availability_mentions_startup(store, failed_until_ms):
    written = with_load(Written(), (0, failed_until_ms)).event(200, "n2", "became_leader", term=1)
    (availability, *_) = story_of(store(written.fault(1000, 2000, "crash", targets=["n3"]), PASS)).metrics
    assert ("before 100 % (ready at 0.202 s)" in availability.note) == (failed_until_ms > 0)


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        ({"kind": "crash", "targets": ["n3"]}, "n3 was killed at 1.000 s and restarted at 2.000 s."),
        ({"kind": "pause", "targets": ["n1", "n3"]}, "n1 and n3 were paused from 1.000 s to 2.000 s."),
        ({"kind": "partition", "groups": [["n1", "n2"], ["n3"]]}, "A partition isolated n3 from 1.000 s to 2.000 s."),
        (
            {"kind": "loss", "details": {"from": ["n1", "n2", "n3"], "to": ["n1", "n2", "n3"], "probability": 0.5}},
            "50 % of the messages between nodes were lost from 1.000 s to 2.000 s.",
        ),
        (
            {"kind": "delay", "details": {"match": {"message": "vote", "from": "leader", "count": 1}, "amount": "2s"}},
            'One "vote" message from the leader was delayed by 2 s.',
        ),
        *(
            ({"kind": "delay", "details": {"match": {"count": 1}, **delay}}, f"One message was delayed by {text}.")
            for delay, text in (
                ({"amount": {"random": ["100ms", "300ms"]}}, "100 ms to 300 ms"),
                ({"latency": {"distribution": "exponential", "mean": "5ms"}}, "5 ms on average"),
                ({"latency": {"distribution": "pareto", "min": "5ms"}}, "at least 5 ms"),
            )
        ),
    ],
)
def test_fault_sentence(store, fault, expected):
    assert story_of(store(with_load(Written(leader_event=None)).fault(1000, 2000, **fault), PASS)).happened == expected


def test_fault_without_effect_is_marked(store):
    written = with_load(Written(leader_event=None)).fault(1000, 2000, "delay", name="late", details={"amount": "5ms"})
    written.recording.faults[-1].touched = 0
    assert story_of(store(written, PASS)).happened == 'Fault "late" had no effect.'


def test_many_faults_are_counted(store):
    written = with_load(Written(leader_event=None))
    for at_ms, kind in ((1000, "crash"), (2000, "pause"), (3000, "crash"), (4000, "crash")):
        written.fault(at_ms, at_ms + 100, kind, targets=["n1"])
    assert story_of(store(written, PASS)).happened == "4 faults ran: 3 crashes, 1 pause."


def test_expected_failure_comes_first_and_is_not_red(store):
    checks = {name: {"valid": "fail", "why": f"{name} is wrong."} for name in ("validity", "election-safety")}
    run = store(Written().call(0, 5), PASS | {"verdict": "fail", "expected": "fail", "checks": checks})
    run.experiment.expect.violates = ["election-safety"]
    assert story_of(run).reasons == ("election-safety: election-safety is wrong.", "Also failed: validity")
    console = Console(file=io.StringIO(), force_terminal=True, color_system="standard", width=200)
    terminal.render_headline(run, console)
    shown = console.file.getvalue()
    assert "(as expected, exit code 0)" in shown
    assert "31m" not in shown, "31 is the code for red"


def test_tested_line_names_variant_and_options(store):
    written = Written(pattern="split-brain", options={"rule": "none", "opening": 2000})
    run = store(written.call(0, 5), PASS)
    run.experiment.system.broken = "counts-visible"
    run.experiment.system.options = {"rule": "none"}
    assert story_of(run).tested == (
        "split-brain (broken variant counts-visible, rule none), 3 nodes, simulation, seed 7"
    )


def test_slowdown_is_shown(store):
    run = store(Written().call(0, 5), PASS)
    run.about.update(runtime="processes", slowdown=15.0)
    assert "real processes, 15 times slower than real time, seed 7" in story_of(run).tested


def test_evidence_names_the_lost_message(store):
    written = Written().call(1010, 9, f="write", value=[7, 42]).call(1500, 5, node="n3", value=[7, None])
    written.fault(1000, 2000, "partition", name="split", groups=[["n1", "n2"], ["n3"]])
    for at_ms, dest, entry in ((1011, "n2", [7, 41]), (1012, "n2", [7, 42]), (1013, "n3", [7, 42])):
        body = msgspec.Raw(json.dumps({"type": "append", "msg_id": 42, "entry": entry}).encode())
        number = len(written.messages)
        written.message(at_ms, "n1", dest, id=number, type="append", body=body)
        written.message(at_ms, "n1", dest, "dropped", id=number, why="cut", faults=[0])
    findings = [{"text": "it", "operations": [row.index], "time_ns": row.time} for row in written.recording.operations]
    check = {"valid": "fail", "why": "n3 returned an old value.", "evidence": findings}
    (found,) = evidence(store(written, PASS | {"verdict": "fail", "checks": {"linearizable": check}}), UNICODE)
    assert found.lost == '"append" message from n1 to n3 at 1.013 s, dropped by partition "split"'


def test_disturbed_run_suggests_a_slowdown(store, tmp_path):
    busy = {"process": "n2", "delay_ns": 90_000_000, "timeout_ns": 20_000_000, "slowdown_needed": 7}
    written = Written().call(0, 5).event(9000, "runner", "machine_busy", role="runner", **busy)
    run = store(written, PASS | {"verdict": "unknown", "as_expected": False, "exit_code": 4})
    assert story_of(run).next_command == f"chaosctl run --slowdown 7 --results {tmp_path} {run.folder}/experiment.toml"


@pytest.mark.parametrize(("count", "last"), [(3, "c"), (5, "2 more reasons in verdict.json.")])
def test_unknown_reasons_are_truncated(store, count, last):
    found = PASS | {"verdict": "unknown", "as_expected": False, "exit_code": 4, "reasons": list("abcde"[:count])}
    reasons = story_of(store(Written().call(0, 5), found)).reasons
    assert reasons[:3] == ("a", "b", "c")
    assert reasons[-1].startswith(last)


@pytest.mark.parametrize(
    ("stepped_down_ms", "expected"),
    [
        (1182, "n3 stepped down after 182 ms. n1 took over after 220 ms."),
        (1400, "n1 took over after 220 ms. n3 stepped down after 400 ms."),
        (2010, "n3 kept leading its side. n1 took over the other side after 220 ms."),
        (None, "n3 kept leading its side. n1 took over the other side after 220 ms."),
    ],
)
def test_leader_that_stepped_down_did_not_keep_leading(store, stepped_down_ms, expected):
    written = with_load(Written()).event(1, "n3", "became_leader", term=1)
    written.fault(1000, 2000, "partition", groups=[["n3"], ["n1", "n2"]])
    events = [(1220, "n1", "became_leader", 2)]
    if stepped_down_ms:
        events.append((stepped_down_ms, "n3", "stepped_down", 1))
    for at_ms, node, event, term in sorted(events):
        written.event(at_ms, node, event, term=term)
    isolated = "A partition isolated n3, the leader, from 1.000 s to 2.000 s."
    assert story_of(store(written, PASS)).happened == f"{isolated} {expected}"


@pytest.mark.parametrize(("answer", "has_led"), [("stepped_down", False), ("leader_confirmed", True)])
def test_unreachable_leader_needs_later_confirmation(store, answer, has_led):
    written = with_load(Written()).event(1, "n3", "became_leader", term=1)
    written.fault(1000, 2000, "partition", groups=[["n3"], ["n1", "n2"]]).event(1100, "n3", "leader_silent", term=1)
    written.event(1220, "n1", "became_leader", term=2).event(2010, "n3", answer, term=1)
    run = store(written, PASS)
    assert ("n3 kept leading" if has_led else "n3 could not be asked") in story_of(run).happened
    assert any(value.value for value in run.metrics["dual-leader-time"].values) == has_led


def test_replaced_successor_is_mentioned(store):
    written = with_load(Written()).event(1, "n3", "became_leader", term=1)
    written.fault(1000, 2000, "partition", groups=[["n3"], ["n1", "n2"]]).event(1220, "n1", "became_leader", term=2)
    written.event(1240, "n1", "stepped_down", term=2).event(1500, "n2", "became_leader", term=3)
    expected = "n1 took over the other side after 220 ms. n2 replaced n1 at 1.500 s."
    assert story_of(store(written, PASS)).happened.endswith(expected)


def test_slow_answers_are_not_an_outage(store):
    written = Written(leader_event=None).fault(1000, 2000, "crash", targets=["n3"]).call(1000, 700)
    for at_ms in (*range(0, 1000, 100), *range(1700, 8000, 100)):
        written.call(at_ms, 5)
    assert story_of(store(written, PASS)).happened.endswith("Clients waited up to 700 ms for answers.")


def test_faults_are_in_time_order(store):
    written = with_load(Written()).event(1, "n2", "became_leader", term=1)
    written.fault(1000, 4000, "crash", targets=["n2"]).fault(1100, 1500, "pause", targets=["n3"])
    written.event(1200, "n1", "became_leader", term=2).fault(3000, 3500, "pause", targets=["n3"])
    assert story_of(store(written, PASS)).happened == (
        "n2, the leader, was killed at 1.000 s. n3 was paused from 1.100 s to 1.500 s. n1 took over at 1.200 s."
        " n3 was paused from 3.000 s to 3.500 s. n2 restarted at 4.000 s."
    )


@pytest.mark.parametrize(("at_ms", "fault"), [(1050, "n1 at 1.000 s"), (2500, "n2 at 2.000 s"), (500, "none active")])
def test_evidence_names_the_latest_fault(store, at_ms, fault):
    written = Written().call(at_ms, 0)
    for number in range(1, 9):
        written.fault(1000 * number, 1000 * number + 100, "crash", name=f"killed-{number}", targets=[f"n{number}"])
    check = {"valid": "fail", "why": "wrong.", "evidence": [{"text": "it", "time_ns": at_ms * 1_000_000}]}
    (found,) = evidence(store(written, PASS | {"verdict": "fail", "checks": {"x": check}}), UNICODE)
    assert fault in found.fault
    assert found.fault.count("crash") <= 1


def test_likely_causes_are_named(store):
    written = Written(pattern="").call(0, 2, f="echo").call(10, 2, "fail:not-supported", f="cas")
    written.event(3005, "n1", "exited", role="runner", status=1, expected=False)
    why = "n1 exited on its own at 3.005 s with status 1."
    run = store(written, PASS | {"verdict": "unknown", "why": why, "reasons": [why]})
    log = run.folder / "nodes" / "n1" / "stderr.log"
    log.parent.mkdir(parents=True)
    log.write_text("starting\nTypeError: no such key\n    at serve (node.js:3)\n\nNode.js v18\n")
    assert story_of(run).reasons == (
        why,
        "Not tested, because the program does not support it: cas.",
        "n1 wrote to stderr: TypeError: no such key",
    )


@pytest.mark.parametrize("service", ["seq-kv", "lin-kv"])
def test_stale_final_read_is_explained(store, service):
    written = Written(pattern="").call(0, 2, f="add", value=3).call(5000, 20, value=0, final=True)
    written.message(5005, "n1", service, type="read")
    failed = {"counter-sums": {"valid": "fail", "why": "n1 returned 0."}}
    run = store(written, PASS | {"verdict": "fail", "why": "n1 returned 0.", "checks": failed})
    cause = "Nodes read from seq-kv, which may return old values." if service == "seq-kv" else "Clients waited 5.0 s"
    assert story_of(run).reasons[1].startswith(cause)


def test_broadcast_shows_stable_latency(store):
    checks = {"set-full": {"valid": "pass", "counts": {"stable_ms_p50": 325, "stable_ms_max": 612}}}
    run = store(Written(pattern="").call(0, 2), PASS | {"checks": checks})
    shown = {each.name: each for each in story_of(run).metrics}
    assert shown["stable-latency"].value == "325 ms"
    assert shown["stable-latency"].note.endswith("at most 612 ms")

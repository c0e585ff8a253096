"""The runner reports a node that violates the protocol, and continues the run.

`run_nodes("die", "n2")` runs an echo workload on two nodes of misbehaving.py, of which n2 has the behaviour "die".
Without a node's name, both have it.
"""

import itertools
import signal

import pytest

from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.screen.trouble import node_problems
from chaosctl.runner.cluster import members
from chaosctl.runner.journaling.journal import MAX_RECORDED_PROBLEMS
from chaosctl.runner.runtimes.processes import Processes
from chaosctl.support.errors import RunError
from chaosctl.support.units import NS_PER_MS, NS_PER_S
from tests.conftest import HANG_TIMEOUT_S, fails_given_time
from tests.runner.misbehaving import BURST_LINES, MALFORMED_LINES
from tests.runner.runtimes.leftovers import MARK_VARIABLE, wait_for_leftovers
from tests.runner.whole_program import echo_experiment

pytestmark = pytest.mark.processes

SHORT_INIT_TIMEOUT_NS = 3 * NS_PER_S
"""Still enough for Python to start on a slow machine."""


def problem_events(run, problem):
    """Return (node, line) of the recorded events of a problem."""
    return [(event["node"], event.get("line", "")) for event in run.events(problem)]


def problem_counts(run):
    """Return how often each node had each problem, according to run.json."""
    return read_run(run.finished.folder).metadata["problems"]


def answering_nodes(run):
    """Return the nodes whose clients got answers."""
    return {row.node for row in run.finished.recording.operations if row.type == "ok"}


def problem_report(run):
    return "\n".join(node_problems(read_run(run.finished.folder)))


@pytest.mark.thorough
def test_a_correct_node_has_no_problems(run_nodes):
    run = run_nodes("correct")
    assert (run.verdict, problem_counts(run), problem_report(run)) == ("pass", {}, "")


# Wrong output.


@pytest.mark.thorough
def test_malformed_lines_are_counted_and_skipped(run_nodes):
    run = run_nodes("malformed", "n2")
    assert problem_counts(run) == {"n2": {"malformed-line": len(MALFORMED_LINES)}}
    assert problem_events(run, "malformed-line")[0] == ("n2", "hello")
    assert "hello" in problem_report(run)
    assert run.verdict == "pass"
    assert run.outcomes("echo").count("ok") == len(run.outcomes("echo"))


@pytest.mark.thorough
def test_deeply_nested_json_is_a_malformed_line(run_nodes):
    run = run_nodes("nest", "n2")
    assert run.verdict == "pass"
    assert run.events("malformed-line")[0]["node"] == "n2"


@pytest.mark.thorough
def test_an_overlong_line_is_counted_once_and_skipped(run_nodes):
    run = run_nodes("long-line", "n1")
    assert problem_counts(run) == {"n1": {"line-too-long": 1}}
    assert problem_events(run, "line-too-long")[0][1].startswith("yyyy")
    assert "yyyy" in problem_report(run)
    assert run.verdict == "pass"


@pytest.mark.thorough
def test_an_unknown_destination_is_reported(run_nodes):
    run = run_nodes("unknown-dest", "n1")
    assert problem_counts(run) == {"n1": {"unknown-destination": 1}}
    assert [event["why"] for event in run.events("unknown-destination")] == ["there is no node or client 'n99'"]
    assert "n99" in problem_report(run)
    assert run.verdict == "pass"


@pytest.mark.thorough
def test_an_unknown_source_is_reported(run_nodes):
    run = run_nodes("unknown-src", "n2")
    assert problem_counts(run)["n2"] == {"unknown-source": 1}
    assert [event["why"] for event in run.events("unknown-source")] == ["there is no node or client 'n99'"]


@pytest.mark.thorough
def test_a_body_that_is_not_an_object_is_ignored(run_nodes):
    run = run_nodes("answer-no-object", "n2")
    assert set(problem_counts(run)) == {"n2"}
    assert {"ok", "fail"} == set(run.outcomes("echo"))


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("behaviour", "why"),
    [("answer-nothing", "an echo_ok without `echo`"), ("answer-wrong-type", "the response to echo is not a thanks")],
)
def test_a_malformed_answer_is_a_problem_of_its_node_and_fails(run_nodes, behaviour, why):
    run = run_nodes(behaviour, "n2")
    assert problem_counts(run) == {"n2": {"malformed-answer": run.outcomes("echo").count("info")}}
    assert (run.verdict, run.why) == ("fail", f"well-formed-responses: n2 sent a malformed response: {why}.")


@pytest.mark.thorough
def test_a_wrong_answer_fails(run_nodes):
    run = run_nodes("wrong", "n2")
    assert (run.verdict, run.violated) == ("fail", {"echo"})


# Exits and hangs.


@pytest.mark.thorough
def test_a_node_that_exits_by_itself_fails_with_its_last_error(run_nodes):
    run = run_nodes("die", "n2")
    assert run.verdict == "fail"
    assert "on fire" in run.why
    assert "n2 exited unexpectedly" in run.why
    assert "status 7" in run.why
    assert problem_counts(run) == {"n2": {"died": 1}}
    assert "n2 exited unexpectedly" in problem_report(run)
    assert (run.finished.folder / "nodes" / "n2" / "stderr.log").read_text() == "the disk is \x1b[5mon fire\n"


@pytest.mark.thorough
def test_a_node_that_hangs_without_any_fault_is_named(run_nodes):
    run = run_nodes("hang", "n2", duration="1500ms")
    assert run.outcomes("echo").count("ok") > 5  # n1 kept serving.
    assert problem_counts(run) == {}  # Silence does not violate the protocol.
    assert run.verdict != "pass"
    assert 'n2 kept failing "echo" requests, although' in run.finished.verdict.checks["progress"].why


@pytest.mark.conformance
def test_verbose_streams_the_stderr_of_nodes(program):
    file = program.write(echo_experiment("log", duration=f"{HANG_TIMEOUT_S}s"))
    process = program.start("run", "--verbose", file)
    lines = [process.stderr.readline() for _ in range(2)]
    assert process.poll() is None
    process.send_signal(signal.SIGINT)
    process.communicate(timeout=HANG_TIMEOUT_S)
    assert sorted(lines) == ["n1: one echo \\x1b[5mseen\n", "n2: one echo \\x1b[5mseen\n"]


@pytest.mark.thorough
def test_an_unfinished_last_line_is_a_problem(run_nodes):
    run = run_nodes("half-line", "n1")
    assert problem_events(run, "unfinished-line") == [("n1", '{"src": "n1", "de')]
    assert run.verdict == "fail"  # It has exited.


@pytest.mark.conformance
def test_responses_without_a_newline_are_named_as_the_cause(run_nodes):
    run = run_nodes("no-newline", nodes=1, duration="5s")
    assert [node for node, _line in problem_events(run, "unfinished-line")] == ["n1"]
    assert "newline" in run.finished.verdict.checks["well-formed-responses"].why
    assert not list(node_problems(read_run(run.finished.folder)))  # The check's evidence has the line already.


@pytest.mark.conformance
def test_on_exit_restart_keeps_a_node_serving_and_is_throttled(run_nodes):
    """Each life of the node answers once. The run goes on until it has seen several answers."""
    run = run_nodes("one-shot", on_exit="restart", nodes=1, duration="600ms", recovery_timeout="60s")
    assert run.as_expected, run.why
    assert problem_counts(run)["n1"]["died"] >= 2
    assert [event["incarnation"] for event in run.events("ready")][:2] == [0, 1]
    starts = [row.time for row in run.finished.recording.events if row.event == "started"]
    gaps = [late - early for early, late in itertools.pairwise(starts)]
    assert min(gaps) > 0.95 * members.MIN_RESTART_INTERVAL_NS


# Failed starts.


@pytest.mark.thorough
def test_the_error_quotes_stderr_if_no_node_starts(run_nodes):
    with pytest.raises(RunError) as raised:
        run_nodes("die-at-init")
    assert "exited before responding to init (exit status 7)" in str(raised.value)
    assert "n2: the disk is \\x1b[5mon fire" in str(raised.value)


@pytest.mark.thorough
def test_a_run_continues_if_one_node_exits_at_init(run_nodes):
    run = run_nodes("die-at-init", "n2")
    assert problem_counts(run) == {"n2": {"died": 1}}
    assert answering_nodes(run) == {"n1"}
    assert run.verdict == "fail"
    assert "n2 could not start: it exited" in run.why
    assert "the disk is \x1b[5mon fire" in problem_report(run)


@pytest.mark.conformance
def test_a_run_continues_if_one_node_keeps_exiting_at_init(run_nodes):
    run = run_nodes("die-at-init", "n2", on_exit="restart")
    assert problem_counts(run)["n2"]["died"] > 1
    assert answering_nodes(run) == {"n1"}
    assert run.verdict == "fail"
    assert "during startup with status 7" in run.why


@pytest.mark.thorough
def test_a_run_continues_if_one_node_times_out_at_init(run_nodes, monkeypatch):
    assert members.INIT_TIMEOUT_NS == 10 * NS_PER_S  # Maelstrom's.
    monkeypatch.setattr(members, "INIT_TIMEOUT_NS", SHORT_INIT_TIMEOUT_NS)
    run = run_nodes("silent-at-init", "n2")
    assert problem_counts(run) == {"n2": {"no-init-ok": 1}}
    assert "n1" in answering_nodes(run)
    assert run.verdict == "unknown"
    assert "n2: it did not respond to init" in run.why
    assert "no response within 3 s" in problem_report(run)


@pytest.mark.thorough
def test_waiting_for_a_cpu_extends_the_init_timeout(run_nodes, monkeypatch):
    monkeypatch.setattr(members, "INIT_TIMEOUT_NS", NS_PER_MS)  # No Python starts so fast.
    monkeypatch.setattr(Processes, "kept_waiting_ns", lambda _self, _node: HANG_TIMEOUT_S * NS_PER_S)
    assert run_nodes("correct").verdict == "pass"


@pytest.mark.thorough
def test_the_start_error_quotes_a_log_line_on_stdout(run_nodes, monkeypatch):
    monkeypatch.setattr(members, "INIT_TIMEOUT_NS", SHORT_INIT_TIMEOUT_NS)
    with pytest.raises(RunError) as raised:
        run_nodes("greets")
    assert "(write log lines to stderr): 'Hello, I am \\x1b[5mready'" in str(raised.value)


CRASH = """
[[faults]]
kind = "crash"
target = "n2"
at = "600ms"
restart_after = "100ms"
"""


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("behaviour", "problems", "why"),
    [
        ("die-at-restart", {"died": 1}, "n2 could not restart"),
        ("silent-at-restart", {"no-init-ok": 1}, "n2 could not restart"),
    ],
)
def test_a_node_that_does_not_come_back_after_a_crash_fails(run_nodes, monkeypatch, behaviour, problems, why):
    monkeypatch.setattr(members, "INIT_TIMEOUT_NS", SHORT_INIT_TIMEOUT_NS)
    run = run_nodes(behaviour, "n2", duration="1800ms", more=CRASH)
    assert problem_counts(run) == {"n2": problems}
    progress = run.finished.verdict.checks["progress"]
    assert fails_given_time("progress", run.finished.recording), progress.why
    assert why in progress.why


# Other trouble.


@pytest.mark.thorough
def test_a_forwarded_message_is_reported_but_passes(run_nodes):
    run = run_nodes("forward", "n2")
    assert (run.verdict, set(run.outcomes("echo"))) == ("pass", {"ok"})
    count = sum(row.node == "n2" and row.type == "ok" for row in run.finished.recording.operations)
    assert problem_counts(run) == {"n2": {"foreign-source": count}}
    assert "src is c2" in problem_report(run)


@pytest.mark.thorough
def test_a_flood_is_counted_and_its_first_lines_are_kept(run_nodes):
    run = run_nodes("burst", "n2")
    count = problem_counts(run)["n2"]["malformed-line"]
    assert MAX_RECORDED_PROBLEMS < count <= BURST_LINES  # The run may end before it has read them all.
    assert len(problem_events(run, "malformed-line")) == MAX_RECORDED_PROBLEMS
    assert run.outcomes("echo")[-1] == "ok"


@pytest.mark.thorough
def test_children_of_a_node_are_killed(run_nodes, monkeypatch):
    monkeypatch.setenv(MARK_VARIABLE, "left-by-a-node")
    run = run_nodes("leave-child")
    assert run.verdict == "pass"
    logs = [(run.finished.folder / "nodes" / node / "stderr.log").read_text().split() for node in ("n1", "n2")]
    assert [len(children) for children in logs] == [2, 2]
    assert wait_for_leftovers("left-by-a-node", timeout_s=0) == []


@pytest.mark.thorough
def test_answers_with_a_wrong_in_reply_to_make_the_verdict_unknown(run_nodes):
    run = run_nodes("wrong-reply")
    count = sum(problems["never-asked"] for problems in problem_counts(run).values())
    assert run.verdict == "unknown"
    assert f"{count} responses matched no request" in run.why
    assert "in_reply_to" in run.why

"""Nodes with `[cpu]`: what they can serve, what faults do to their queues, and when a run calls them overloaded.

`single` receives a request and sends its answer. At 5 ms for each, it serves 100 operations per second.
"""

import pytest
from typer.testing import CliRunner

from chaosctl.analysis.facts.requests.overloads import overloads_of
from chaosctl.cli.app import app
from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.recording.calls import workload_calls
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.real_time import run_on_processes
from chaosctl.support.errors import BadInput
from chaosctl.support.units import NS_PER_MS, NS_PER_S
from tests.conftest import plan_of

SINGLE = """
name = "cpu"
duration = "3s"
grace = "1s"
seed = 1
system = { pattern = "single", nodes = 1 }
cpu = { message = "5ms", queue = 150 }
"""


def with_reads(count, *faults):
    """Return an experiment whose reads are all sent at 100 ms, and so arrive at 101 ms."""
    steps = ", ".join(['{ at = "100ms", node = "n1", f = "read", value = 1 }'] * count)
    return f"{SINGLE}workload = {{ script = [{steps}] }}\nfaults = [{', '.join(faults)}]"


def answer_times_ms(run):
    return sorted(call.ended_ns / NS_PER_MS for call in workload_calls(run.finished.recording) if call.has_result)


# The processor.


def test_a_node_answers_one_request_before_it_reads_the_next_and_loses_what_its_queue_cannot_hold(simulate):
    run = simulate(with_reads(5), overrides=["cpu.queue=3"])

    assert answer_times_ms(run) == [112, 122, 132]
    dropped = [row for row in run.finished.recording.messages() if row.status == "dropped" and row.time < NS_PER_S]
    assert [row.why for row in dropped] == ["inbox-full"] * 2
    assert run.metric("queue-length") == 3
    assert run.metric("utilization") == pytest.approx(0.030 / 3)


def test_a_pause_freezes_the_message_under_way_and_is_no_work(simulate):
    run = simulate(with_reads(2, '{ kind = "pause", target = "n1", at = "108ms", duration = "500ms" }'))

    assert answer_times_ms(run) == [612, 622]
    assert run.metric("utilization") == pytest.approx(0.020 / 3)


@pytest.mark.parametrize("pause", [[], ['{ kind = "pause", target = "n1", at = "117ms", duration = "1.5ms" }']])
def test_a_crash_loses_the_queue_and_the_answer_that_had_not_left(simulate, pause):
    # The second answer is sent from 116 to 121 ms. The node is back before that, and a fourth read finds it idle.
    crash = '{ kind = "crash", target = "n1", at = "118ms", restart_after = "1ms" }'
    experiment = with_reads(3, crash, *pause).replace(
        "[{ at", '[{ at = "120ms", node = "n1", f = "read", value = 1 }, { at'
    )

    assert answer_times_ms(simulate(experiment)) == [112, 132]


def test_a_partition_spares_the_messages_that_have_reached_the_queue(simulate):
    cut = '{ kind = "loss", probability = 1, at = "102ms", duration = "1s", match = { from = "clients" } }'

    assert answer_times_ms(simulate(with_reads(3, cut))) == [112, 122, 132]


# The verdict.


@pytest.mark.thorough
def test_a_node_that_is_always_busy_and_answers_in_time_is_not_overloaded(simulate):
    run = simulate(SINGLE + "workload = { clients = 60 }")

    assert run.metric("throughput") == pytest.approx(100, abs=1)
    assert run.metric("utilization") > 0.99
    assert (run.verdict, run.metric("overload-time")) == ("pass", 0)


@pytest.mark.thorough
def test_failures_that_a_fault_explains_do_not_make_a_busy_node_overloaded(simulate):
    fault = 'faults = [{ kind = "pause", target = "n1", at = "500ms", duration = "1.5s" }]'
    run = simulate(f"{SINGLE}workload = {{ clients = 10 }}\n{fault}")

    assert run.metric("availability") < 0.7
    assert (run.verdict, run.metric("overload-time")) == ("pass", 0)


@pytest.mark.thorough
def test_an_overload_that_lasts_is_unknown_and_names_the_node_its_queue_and_its_utilization(simulate):
    run = simulate(SINGLE + "workload = { rate = 200 }")

    # The queue grows by 100 per second, so an operation that is due after 1 s has to wait for more than 1 s.
    assert (run.verdict, run.finished.verdict.cause) == ("unknown", "overloaded")
    assert "n1 was overloaded from 0.9 s until the load ended: 100 % busy, up to 150 messages in its queue" in run.why
    assert run.metric("availability") == pytest.approx(1 / 3, abs=0.01)
    assert run.finished.metrics.find("overload-time").is_lower_bound


@pytest.mark.thorough
def test_a_spike_that_the_node_works_off_passes_with_the_length_of_the_overload(simulate):
    stages = '[{ duration = "1s", rate = 240 }, { duration = "0s", rate = 20 }]'
    run = simulate(f"{SINGLE}workload = {{ rate = 240, stages = {stages} }}")

    # The queue has 100 messages at 100 / 140 s, and again at 1 + 40 / 80 s. The last late operation ends 1 s later.
    [overload] = overloads_of(run.finished.recording)
    assert (overload.start_ns / NS_PER_S, overload.end_ns / NS_PER_S) == pytest.approx((0.71, 2.5), abs=0.15)
    assert run.verdict == "pass"


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize("pattern", ["failure-detector", "lease", "multi-paxos", "split-brain", "outbox"])
def test_a_correct_pattern_that_is_overloaded_neither_passes_nor_fails_nor_gets_advice_to_wait(simulate, pattern):
    overrides = [f"system.pattern={pattern}", "system.nodes=3", "duration=1.5s", "cpu.queue=100"]
    run = simulate(SINGLE + "workload = { rate = 500 }", overrides=overrides)

    assert (run.verdict, run.finished.verdict.cause) == ("unknown", "overloaded")
    reasons = " ".join([run.why, *(check.why for check in run.finished.verdict.checks.values())])
    assert "timeout" not in reasons
    assert "Set " not in reasons


@pytest.mark.conformance
def test_an_overload_excuses_no_violation(simulate):
    overrides = ["system.pattern=eventual", "system.nodes=3", "duration=1s", "cpu.queue=20"]
    run = simulate(SINGLE + 'workload = { rate = 300 }\nexpect = { checks = ["linearizable"] }', overrides=overrides)

    assert overloads_of(run.finished.recording)[0].is_lasting
    assert "linearizable" in run.violated


@pytest.mark.conformance
def test_the_first_screen_and_the_page_say_overloaded_and_check_agrees(tmp_path):
    (tmp_path / "cpu.toml").write_text(SINGLE + "workload = { rate = 200 }")
    screen = CliRunner().invoke(app, ["run", "--simulate", "cpu.toml"])
    checked = CliRunner().invoke(app, ["check", "cpu"])
    CliRunner().invoke(app, ["report", "--html", "cpu"])

    [page] = tmp_path.glob("results/cpu/2*/report.html")
    assert screen.exit_code == checked.exit_code == 4
    for text in (screen.output, page.read_text(encoding="utf-8")):
        assert "100 % busy, up to 150 messages in its queue" in " ".join(text.split())


# Where there is no simulated processor.


def test_the_table_survives_the_saved_experiment():
    experiment = load(SINGLE, catalogue())

    assert load(dump(experiment), catalogue()) == experiment


def test_processes_refuse_the_table(tmp_path):
    with pytest.raises(BadInput, match="cannot run on processes"):
        run_on_processes(plan_of(SINGLE), tmp_path)


@pytest.mark.parametrize(
    ("system", "problem"),
    [
        ('system = { command = ["node"] }\nworkload = { kind = "echo" }', "exists only for a pattern"),
        ('system = { service = { kind = "etcd" } }', "exists only for a pattern"),
        ('system = { pattern = "two-phase-commit", options = { backend = "postgresql" } }', "needs a simulation"),
    ],
)
def test_a_real_system_refuses_the_table_with_its_line(system, problem):
    with pytest.raises(BadInput) as raised:
        load(f'cpu = {{ message = "1ms" }}\nname = "real"\nduration = "30s"\n{system}', catalogue())

    [error] = raised.value.diagnostics
    assert (error.line, error.path) == (1, "cpu")
    assert problem in error.what


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("rate", "expected"), [(90, "pass"), (115, "unknown")])
def test_a_queue_that_still_grows_is_an_overload_although_all_answers_are_in_time(simulate, rate, expected):
    """At 115 per second, the queue is about 150 long after 10 s, which takes 1.5 s."""
    load = f'workload={{ rate = {rate}, timeout = "5s", arrivals = "poisson" }}'
    run = simulate(SINGLE, overrides=["duration=9s", "cpu.queue=1000", load])

    assert run.metric("availability") == 1
    assert run.verdict == expected
    assert ("n1 was overloaded" in run.why) == (expected == "unknown")


def test_a_fault_in_a_stage_without_load_tests_nothing(simulate):
    load = 'workload={ rate = 20, stages = [{ duration = "1s", rate = 0 }] }'
    crash = 'faults=[{ kind = "crash", target = "n1", at = "1500ms", duration = "1s" }]'
    run = simulate(SINGLE, overrides=[load, crash])

    assert run.verdict == "unknown"
    assert "No request was in flight during any fault" in run.why

"""A sweep resumes after an interrupt, groups its failures, and bounds the failure rate.

A sweep runs one experiment with many seeds, and logs each result. Most tests run no simulation: `passed`, `failed` and
`unknown` build the result of a seed.
"""

from pathlib import Path

import pytest

from chaosctl.experiment.load import load
from chaosctl.reports.searches.sweep_screen import sweep_screen
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.run import run_in_simulation
from chaosctl.runner.search_runs import simulate_and_measure
from chaosctl.search.pool.local import JobFailure
from chaosctl.search.seed_job import RUN_ERROR_VERDICT, SeedResult
from chaosctl.search.sweep import Sweep, SweepOptions
from chaosctl.search.sweep.document import as_document
from chaosctl.search.sweep.runner import keep_failures, sweep
from chaosctl.support.errors import ExitCode, RunError
from tests.conftest import plan_of, text_of
from tests.search.inline_pool import InlinePool


@pytest.fixture
def failing_experiment():
    """Return an experiment with a planted bug, which expects a failure."""
    return load(text_of("paxos/own-value"), catalogue())


@pytest.fixture
def passing_experiment():
    """Return an experiment that expects a pass."""
    return load(text_of("paxos/no-fault"), catalogue())


def passed(seed, **fields):
    return SeedResult(seed=seed, verdict="pass", as_expected=True, why="7 checks passed", **fields)


def failed(seed, *violated):
    return SeedResult(seed=seed, verdict="fail", as_expected=False, why=f"{violated}", violated=list(violated))


def unknown(seed, why="nobody asked", **fields):
    return SeedResult(seed=seed, verdict="unknown", as_expected=False, why=why, **fields)


def run_sweep(experiment, options, workers, results):
    return sweep(experiment, options, workers, results, lambda _state: None)


def interrupt_sweep(experiment, results, after=3):
    """Start a sweep of four passing seeds, and interrupt it after this many new ones."""
    run_sweep(experiment, SweepOptions(count=4), InlinePool(passed, interrupted_after=after), results)


def sweep_with(experiment, *results, swarm=False):
    """Return a sweep with these results."""
    return Sweep(experiment, SweepOptions(is_exploration=swarm), list(results))


@pytest.mark.thorough
def test_interrupted_sweep_resumes(failing_experiment, tmp_path):
    options = SweepOptions(count=4)
    interrupted = run_sweep(failing_experiment, options, InlinePool(interrupted_after=2), tmp_path)
    assert interrupted.is_interrupted
    assert interrupted.exit_code is ExitCode.INTERRUPTED
    assert len(interrupted.results) == 2

    workers = InlinePool()
    resumed = run_sweep(failing_experiment, options, workers, tmp_path)

    assert workers.seeds_run == [2, 3]
    assert (resumed.resumed_count, resumed.exit_code) == (2, ExitCode.PASSED)
    uninterrupted = run_sweep(failing_experiment, options, InlinePool(), tmp_path / "elsewhere")
    assert resumed.with_verdict("fail") == uninterrupted.with_verdict("fail")


@pytest.mark.thorough
@pytest.mark.parametrize("change", ["text", "swarm", "code"])
def test_changed_sweep_starts_again(change, failing_experiment, tmp_path, monkeypatch):
    interrupt_sweep(failing_experiment, tmp_path)
    options = SweepOptions(count=4, is_exploration=change == "swarm")
    workers = InlinePool(passed)
    if change == "text":
        failing_experiment = failing_experiment.model_copy(update={"duration": 0.7})
    if change == "code":
        monkeypatch.setattr("chaosctl.search.sweep.log.source_digest", lambda: "other")
    assert run_sweep(failing_experiment, options, workers, tmp_path).resumed_count == 0
    assert workers.seeds_run == [0, 1, 2, 3]


def test_a_sweep_that_has_ended_is_not_resumed(passing_experiment, tmp_path):
    options = SweepOptions(count=4)
    interrupt_sweep(passing_experiment, tmp_path)
    run_sweep(passing_experiment, options, InlinePool(passed), tmp_path)
    assert run_sweep(passing_experiment, options, InlinePool(passed), tmp_path).resumed_count == 0


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("edits", "options"),
    [({"duration": 0.7}, SweepOptions(count=4)), ({}, SweepOptions(count=2)), ({}, SweepOptions(4, 4))],
)
def test_another_sweep_leaves_the_log_of_an_interrupted_one_alone(passing_experiment, tmp_path, edits, options):
    interrupt_sweep(passing_experiment, tmp_path)
    other = run_sweep(passing_experiment.model_copy(update=edits), options, InlinePool(failed), tmp_path)
    resumed = run_sweep(passing_experiment, SweepOptions(count=4), InlinePool(passed), tmp_path)
    assert (other.resumed_count, resumed.resumed_count, resumed.exit_code) == (0, 3, ExitCode.PASSED)


def test_truncated_line_does_not_spoil_the_next(failing_experiment, tmp_path):
    interrupt_sweep(failing_experiment, tmp_path)
    [log] = tmp_path.rglob("*.jsonl")
    log.write_bytes(log.read_bytes()[:-7])
    interrupt_sweep(failing_experiment, tmp_path, after=1)
    assert run_sweep(failing_experiment, SweepOptions(count=4), InlinePool(passed), tmp_path).resumed_count == 3


def test_until_fail_stops_at_the_first_failure(passing_experiment, tmp_path):
    def result_for(seed):
        return failed(seed, "agreement") if seed == 4 else passed(seed)

    options = SweepOptions(count=None, until_fail=True)
    workers = InlinePool(result_for)
    assert run_sweep(passing_experiment, options, workers, tmp_path).exit_code is ExitCode.REGRESSED
    assert workers.seeds_run == [0, 1, 2, 3, 4]


@pytest.mark.thorough
def test_time_limit_ends_the_sweep(passing_experiment, tmp_path):
    state = run_sweep(
        passing_experiment, SweepOptions(first_seed=7, count=None, seconds=0.05), InlinePool(passed), tmp_path
    )
    assert state.results[0].seed == 7
    assert not state.is_interrupted


def test_worker_crash_outranks_a_failure(passing_experiment, tmp_path):
    results = {1: failed(1, "agreement"), 2: JobFailure("its worker was killed by SIGSEGV")}
    state = run_sweep(
        passing_experiment, SweepOptions(count=4), InlinePool(lambda seed: results.get(seed) or passed(seed)), tmp_path
    )
    assert state.worker_crashes == {2: "its worker was killed by SIGSEGV"}
    assert state.exit_code is ExitCode.RUN_ERROR
    assert sorted(result.seed for result in state.results) == [0, 1, 3]


def test_repeated_worker_crashes_abort(passing_experiment, tmp_path):
    workers = InlinePool(lambda _seed: JobFailure("its worker exited with status 1"))
    with pytest.raises(RunError, match="3 seeds crashed their worker process, such as seed 2: its worker exited"):
        run_sweep(passing_experiment, SweepOptions(count=1000), workers, tmp_path)


@pytest.mark.thorough
def test_failures_are_grouped_and_kept(failing_experiment, tmp_path):
    state = run_sweep(failing_experiment, SweepOptions(first_seed=3, count=3), InlinePool(), tmp_path)
    folders = keep_failures(state, tmp_path)
    assert set(state.failure_groups()) == set(folders) != set()
    assert all([result.seed for result in group] == [3, 4, 5] for group in state.failure_groups().values())
    assert all(folder.name.endswith("-3") for folder in folders.values())
    assert all((folder / "verdict.json").exists() for folder in folders.values())


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("results", "code"),
    [
        ([passed(0), passed(1)], ExitCode.PASSED),
        ([passed(0), failed(1, "x")], ExitCode.REGRESSED),
        ([passed(0), unknown(1)], ExitCode.UNKNOWN),  # Half of the seeds are unknown.
        ([*map(passed, range(99)), unknown(99)], ExitCode.PASSED),
        ([unknown(0), failed(1, "x")], ExitCode.REGRESSED),  # A failure outranks what is unknown.
        (
            [failed(0, "x"), SeedResult(seed=1, verdict=RUN_ERROR_VERDICT, as_expected=False, why="")],
            ExitCode.RUN_ERROR,
        ),
        ([], ExitCode.UNKNOWN),
    ],
    ids=["all pass", "one fails", "many unknown", "few unknown", "unknown and failure", "run error", "no seed"],
)
def test_exit_code_when_pass_is_expected(results, code, passing_experiment):
    assert sweep_with(passing_experiment, *results).exit_code is code


@pytest.mark.parametrize(
    ("verdicts", "code"),
    [
        ("pass pass fail", ExitCode.PASSED),  # One seed that reproduces the failure is enough.
        ("pass pass", ExitCode.REGRESSED),
        ("unknown", ExitCode.UNKNOWN),
    ],
)
def test_exit_code_when_failure_is_expected(verdicts, code, failing_experiment):
    results = [
        SeedResult(seed=seed, verdict=verdict, as_expected=verdict == "fail", why="")
        for seed, verdict in enumerate(verdicts.split())
    ]
    assert sweep_with(failing_experiment, *results).exit_code is code


def test_no_failure_in_2000_seeds_excludes_rates_above_15_in_10000(passing_experiment):
    assert sweep_with(passing_experiment, *map(passed, range(2000))).rate_bound() == pytest.approx(0.0015, rel=0.01)


def test_unknown_seeds_do_not_lower_the_bound(passing_experiment):
    half = sweep_with(passing_experiment, *map(passed, range(1000)), *map(unknown, range(1000, 2000)))
    assert half.rate_bound() == pytest.approx(0.003, rel=0.01)
    assert sweep_with(passing_experiment, *map(passed, range(1999)), failed(1999, "x")).rate_bound() is None


def test_event_that_no_seed_reached_is_named_and_is_no_reason_for_unknown(passing_experiment):
    results = [passed(0, missed={"events": ["learned", "refused"]}), passed(1, missed={"events": ["refused"]})]
    state = sweep_with(passing_experiment, *results, swarm=True)
    assert (state.never_occurred(), state.unknown_reasons()) == ({"events": ["refused"]}, [])


def test_document_has_metric_quantiles(passing_experiment):
    values = [passed(seed, metrics={"availability/all": seed / 100}, faults={"crash": seed}) for seed in range(1, 101)]
    document = as_document(sweep_with(passing_experiment, *values), {})
    assert document["metrics"]["availability/all"] == {
        "unit": "share",
        "better": "higher",
        "seeds": 100,
        "min": 0.01,
        "p5": 0.05,
        "median": 0.5,
        "p95": 0.95,
        "max": 1.0,
    }
    assert document["faults"] == {"crash": 5050}


def test_unknown_seeds_are_grouped_by_cause(passing_experiment):
    results = [
        unknown(0, "n1 answered no read", cause="converged"),
        unknown(1, "n2 and n3 answered no read", cause="converged"),
        unknown(2, "n1 and n2 still differ", cause="converged", is_suspected=True),
        unknown(3, "no operation finished", cause="nothing-finished"),
    ]
    groups = as_document(sweep_with(passing_experiment, *results), {})["unknown"]
    assert [(group["count"], group["seeds"]) for group in groups] == [(2, [0, 1]), (1, [2]), (1, [3])]


def test_errors_with_one_cause_are_shown_once_with_the_log_of_the_first(passing_experiment):
    errors = [
        RunError("n1 ended\nn1: cannot bind 4001", cause="n1 ended"),
        RunError("n1 ended\nn1: cannot bind 4002", cause="n1 ended"),
        RunError("the disk is full"),
    ]
    results = [SeedResult.of_error(seed, error) for seed, error in enumerate(errors)]
    document = as_document(sweep_with(passing_experiment, *results), {})
    assert [group["seeds"] for group in document["errors"]] == [[0, 1], [2]]
    assert [step.text for step in sweep_screen(document, Path("results")).steps] == ["n1: cannot bind 4001"]


SERVICE = """name = "real"
duration = "1s"
faults = []
[system.service]
start = ["./real", "{listen:80}"]
ready = "http://{listen:80}/"
operations = { read = { get = "/{key}" }, write = { put = "/{key}", body = "{value}" } }
"""


def test_a_real_system_runs_every_seed_again_because_its_program_may_have_changed(tmp_path):
    experiment = load(SERVICE, catalogue())
    interrupt_sweep(experiment, tmp_path)
    assert run_sweep(experiment, SweepOptions(count=4), InlinePool(passed), tmp_path).resumed_count == 0


@pytest.mark.parametrize(
    ("failures", "runs", "between"), [(3, 5, (0.147, 0.947)), (5, 5, (0.478, 1)), (1, 100, (0.0003, 0.0545))]
)
def test_failures_of_a_real_system_bound_its_failure_rate(failures, runs, between):
    """The bounds are those of published tables of Clopper and Pearson's interval."""
    results = [failed(seed, "linearizable") if seed < failures else passed(seed) for seed in range(runs)]
    document = as_document(sweep_with(load(SERVICE, catalogue()), *results), {})
    assert document["rate_between"] == pytest.approx(between, abs=0.0005)


@pytest.mark.thorough
@pytest.mark.parametrize(
    "damaged",
    [b'{"seed":1,"ver', b'{"seed":"1"}', b'{"why":"\xff"}', b""],
    ids=["truncated", "wrong type", "not UTF-8", "empty"],
)
def test_seed_of_a_damaged_line_runs_again(passing_experiment, tmp_path, damaged):
    interrupt_sweep(passing_experiment, tmp_path)
    [log] = tmp_path.rglob("*.jsonl")
    first, _, last = log.read_bytes().strip().splitlines()
    log.write_bytes(b"\n".join([first, damaged, last, b""]))
    workers = InlinePool(passed)
    resumed = run_sweep(passing_experiment, SweepOptions(count=4), workers, tmp_path)
    assert (workers.seeds_run, len(resumed.results)) == ([1, 3], 4)


def test_a_quantile_that_an_unended_outage_may_raise_is_a_lower_bound(passing_experiment):
    key = "recovery-after-fault/all"
    results = [passed(seed, metrics={key: seconds}) for seed, seconds in enumerate([1.0, 2.0, 3.0, 4.0, 5.0])]
    results[3].lower_bounds = (key,)
    document = as_document(Sweep(passing_experiment, SweepOptions(), results), {})
    [row] = sweep_screen(document, Path("results"), show_all=True).table.rows
    assert row == ["recovery-after-fault", "1.00 s", "1.00 s", "3.00 s", "≥ 5.00 s", "≥ 5.00 s"]


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("pattern", ["raft", "two-phase-commit"])
def test_a_seed_keeps_no_messages_between_nodes_and_still_has_the_results_of_its_run(pattern):
    text = f"""
        duration = "1500ms"
        system = {{ pattern = "{pattern}" }}
        faults = [{{ kind = "crash", target = "n2", at = "1s", duration = "200ms" }}]
    """
    whole = run_in_simulation(plan_of(text, 1), None)
    lean = simulate_and_measure(plan_of(text, 1))
    assert (lean.verdict, lean.metrics.as_json()) == (whole.verdict, whole.metrics.as_json())
    nodes = set(lean.recording.info.nodes)
    assert not any({row.process, row.dest} <= nodes for row in lean.recording.client_messages())

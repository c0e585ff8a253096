"""A sweep resumes after an interrupt, groups its failures, and bounds the failure rate.

A sweep runs one experiment with many seeds, and logs each result in the file SEEDS. `earlier` counts the
results that it took from that log. `passed`, `failed` and `unknown` build the result of a seed without running
it.
"""

import pytest

from chaosctl.catalogue import catalogue
from chaosctl.errors import ExitCode, RunError
from chaosctl.experiment.load import load
from chaosctl.search.pool import Died
from chaosctl.search.seeds_log import SEEDS
from chaosctl.search.sweep import Search, Sweep, as_document, keep_failures, sweep
from chaosctl.search.trial import BROKEN, Result, run_trial
from tests.conftest import text_of


class InlinePool:
    """Runs trials in this process, or returns preset results. `seeds_run` records their seeds."""

    def __init__(self, result_for=None, *, interrupted_after=None):
        self.result_for = result_for
        self.interrupted_after = interrupted_after
        self.seeds_run = []

    def run(self, jobs, _seconds=None):
        for job in jobs:
            if len(self.seeds_run) == self.interrupted_after:
                raise KeyboardInterrupt
            self.seeds_run.append(job.seed)
            yield job, self.result_for(job.seed) if self.result_for else run_trial(job)


@pytest.fixture
def experiment():
    """Return an experiment with a planted bug, which expects a failure."""
    return load(text_of("paxos/own-value"), catalogue())


@pytest.fixture
def correct():
    """Return an experiment that expects a pass."""
    text = text_of("paxos/no-fault")
    return load(text[: text.index("[expect]")], catalogue())


def passed(seed, **more):
    return Result(seed=seed, verdict="pass", as_expected=True, why="7 checks passed", **more)


def failed(seed, *violated):
    return Result(seed=seed, verdict="fail", as_expected=False, why=f"{violated}", violated=list(violated))


def unknown(seed, why="nobody asked", **more):
    return Result(seed=seed, verdict="unknown", as_expected=False, why=why, **more)


def run_sweep(experiment, search, workers, results):
    return sweep(experiment, search, workers, results, lambda _done: None)


def sweep_with(experiment, *results, swarm=False):
    """Return a sweep with these results."""
    return Sweep(experiment, Search(swarm=swarm), list(results))


def test_interrupted_sweep_resumes(experiment, tmp_path):
    workers = InlinePool(interrupted_after=2)
    first = run_sweep(experiment, Search(count=4), workers, tmp_path)
    assert (first.is_interrupted, first.exit_code, len(first.results)) == (True, ExitCode.INTERRUPTED, 2)
    resumed = InlinePool()
    second = run_sweep(experiment, Search(count=4), resumed, tmp_path)
    assert resumed.seeds_run == [2, 3]
    uninterrupted = run_sweep(experiment, Search(count=4), InlinePool(), tmp_path / "elsewhere")
    expected_failures = [without_wall_time(result) for result in uninterrupted.having("fail")]
    assert [without_wall_time(result) for result in second.having("fail")] == expected_failures
    assert (second.earlier, second.exit_code) == (2, ExitCode.PASSED)


@pytest.mark.parametrize("change", ["text", "swarm", "code"])
def test_changed_sweep_starts_again(change, experiment, tmp_path, monkeypatch):
    run_sweep(experiment, Search(count=3), InlinePool(passed), tmp_path)
    search = Search(count=3, swarm=change == "swarm")
    workers = InlinePool(passed)
    if change == "text":
        experiment = experiment.model_copy(update={"duration": 0.7})
    if change == "code":
        monkeypatch.setattr("chaosctl.search.seeds_log.source_digest", lambda: "other")
    assert run_sweep(experiment, search, workers, tmp_path).earlier == 0
    assert workers.seeds_run == [0, 1, 2]


def test_truncated_line_is_run_again(experiment, tmp_path):
    run_sweep(experiment, Search(count=3), InlinePool(passed), tmp_path)
    path = tmp_path / experiment.name / "sweep" / SEEDS
    path.write_bytes(path.read_bytes()[:-7])
    workers = InlinePool(passed)
    assert len(run_sweep(experiment, Search(count=3), workers, tmp_path).results) == 3
    assert workers.seeds_run == [2]
    assert run_sweep(experiment, Search(count=3), InlinePool(passed), tmp_path).earlier == 3


def test_until_fail_stops_at_the_first_failure(correct, tmp_path):
    def result_for(seed):
        return failed(seed, "agreement") if seed == 4 else passed(seed)

    search = Search(count=None, until_fail=True)
    workers = InlinePool(result_for)
    assert run_sweep(correct, search, workers, tmp_path).exit_code is ExitCode.REGRESSED
    assert workers.seeds_run == [0, 1, 2, 3, 4]
    resumed = InlinePool(result_for)
    assert run_sweep(correct, search, resumed, tmp_path).exit_code is ExitCode.REGRESSED
    assert resumed.seeds_run == []


def test_time_limit_ends_the_sweep(correct, tmp_path):
    done = run_sweep(correct, Search(first=7, count=None, seconds=0.05), InlinePool(passed), tmp_path)
    assert done.results[0].seed == 7
    assert not done.is_interrupted


def test_worker_crash_outranks_a_failure(correct, tmp_path):
    results = {1: failed(1, "agreement"), 2: Died("its worker was ended by SIGSEGV")}
    done = run_sweep(correct, Search(count=4), InlinePool(lambda seed: results.get(seed) or passed(seed)), tmp_path)
    assert done.died == {2: "its worker was ended by SIGSEGV"}
    assert done.exit_code is ExitCode.RUN_ERROR
    assert sorted(result.seed for result in done.results) == [0, 1, 3]


def test_repeated_worker_crashes_abort(correct, tmp_path):
    workers = InlinePool(lambda _seed: Died("its worker ended with status 1"))
    with pytest.raises(RunError, match="3 seeds ended their worker process, such as seed 2: its worker ended"):
        run_sweep(correct, Search(count=1000), workers, tmp_path)


def test_failures_are_grouped_and_kept(experiment, tmp_path):
    done = run_sweep(experiment, Search(first=3, count=3), InlinePool(), tmp_path)
    kept = keep_failures(done, tmp_path)
    assert set(done.groups()) == set(kept) != set()
    assert all([result.seed for result in group] == [3, 4, 5] for group in done.groups().values())
    assert all(folder.name.endswith("-3") for folder in kept.values())
    assert all((folder / "verdict.json").exists() for folder in kept.values())


@pytest.mark.parametrize(
    ("results", "code"),
    [
        ([passed(0), passed(1)], ExitCode.PASSED),
        ([passed(0), failed(1, "x")], ExitCode.REGRESSED),
        ([passed(0), unknown(1)], ExitCode.UNKNOWN),  # Half of the seeds are unknown.
        ([*map(passed, range(99)), unknown(99)], ExitCode.PASSED),
        ([unknown(0), failed(1, "x")], ExitCode.REGRESSED),  # A failure outranks what is unknown.
        ([failed(0, "x"), Result(seed=1, verdict=BROKEN, as_expected=False, why="")], ExitCode.RUN_ERROR),
        ([], ExitCode.UNKNOWN),
    ],
)
def test_exit_code_when_pass_is_expected(results, code, correct):
    assert sweep_with(correct, *results).exit_code is code


@pytest.mark.parametrize(
    ("verdicts", "code"),
    [
        ("pass pass fail", ExitCode.PASSED),  # One seed that reproduces the failure is enough.
        ("pass pass", ExitCode.REGRESSED),
        ("unknown", ExitCode.UNKNOWN),
    ],
)
def test_exit_code_when_failure_is_expected(verdicts, code, experiment):
    results = [
        Result(seed=seed, verdict=verdict, as_expected=verdict == "fail", why="")
        for seed, verdict in enumerate(verdicts.split())
    ]
    assert sweep_with(experiment, *results).exit_code is code


def test_no_failure_in_2000_seeds_excludes_rates_above_15_in_10000(correct):
    assert sweep_with(correct, *map(passed, range(2000))).rate_bound() == pytest.approx(0.0015, rel=0.01)


def test_unknown_seeds_do_not_lower_the_bound(correct):
    half = sweep_with(correct, *map(passed, range(1000)), *map(unknown, range(1000, 2000)))
    assert half.rate_bound() == pytest.approx(0.003, rel=0.01)
    assert sweep_with(correct, *map(passed, range(1999)), failed(1999, "x")).rate_bound() is None


def test_missing_rare_event_is_unknown(correct):
    results = [passed(seed, sometimes={"refused": 0, "learned": seed}) for seed in range(9)]
    assert sweep_with(correct, *results, swarm=True).unknown_reasons() == [
        'the event "refused" never happened, but it must happen with some seeds'
    ]
    assert sweep_with(correct, *results).unknown_reasons() == []


def test_document_has_metric_quantiles(correct):
    values = [passed(seed, metrics={"availability/all": seed / 100}, hit=seed) for seed in range(1, 101)]
    document = as_document(sweep_with(correct, *values), {})
    assert document["metrics"]["availability/all"] == {
        "unit": "share",
        "seeds": 100,
        "min": 0.01,
        "p5": 0.05,
        "median": 0.5,
        "p95": 0.95,
        "max": 1.0,
    }
    assert document["medians"]["hit"] == 50.5


def test_unknown_seeds_are_grouped_by_cause(correct):
    results = [
        unknown(0, "n1 answered no read", cause="converged"),
        unknown(1, "n2 and n3 answered no read", cause="converged"),
        unknown(2, "n1 and n2 still differ", cause="converged", is_suspected=True),
        unknown(3, "no operation finished", cause="nothing-finished"),
    ]
    groups = as_document(sweep_with(correct, *results), {})["unknown"]
    assert [(group["count"], group["seeds"]) for group in groups] == [(2, [0, 1]), (1, [2]), (1, [3])]


def without_wall_time(result):
    return {name: getattr(result, name) for name in result.__struct_fields__ if name != "wall_s"}


SERVICE = """name = "real"
duration = "1s"
faults = []
[system.service]
start = ["./real", "{listen:80}"]
ready = "http://{listen:80}/"
operations = { read = { get = "/{key}" }, write = { put = "/{key}", body = "{value}" } }
"""


@pytest.mark.parametrize(
    ("failures", "runs", "between"), [(3, 5, (0.147, 0.947)), (5, 5, (0.478, 1)), (1, 100, (0.0003, 0.0545))]
)
def test_failures_of_a_real_system_bound_its_failure_rate(failures, runs, between):
    """The bounds are those of published tables of Clopper and Pearson's interval."""
    results = [failed(seed, "linearizable") if seed < failures else passed(seed) for seed in range(runs)]
    document = as_document(sweep_with(load(SERVICE, catalogue()), *results), {})
    assert document["rate_between"] == pytest.approx(between, abs=0.0005)


@pytest.mark.parametrize("damaged", [b'{"seed":1,"ver', b'{"seed":"1"}', b'{"why":"\xff"}', b""])
def test_seed_of_a_damaged_line_runs_again(correct, tmp_path, damaged):
    sweep(correct, Search(count=3), InlinePool(passed), tmp_path, lambda _: None)
    [log] = tmp_path.rglob(SEEDS)
    header, first, _, last = log.read_bytes().splitlines()
    log.write_bytes(b"\n".join([header, first, damaged, last, b""]))
    workers = InlinePool(passed)
    resumed = sweep(correct, Search(count=3), workers, tmp_path, lambda _: None)
    assert (workers.seeds_run, len(resumed.results)) == ([1], 3)

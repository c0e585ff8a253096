"""`chaosctl compare` runs the same seeds for every variant, and marks only significant differences.

A comparison has a column per variant, and a column has a result per seed. Each column is rated against the first. Most
tests write the results by hand. `as_document` turns a comparison into what `--json` prints.
"""

import json

import msgspec
import pytest
from typer.testing import CliRunner

from chaosctl.analysis.metrics.clients import Window
from chaosctl.cli.app import app
from chaosctl.recording.files.search_documents import label_text
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.ci import markdown
from chaosctl.reports.html.compare_page import compare_page
from chaosctl.reports.searches.compare_screen import compare_screen, details_table
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.compare import Column, ColumnJob, Comparison, fill_columns, prepare_process_runs
from chaosctl.search.compare.columns import list_columns
from chaosctl.search.compare.document import as_document
from chaosctl.search.compare.over_time import Timeline
from chaosctl.search.pool.local import JobFailure
from chaosctl.support.errors import BadInput, ExitCode, RunError
from chaosctl.support.units import NS_PER_S
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.cli.commands import run_chaosctl
from tests.conftest import SHORT_PAXOS, plan_of
from tests.search.compare.comparisons import comparison_of, label, make_result, short_experiment


def rate(first, other, name="availability__all"):
    """Return how the values `other` are rated against the values `first`."""

    def column_of(values):
        return [make_result(seed, **{name: value}) for seed, value in enumerate(values)]

    document = as_document(comparison_of(column_of(first), column_of(other)))
    _first_cell, other_cell = document["metrics"][0]["values"]
    return other_cell["rating"]


def screen_of(*columns):
    return compare_screen(as_document(comparison_of(*columns)))


def run_compare(*arguments):
    return CliRunner().invoke(app, ["compare", *map(str, arguments)], env={"COLUMNS": "80"})


@pytest.fixture
def arguments(tmp_path):
    """Return an experiment file, and options that put results beside it."""
    (tmp_path / "ask.toml").write_text(SHORT_PAXOS)
    return [tmp_path / "ask.toml", "--results", tmp_path / "results"]


def test_experiments_variants_and_values_multiply():
    columns = list_columns(["a/one.toml", "two"], ["bad"], ["workload.clients=1,4", "duration=50ms,1s"])
    assert len(columns) == 2 * 2 * 2 * 2
    assert label_text(columns[0].label) == "one correct clients=1 duration=50ms"
    assert label_text(columns[-1].label) == "two bad clients=4 duration=1s"
    assert columns[-1].overrides[-2:] == ("workload.clients=4", "duration=1s")


def test_equal_stems_get_distinct_labels():
    assert [column.label for column in list_columns(["paxos/lossy", "two-phase-commit/lossy"], [], [])] == [
        label("paxos/lossy"),
        label("two-phase-commit/lossy"),
    ]


def test_a_value_with_commas_in_it_is_one_value():
    columns = list_columns(["a"], [], ['system.roles.voter=["n1", "n2"],["n1"]'])
    assert [column.overrides for column in columns] == [
        ('system.roles.voter=["n1", "n2"]',),
        ('system.roles.voter=["n1"]',),
    ]


@pytest.mark.parametrize("text", ["workload.clients", "workload.clients=", "=1,2"])
def test_a_key_without_values_is_refused(text):
    with pytest.raises(BadInput):
        list_columns(["a"], [], [text])


def test_columns_take_turns_with_the_same_seeds():
    comparison = Comparison([Column(label(name), (), short_experiment()) for name in "ab"], range(3, 6), "processes")
    order = []

    def run(jobs):
        for job in jobs:
            order.append((job.seed, job.column_index))
            yield job, make_result(job.seed)

    fill_columns(comparison, run, lambda _: None)

    assert order == [(3, 0), (3, 1), (4, 0), (4, 1), (5, 0), (5, 1)]
    assert [sorted(column.results) for column in comparison.columns] == [[3, 4, 5]] * 2


def test_interrupt_keeps_results():
    comparison = Comparison([Column(label("a"), (), short_experiment())], range(3), "simulation")

    def run(jobs):
        yield next(jobs), make_result(0)
        raise KeyboardInterrupt

    fill_columns(comparison, run, lambda _: None)

    assert comparison.exit_code is ExitCode.INTERRUPTED
    assert as_document(comparison)["columns"][0]["verdicts"] == {"pass": 1}


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("first", "other", "expected"),
    [
        ([0.5] * 6, [0.6] * 6, "better"),
        ([0.5] * 6, [0.4] * 6, "worse"),
        ([0.5] * 8, [0.6] * 7 + [0.4], ""),  # 7 wins of 8: p = 0.07.
        ([0.5] * 9, [0.6] * 8 + [0.4], "better"),  # 8 wins of 9: p = 0.04.
        ([0.1, 0.2, 0.3, 0.4], [0.5, 0.6, 0.7, 0.8], "better"),
        ([0.1, 0.2, 0.3, 0.6], [0.5, 0.7, 0.7, 0.8], ""),
        ([0.1, 0.1, 0.1], [0.9, 0.9, 0.9], ""),  # Too few seeds.
        ([0.5] * 20, [0.5] * 14 + [0.6] * 6, ""),  # The medians are the same.
    ],
    ids=["always higher", "always lower", "7 of 8", "8 of 9", "separate", "overlapping", "3 seeds", "equal medians"],
)
def test_only_significant_differences_are_rated(first, other, expected):
    assert rate(first, other) == expected


def test_rating_follows_the_metrics_direction():
    assert rate([1.0] * 6, [0.5] * 6, "recovery_after_fault__all") == "better"
    assert rate([1.0] * 6, [0.5] * 6, "operations__all__ok") == ""


@pytest.mark.thorough
@pytest.mark.parametrize(("new_s", "is_worse"), [([0.75] * 6, True), ([0.28] * 6, False), ([0.1, 0.75] * 3, False)])
def test_a_longer_downtime_is_worse_unless_chance_or_the_bounds_explain_it(new_s, is_worse):
    old = [make_result(seed, downtime__all=0.25) for seed in range(6)]
    for result in old:
        result.upper_bounds = {"downtime/all": 0.3}
    new = [make_result(seed, downtime__all=seconds) for seed, seconds in enumerate(new_s)]
    [downtime] = as_document(comparison_of(old, new))["metrics"]
    assert (downtime["values"][1]["rating"] == "worse") == is_worse


def test_lower_bound_is_marked():
    ended = [make_result(seed, failover_time__all=0.1) for seed in range(4)]
    unended = [make_result(seed, failover_time__all=2.0) for seed in range(4)]
    for result in unended[:3]:
        result.lower_bounds = ("failover-time/all",)
    assert screen_of(ended, unended).table.rows == [["failover-time", "0.10 s", "≥ 2.00 s"]]


@pytest.mark.thorough
@pytest.mark.parametrize(("unended_s", "ratings"), [(0.5, ["", ""]), (2.0, ["worse", "better"])])
def test_a_lower_bound_is_never_rated_as_the_lower_value(unended_s, ratings):
    ended = [make_result(seed, failover_time__all=1.0) for seed in range(8)]
    unended = [make_result(seed, failover_time__all=unended_s) for seed in range(8)]
    for result in unended:
        result.lower_bounds = ("failover-time/all",)
    documents = [as_document(comparison_of(*columns)) for columns in ((ended, unended), (unended, ended))]
    assert [document["metrics"][0]["values"][1]["rating"] for document in documents] == ratings


@pytest.mark.parametrize(("counts", "cell"), [((0, 1), "1"), ((2, 3), "3"), ((2, 4), "3")])
def test_the_median_of_a_count_is_rounded_up_to_a_whole_number(counts, cell):
    results = [make_result(seed, lost_writes__all=count) for seed, count in enumerate(counts)]
    assert screen_of(results).table.rows == [["lost-writes", cell]]


def test_partial_sample_shows_its_size():
    [[_name, cell]] = screen_of([make_result(0, failover_time__all=0.1), make_result(1)]).table.rows
    assert cell.startswith("0.10 s")
    assert "1 of 2" in cell


def test_unexpected_column_is_explained():
    screen = screen_of([make_result(0)], [make_result(0, "fail")])
    assert screen.headline.result is Verdict.FAIL
    assert screen.answer.startswith("column-1")
    assert "said fail" in screen.answer


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("verdicts", "code"),
    [
        (["pass", "pass"], ExitCode.PASSED),
        (["pass", "unknown"], ExitCode.UNKNOWN),
        (["unknown", "fail"], ExitCode.REGRESSED),
        (["fail", "error"], ExitCode.RUN_ERROR),
    ],
)
def test_the_worst_column_decides_the_exit_code(verdicts, code):
    assert comparison_of(*([make_result(0, verdict)] for verdict in verdicts)).exit_code is code


def test_worker_crash_is_reported():
    comparison = Comparison([Column(label("a"), (), short_experiment())], range(1), "simulation")

    fill_columns(comparison, lambda jobs: ((job, JobFailure("no memory left")) for job in jobs), lambda _: None)

    assert comparison.exit_code is ExitCode.RUN_ERROR
    assert "no memory left" in compare_screen(as_document(comparison)).answer


def test_labels_are_escaped(tmp_path):
    document = as_document(comparison_of([make_result(0, downtime__all=0.5)], [make_result(0, downtime__all=1.0)]))
    document["columns"][1]["label"] = label("a|<b>*\x1b")
    text = markdown.table(details_table(document)) + markdown.screen_markdown(compare_screen(document))
    assert text.count(r"a\|\<b\>\*") == 2, "in the table and in the answer"
    assert "\x1b" not in text
    assert "|<b>" not in compare_page(document, tmp_path)


@pytest.mark.thorough
def test_vary_runs_each_value_and_saves_the_comparison(arguments, tmp_path):
    command = run_compare(*arguments, "--vary", "system.nodes=3,4", "--seeds", 2, "--json")
    document = json.loads(command.stdout)
    assert command.exit_code == ExitCode.PASSED
    assert [label_text(column["label"]) for column in document["columns"]] == ["nodes=3", "nodes=4"]
    assert [column["verdicts"] for column in document["columns"]] == [{"pass": 2}] * 2
    [folder] = [path for path in (tmp_path / "results" / "compare").iterdir() if not path.is_symlink()]
    assert json.loads((folder / "compare.json").read_text()).items() >= document.items()
    assert (folder / "table.txt").read_text().startswith(document["headline"])


@pytest.mark.thorough
@pytest.mark.parametrize(("rules", "code"), [("majority,none", ExitCode.PASSED), ("majority", ExitCode.REGRESSED)])
def test_one_column_suffices_for_an_expected_failure(rules, code, tmp_path):
    vary = ["--vary", f"system.options.quorum={rules}", "--seeds", 1, "--results", tmp_path]
    assert run_compare("split-brain/no-quorum", *vary).exit_code == code


@pytest.mark.thorough
def test_the_same_comparison_gives_the_same_table(arguments):
    tables = {
        run_compare(*arguments, "--vary", "system.nodes=3,4", "--seeds", 2, "--markdown").stdout for _ in range(2)
    }
    assert len(tables) == 1


@pytest.mark.thorough
def test_broken_variant_is_expected_to_fail(tmp_path):
    options = ["--seeds", 1, "--results", tmp_path, "--set", "system.nodes=4", "--set", "duration=1500ms"]
    command = run_compare("raft-election/leader-in-minority", "--broken", "half-quorum,votes-again", *options, "--json")
    _, failing, passing = json.loads(command.stdout)["columns"]
    assert (failing["expected"], failing["exit_code"]) == ("fail", ExitCode.PASSED)
    assert "elected-by-quorum" in failing["violated"]
    assert passing["verdicts"] != {"fail": 1}
    assert command.exit_code != ExitCode.PASSED


@pytest.mark.thorough
def test_unchecked_property_is_not_shown_as_passed(tmp_path):
    command = run_compare(
        "eventual/partition",
        "cap/automatic-failover",
        "--seeds",
        1,
        "--results",
        tmp_path,
        "--set",
        "workload.rate=20",
    )
    [note] = [line for line in command.stdout.splitlines() if line.split()[:1] == ["Untested"]]
    assert "partition" in note
    assert "linearizable" in note


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--metric", "availabilty"], 'Did you mean "availability"?'),
        (["--broken", "own-valu"], 'Did you mean "own-value"?'),
        (["--vary", "workload.clents=1,2"], 'Did you mean "clients"?'),
        (["--json", "--markdown"], "choose one of"),
    ],
)
def test_bad_input_is_refused_before_running(options, message, arguments, tmp_path):
    refused = run_compare(*arguments, *options)
    assert isinstance(refused.exception, BadInput)
    assert message in str(refused.exception)
    assert not (tmp_path / "results").exists()


@pytest.mark.thorough
def test_run_error_does_not_stop_other_runs(monkeypatch, tmp_path):
    def refuse(plan, _results, **_):
        raise RunError(f"node n1 of seed {plan.seed} would not start")

    monkeypatch.setattr("chaosctl.search.compare.run_on_processes", refuse)
    comparison = Comparison([Column(label("a"), (), short_experiment())], range(2), "processes")
    jobs = [ColumnJob(0, SHORT_PAXOS, seed) for seed in comparison.seeds]

    run_jobs = prepare_process_runs(comparison, tmp_path)
    results = [result for _job, result in run_jobs(jobs)]

    assert [(result.verdict, result.why) for result in results] == [
        ("error", f"node n1 of seed {seed} would not start") for seed in comparison.seeds
    ]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("verdicts", "slowdowns"),
    [(["pass", "pass"], [4, 4]), (["pass", "busy", "pass", "busy"], [4, 4, 8, 8]), (["fail", "busy"], [4, 4])],
    ids=["the largest", "a busy machine repeats all, once", "a failure is kept"],
)
def test_all_variants_run_with_one_slowdown(verdicts, slowdowns, monkeypatch, tmp_path):
    slowdowns_used = []  # The slowdown of each run.
    slowdowns_alone = iter([1, 4])  # The slowdown that each column would need alone.
    finished = run_in_simulation(plan_of(SHORT_PAXOS, 0), None)

    def run(_plan, _results, slowdown):
        verdict_name = verdicts[len(slowdowns_used)]
        slowdowns_used.append(slowdown)
        if verdict_name == "busy":
            late = RecordingBuilder(f"!runner messages_late mean_ns=9e6 slowdown_needed={slowdown + 1}")
            verdict = msgspec.structs.replace(finished.verdict, disturbance="The machine was busy.")
            return msgspec.structs.replace(finished, recording=late.recording(), verdict=verdict)
        verdict = msgspec.structs.replace(finished.verdict, verdict=verdict_name)
        return msgspec.structs.replace(finished, verdict=verdict)

    monkeypatch.setattr("chaosctl.search.compare.run_on_processes", run)
    monkeypatch.setattr("chaosctl.search.compare.slowdown_to_start", lambda *_: next(slowdowns_alone))
    comparison = Comparison([Column(label(name), (), short_experiment()) for name in "ab"], range(1), "processes")

    fill_columns(comparison, prepare_process_runs(comparison, tmp_path), lambda _: None)

    assert slowdowns_used == slowdowns
    assert any(f"{slowdowns[-1]} times" in note.text for note in compare_screen(as_document(comparison)).notes)


def test_an_outage_that_outlasts_its_fault_is_shown_whole():
    assert screen_of([make_result(0, downtime__faults=0.1, downtime__all=4.3)]).table.rows == [["downtime", "4.30 s"]]


def test_availability_curve_shows_a_rare_outage():
    results = [make_result(seed) for seed in range(5)]
    for result, share in zip(results, (0.0, 1.0, 1.0, 1.0, None), strict=True):
        windows = [Window(0, NS_PER_S, 1.0), Window(NS_PER_S, 2 * NS_PER_S, share)]
        result.timeline = Timeline(2 * NS_PER_S, {"": windows})
    longer = make_result(0)
    longer.timeline = Timeline(48 * NS_PER_S, {})
    document = as_document(comparison_of(results, [longer]))
    assert document["window_s"] == 1, "all variants have the windows of the longest"
    assert document["columns"][0]["over_time"][0]["values"] == [1.0, 0.75]


@pytest.mark.thorough
def test_a_varied_option_is_explained():
    options = ["--set", "workload.clients=1", "--vary", "workload.options.hotspot=1", "--seeds", 1, "--all"]
    assert "hotspot: Fraction of transfers that contend" in run_compare("transfers/contention", *options).stdout


@pytest.mark.thorough
def test_cap_is_one_picture():
    """The partition lasts from 1 s to 2.5 s."""
    command = run_compare("cap/multi-paxos", "cap/eventual", "--seeds", 1, "--set", "workload.rate=60", "--json")
    document = json.loads(command.stdout)
    consistent, available = ({one["name"]: one["values"] for one in each["over_time"]} for each in document["columns"])
    split = slice(round(1 / document["window_s"]), round(2.5 / document["window_s"]))
    assert sum(consistent["partition"]) == sum(consistent["partition"][split]) == split.stop - split.start
    assert set(consistent["minority side"][split]) - {None} == {0}
    assert set(available["minority side"][split]) - {None} == {1}
    lost = next(one for one in document["metrics"] if (one["metric"], one["phase"]) == ("lost-writes", "all"))
    assert sum(available["lost writes"]) == lost["values"][1]["median"] > 0
    assert "lost writes" not in consistent

    cells = {row.label.strip(): row.cells for row in compare_screen(document).strip.rows}
    during = [cell for cell, is_active in enumerate(cells["partition"]) if is_active]
    assert all(cells["multi-paxos"][cell] < cells["eventual"][cell] == 1 for cell in during)


@pytest.mark.conformance
@pytest.mark.processes
def test_runs_on_processes_are_kept_below_the_comparison(arguments):
    command = run_compare(*arguments, "--vary", "system.nodes=1,2", "--seeds", 1, "--processes", "--json")
    first, second = json.loads(command.stdout)["columns"]
    assert "1-nodes-1" in first["runs"][0]
    assert "2-nodes-2" in second["runs"][0]


@pytest.mark.thorough
def test_a_broken_experiment_is_compared_with_the_correct_pattern(tmp_path):
    command = [
        "compare",
        "outbox/not-idempotent",
        "--broken",
        "not-idempotent",
        "--seeds",
        "1",
        "--results",
        str(tmp_path),
    ]
    result = CliRunner().invoke(app, [*command, "--json"])

    assert [column["verdicts"] for column in json.loads(result.stdout)["columns"]] == [{"pass": 1}, {"fail": 1}]


@pytest.mark.parametrize("option", ["--set", "--vary"])
def test_the_runtime_is_chosen_after_the_overrides(arguments, option):
    only_processes = [option, 'expect.runtimes=["processes"]', "--set", 'expect.reason="it needs real time"']
    result = run_compare(*arguments, *only_processes, "--dask", "nowhere:1")  # Refused before anything runs.
    assert "this comparison runs on real processes" in str(result.exception)


@pytest.mark.thorough
def test_the_metric_of_a_threshold_has_a_row_if_it_differs(tmp_path):
    file = tmp_path / "x.toml"
    file.write_text('duration = "1s"\nsystem.pattern = "raft"\nexpect.thresholds = ["fsyncs-per-operation < 99"]')
    output = run_chaosctl(f"compare '{file}' --vary system.nodes=3,5 --seeds 1 --results '{tmp_path}'")
    assert "\n  fsyncs-per-operation" in output

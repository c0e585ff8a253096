"""Whole runs on generated services: a correct one passes whatever its habits, and a bug fails its own check."""

from collections import Counter

import pytest

from chaosctl.support.errors import RunError
from tests.conftest import ends_as, fails_given_time, plan_of, skip_at_end
from tests.services.generated.bugs import BUGS
from tests.services.generated.drawing import BUG_PERIOD, draw_service
from tests.services.generated.experiment_file import experiment_file
from tests.services.generated.habits import HABITS, Service

NIGHTLY_NUMBERS = range(2 * BUG_PERIOD * len(BUGS))
"""Each bug comes twice, with other habits."""

RARE_COMBINATIONS = [
    "missing=null envelope=yes new_field=yes",
    "login=csrf replicas=2",
    "login=guest replicas=2",
    "ids=reused deletes=later proxy=repeats",
    "pages=hal filtered_pages=yes page_size=7 order=newest-first",
]
"""Habits that are hard only together, and that the numbers may miss."""

ONE_CRASH = '[{ kind = "crash", target = "n1", at = "1s", duration = "100ms" }]'


def assert_right_verdict(run, service):
    verdict = run.finished.verdict
    bug = BUGS.get(service.bug)
    if bug and bug.threshold:
        [threshold] = verdict.thresholds
        assert threshold.result == "fail" or (threshold.result == "unknown" and skip_at_end(verdict.disturbance))
    elif bug:
        checks = [bug.violates]
        if bug.violates == "linearizable" and service.writes == "accepted":
            checks.append("durability")  # Reads may lag behind a 202, so only a final read is sure to prove the bug.
        assert any(fails_given_time(check, run.finished.recording) for check in checks), run.why
        assert ends_as(verdict, "fail"), run.why
    elif service.changes_empty_reads:
        assert ends_as(verdict, "unknown"), run.why
        assert "`missing`" in run.why
    else:
        assert ends_as(verdict, "pass"), run.why
        assert all("ok" in run.outcomes(name) for name in ("create", "read", "update", "delete", "list"))


@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.rows(ci=slice(1, None))
@pytest.mark.parametrize(
    "words",
    [
        "deletes=soft repeats=422 keyed_updates=yes pages=cursor slash=307 framing=chunked proxy=repeats",
        "values=float login=guest replicas=2 ids=reused missing=empty pages=hal framing=gzip keep_alive=counted",
        "bug=forgets-create-keys repeats=replayed writes=empty values=decimal login=csrf errors=html",
    ],
)
def test_a_service_gets_its_verdict_after_one_crash(on_processes, words):
    service = Service.from_words(words.split())
    text = experiment_file(service, faults=ONE_CRASH, duration="1500ms")
    assert_right_verdict(on_processes(text, overrides=["workload.rate=100", "settle=0s", "grace=200ms"]), service)


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("number", NIGHTLY_NUMBERS)
def test_a_drawn_service_gets_its_verdict(on_processes, number):
    service = draw_service(number)
    print(*service.words)  # pytest shows this if the test fails.
    assert_right_verdict(on_processes(experiment_file(service)), service)


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("words", RARE_COMBINATIONS)
def test_a_rare_combination_gets_its_verdict(on_processes, words):
    service = Service.from_words(words.split())
    assert_right_verdict(on_processes(experiment_file(service)), service)


@pytest.mark.conformance
@pytest.mark.processes
def test_a_rate_limit_that_responds_with_503_lets_most_races_through(on_processes):
    run = on_processes(experiment_file(Service(rate_limit="503"), faults="[]"))
    updates = [row for row in run.finished.recording.operations if row.probe and row.f == "update"]
    outcomes = Counter(row.type for row in updates)
    assert outcomes["ok"] > 3 * outcomes["fail"]


@pytest.mark.thorough
@pytest.mark.processes
def test_a_path_that_gets_a_301_stops_the_run_with_the_new_one(on_processes):
    without_slash = experiment_file(Service(slash="301")).replace('post = "/orders/"', 'post = "/orders"')
    with pytest.raises(RunError, match=r"operations.create: .*301 to 'http://.*/orders/'"):
        on_processes(without_slash)


def test_the_night_has_each_bug_and_each_habit_in_a_correct_service():
    services = [draw_service(number) for number in NIGHTLY_NUMBERS]
    assert {service.bug for service in services} == {"", *BUGS}
    for habit, values in HABITS.items():
        assert {getattr(service, habit) for service in services if not service.bug} == set(values), habit


@pytest.mark.thorough
def test_the_file_of_each_nightly_service_is_valid():
    """Without this, a renamed key would break nothing until the night."""
    for number in NIGHTLY_NUMBERS:
        assert plan_of(experiment_file(draw_service(number))).experiment.name == "shop"

"""The search ends, and counts each trial once, however its instances fail. These are fakes, which a seed drives."""

import random
import threading
from collections import deque
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from chaosctl.applications.oracle.judge import Judgement
from chaosctl.applications.oracle.verdict.causes import AcceptKey, Cause, Suspect
from chaosctl.applications.oracle.wording.symptoms import Symptom
from chaosctl.applications.plan import selection
from chaosctl.applications.records.exploration import PlannedTrial, Search
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.records.warm_up import WarmUp
from chaosctl.applications.search import bookkeeping, pool, search, stop_rule
from chaosctl.applications.search.protocol import (
    Finish,
    InstanceEnded,
    InstanceStarted,
    Job,
    ReadyForTrials,
    RunTrial,
    ScenarioPassed,
    TrialDone,
)
from chaosctl.applications.search.sharing import SharedResource
from chaosctl.runner.result import Failed
from chaosctl.search.explore import ExploreOptions
from chaosctl.support.errors import RunError
from tests.applications.oracle.recordings import CRASH, RESET, table_of

PLAN = [PlannedTrial(name=f"t{n}", fault=table_of(CRASH if n % 3 else RESET)) for n in range(20)]
BUGS = {"t2", "t19"}
QUESTIONS: dict[str, list[str]] = {}
"""The tables about which some trials ask."""
MAX_TURNS = 3000


class FakeInstance:
    def __init__(self, machine, listener):
        self.machine, self.listener, self.folder = machine, listener, f"runs/{len(machine.instances)}"
        self.steps = deque([ScenarioPassed(0), ReadyForTrials(0, WarmUp())])
        self.has_ended = self.ran_concurrently = False
        self.trials = []
        listener(InstanceStarted(self.folder))

    def send(self, order):
        if isinstance(order, RunTrial):
            self.machine.log.append("repetition" if order.fault.count > 1 else "trial")
        self.steps.append(order)

    def interrupt(self):
        self.end()

    def end(self, failure=None, *, is_killed=False):
        if not self.has_ended:
            self.has_ended = True
            self.listener(InstanceEnded(failure, is_killed))

    def step(self):
        chance = self.machine.chance
        if chance.random() < self.machine.failure_rate:
            return self.end(chance.choice([Failed("it broke."), None]), is_killed=chance.random() < 0.5)
        if not self.steps:
            return None
        if isinstance(step := self.steps.popleft(), Finish):
            return self.end()
        if isinstance(step, ScenarioPassed | ReadyForTrials):
            return self.listener(step)
        self.trials.append(step.name)
        is_unrecoverable = chance.random() < self.machine.wreck_rate
        if step.name == self.machine.sharing_trial:
            self.listener(SharedResource(file="file", why_not_parallel=self.machine.why_not_parallel, within_s=0))
        self.steps += [Finish()] * is_unrecoverable
        return self.listener(
            TrialDone(suspects=suspects_in(step.name), is_serialized=False, is_unrecoverable=is_unrecoverable)
        )


def suspects_in(name):
    symptom, cause = Symptom(kind="lost", title="Lost."), Cause(name)
    if name in QUESTIONS:
        symptom = Symptom(kind="doubled", title="More.", doubt="?", is_question=True, choices=[QUESTIONS[name]])
    suspect = Suspect(name=name, request="r", fault=table_of(CRASH), symptom=symptom, cause=cause, key=AcceptKey(name))
    return [suspect] if name in BUGS or name in QUESTIONS else []


class FakeDisk:
    """The `SavedSearch`. Each recording has the trials that its instance has reported."""

    def __init__(self):
        self.record, self.folder = Search(experiment="fake"), None

    def save(self, record):
        pass

    def read_trials(self, run):
        return WarmUp(), {name: Judgement(Trial(name=name, fault=table_of(RESET)), [], []) for name in run.trials}


class FakeMachine:
    """It is also the `ProgressDisplay`: each turn of the search lets the instances take a step."""

    def __init__(self, seed):
        self.chance = chance = random.Random(seed)
        self.failure_rate = chance.choice([0, 0, 0.01, 0.05, 0.5])
        self.wreck_rate, self.sharing_trial = chance.choice([0, 0.1, 1]), chance.choice(["", "", "t2", "t19"])
        self.why_not_parallel = chance.choice(["", "all would share a file"])
        self.instances, self.turns, self.log = [], 0, []

    def start(self, _job, listener):
        self.instances.append(FakeInstance(self, listener))
        return self.instances[-1]

    def say(self, text):
        self.log.append(text.partition(":")[0])

    def show(self, _text):
        self.turns += 1
        assert self.turns < MAX_TURNS, "the search does not end"
        running = [each for each in self.instances if not each.has_ended]
        for instance in running:
            instance.ran_concurrently |= len(running) > 1
            if self.chance.random() < 0.7:
                instance.step()


@pytest.fixture(autouse=True)
def _fake_plan(monkeypatch):
    monkeypatch.setattr(selection, "default_plan", lambda *_: list(PLAN))
    monkeypatch.setattr(bookkeeping, "open_suspects", lambda judgement, *_: suspects_in(judgement.trial.name))
    monkeypatch.setattr(pool, "TURN_S", 0)


def run_search(machine, disk, **options):
    experiment = SimpleNamespace(name="fake", expect=SimpleNamespace(accept={}))
    job = Job(file="", digest="", name="fake", results="runs")
    searcher = search.Searcher(job, experiment, ExploreOptions(**options), machine, disk)
    try:
        with patch.object(pool, "LocalInstance", machine.start):
            searcher.run(threading.Event())
    except RunError:
        assert machine.failure_rate
    assert all(each.has_ended for each in machine.instances)


def counted(machine, disk, *, repeats=False):
    """Return the name of each trial that counts, with its instance."""
    runs = [run for run in disk.record.runs if run.repeats == repeats]
    return [(name, machine.instances[int(disk.folder.joinpath(*run.path).name)]) for run in runs for name in run.trials]


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize(("workers", "limit"), [(1, None), (2, None), (4, None), (3, 12)])
def test_a_search_ends_and_counts_each_trial_once(workers, limit):
    for seed in range(25):
        machine, disk = FakeMachine(seed), FakeDisk()
        run_search(machine, disk, workers=workers, limit=limit)
        trials, repeated = counted(machine, disk), counted(machine, disk, repeats=True)
        assert len(dict(trials)) == len(trials) <= (limit or len(PLAN)), seed
        alone = repeated + trials if machine.why_not_parallel else repeated
        assert not any(instance.ran_concurrently for name, instance in alone if name == machine.sharing_trial), seed
        if not machine.failure_rate:
            assert len(trials) == (limit or len(PLAN)), seed
            assert dict(repeated).keys() == BUGS & dict(trials).keys(), seed
        if not machine.sharing_trial:
            assert sum(len(each.trials) for each in machine.instances) == len(trials + repeated), seed


@pytest.mark.thorough
@pytest.mark.parametrize("workers", [1, 3])
def test_each_name_to_review_is_repeated_once_and_after_the_plan(workers, monkeypatch):
    monkeypatch.setitem(globals(), "BUGS", set())
    tables = {"t1": ["audit"], "t3": ["audit"], "t7": ["audit", "payments"], "t9": ["errors"], "t11": ["payments"]}
    monkeypatch.setitem(globals(), "QUESTIONS", tables)
    for seed in range(10):
        machine, disk = FakeMachine(seed), FakeDisk()
        machine.failure_rate, machine.sharing_trial = 0, ""
        run_search(machine, disk, workers=workers)
        assert dict(counted(machine, disk, repeats=True)).keys() == {"t1", "t9", "t11"}, seed
        assert [each for each in machine.log if each in ("trial", "repetition")][-3:] == ["repetition"] * 3, seed


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("workers", [1, 2, 4])
def test_a_suspect_is_printed_and_then_confirmed_before_any_other_trial(workers):
    for seed in range(15):
        machine = FakeMachine(seed)
        machine.failure_rate, machine.why_not_parallel = 0, ""
        run_search(machine, FakeDisk(), workers=workers)
        assert machine.log.count("New suspect") == len(BUGS), seed
        for position, line in enumerate(machine.log):
            if line == "New suspect":
                assert "trial" not in machine.log[position : machine.log.index("Found", position)], seed


@pytest.mark.parametrize(("doubt", "repeated"), [("", ["t2"]), ("It may be late.", ["t2", "t19"])])
def test_a_cause_is_repeated_again_only_if_a_later_suspect_can_remove_a_doubt(monkeypatch, doubt, repeated):
    [first] = suspects_in("t2")
    suspects = {"t2": replace(first, symptom=replace(first.symptom, doubt=doubt)), "t19": replace(first, name="t19")}
    monkeypatch.setitem(globals(), "suspects_in", lambda name: [suspects[name]] if name in suspects else [])
    machine, disk = FakeMachine(0), FakeDisk()
    machine.failure_rate, machine.sharing_trial = 0, ""
    run_search(machine, disk, workers=1)
    assert [name for name, _ in counted(machine, disk, repeats=True)] == repeated


def test_the_plan_makes_way_if_a_third_instance_never_works(monkeypatch):
    def start(job, listener):
        instance = FakeMachine.start(machine, job, listener)
        if sum(not each.has_ended for each in machine.instances) > 2:
            instance.steps[0] = instance.steps[1] = ScenarioPassed(exit_count=100)
        return instance

    machine, disk = FakeMachine(0), FakeDisk()
    machine.failure_rate, machine.wreck_rate, machine.sharing_trial = 0, 0, ""
    monkeypatch.setattr(machine, "start", start)
    run_search(machine, disk, workers=2)
    assert {name for name, _ in counted(machine, disk, repeats=True)} == BUGS


def test_a_trial_that_never_ends_does_not_outlast_the_time(monkeypatch):
    monkeypatch.setattr(stop_rule, "OVERTIME_S", 0)
    monkeypatch.setattr(FakeInstance, "send", lambda *_: None)
    machine, disk = FakeMachine(0), FakeDisk()
    machine.failure_rate = 0
    run_search(machine, disk, workers=1, seconds=0)
    assert disk.record.why_stopped == "--time was reached"


@pytest.mark.parametrize(("seconds", "is_whole"), [(None, False), (3600, True)])
def test_a_long_search_ends_after_a_confirmed_bug_unless_it_was_given_time(seconds, is_whole, monkeypatch):
    monkeypatch.setattr(stop_rule, "MAX_MINUTES_WITH_BUG", 0)
    machine, disk = FakeMachine(0), FakeDisk()
    machine.failure_rate, machine.wreck_rate, machine.sharing_trial = 0, 0, ""
    run_search(machine, disk, workers=2, seconds=seconds)
    assert counted(machine, disk, repeats=True)
    assert (len(counted(machine, disk)) == len(PLAN)) == is_whole

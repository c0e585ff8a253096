"""The search ends, and counts each trial once, however its instances fail. These are fakes, which a seed drives."""

import random
import threading
from collections import deque
from types import SimpleNamespace

import pytest

from chaosctl.analysis.history.files.exploration import PlannedTrial
from chaosctl.analysis.history.trials import WarmUp
from chaosctl.analysis.trials.causes import Cause, Suspect
from chaosctl.analysis.trials.symptoms import Symptom
from chaosctl.search.application import search
from chaosctl.search.application.instance import Done, Failed, Finish, Job, Up, Waiting
from chaosctl.search.application.instances import Ended
from chaosctl.search.explore import ExploreOptions
from chaosctl.support.errors import RunError

PLAN = [PlannedTrial(name=f"t{n}", fault={"request": "r", "kind": "crash" if n % 3 else "reset"}) for n in range(20)]
BUGS = {"t2", "t19"}
MAX_TURNS = 3000


class FakeInstance:
    def __init__(self, cluster, listener):
        self.cluster, self.listener, self.folder = cluster, listener, f"run-{len(cluster.instances)}"
        self.steps = deque([Waiting("starting"), Up("", 0), Up("", 0, WarmUp())])
        self.has_thread = self.has_ended = self.had_company = False
        self.trials = []

    def send(self, order):
        self.steps.append(order)

    def interrupt(self):
        self.end()

    def end(self, failure=None, *, is_killed=False):
        if not self.has_ended:
            self.has_ended, self.has_failed = True, failure is not None
            self.listener(Ended(failure, is_killed, self.folder if self.has_thread else ""))

    def step(self):
        chance = self.cluster.chance
        if chance.random() < self.cluster.failure_rate:
            return self.end(chance.choice([Failed("it broke."), None]), is_killed=chance.random() < 0.5)
        if not self.steps:
            return None
        if isinstance(step := self.steps.popleft(), Finish):
            return self.end()
        if isinstance(step, Waiting | Up):
            return self.listener(step)
        self.trials.append(step.name)
        symptom, is_broken = Symptom(kind="lost", title="Lost."), chance.random() < self.cluster.wreck_rate
        cause = Cause(step.name)
        suspect = Suspect(name=step.name, request="r", fault={}, symptom=symptom, cause=cause, key=cause)
        why = "all would share a file" if step.name == self.cluster.sharing_trial else ""
        suspect = suspect if step.name in BUGS else None
        self.steps += [Finish()] * is_broken
        return self.listener(
            Done(suspect=suspect, is_serialized=False, is_broken=is_broken, known_causes=set(), why_not_twice=why)
        )


class FakeCluster:
    """It is also the `Progress`: each turn of the search lets the instances take a step."""

    def __init__(self, seed):
        self.chance = chance = random.Random(seed)
        self.threads, self.failure_rate = chance.choice([1, 2, 4]), chance.choice([0, 0, 0.01, 0.05, 0.5])
        self.wreck_rate, self.sharing_trial = chance.choice([0, 0.1, 1]), chance.choice(["", "", "t2", "t19"])
        self.instances, self.turns = [], 0

    def start(self, _job, listener):
        self.instances.append(FakeInstance(self, listener))
        return self.instances[-1]

    def say(self, _text):
        pass

    def show(self, _text):
        self.turns += 1
        assert self.turns < MAX_TURNS, "the search does not end"
        running = [each for each in self.instances if not each.has_ended][: self.threads]
        for instance in running:
            instance.has_thread = True
            instance.had_company |= len(running) > 1
            if self.chance.random() < 0.7:
                instance.step()


@pytest.mark.parametrize(("workers", "limit"), [(1, None), (2, None), (4, None), (3, 12)])
def test_a_search_ends_and_counts_each_trial_once(workers, limit, monkeypatch):
    monkeypatch.setattr(search, "default_plan", lambda *_: list(PLAN))
    monkeypatch.setattr(search, "thorough_additions", lambda *_: [])
    monkeypatch.setattr(search, "TURN_S", 0)
    experiment = SimpleNamespace(name="fake", expect=SimpleNamespace(accept={}))
    job, options = Job(task="trials", files=[], digest=""), ExploreOptions(workers=workers, limit=limit)
    for seed in range(25):
        cluster = FakeCluster(seed)
        searcher = search.Searcher(job, experiment, options, cluster, cluster)
        try:
            searcher.run(threading.Event())
        except RunError:
            assert cluster.failure_rate, seed
            continue
        finally:
            assert all(each.has_ended for each in cluster.instances), seed

        runs = {str(folder): repeats for folder, repeats in searcher.runs().items()}
        counted = [each for each in cluster.instances if each.folder in runs]
        names = [name for each in counted if not runs[each.folder] for name in each.trials]
        assert len(set(names)) == len(names) <= (limit or len(PLAN)), seed
        assert all(BUGS & set(each.trials) for each in counted if each.has_failed), seed
        assert cluster.sharing_trial not in names or not any(each.had_company for each in counted), seed
        if not cluster.failure_rate:
            assert len(names) == (limit or len(PLAN)), seed
            assert searcher.confirmed().keys() == BUGS & set(names), seed

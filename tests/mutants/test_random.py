"""Generated mutants compile, leave events alone, and are detected by the experiments."""

import ast

import pytest

from chaosctl.catalogue import load_pattern
from chaosctl.search.trial import Trial, run_trial
from tests.mutants.equivalent import EQUIVALENT
from tests.mutants.mutant import build_pattern, replaced, schedule_text, source_of
from tests.mutants.mutation import Mutant, MutationJob, first_detection, mutants
from tests.mutants.operators import Change, changes

STEP = """
class Acceptor(Role):
    async def on_accept(self, accept: Accept) -> None:
        if accept.ballot < self.promised:
            return
        self.store.put("accepted", accept.ballot)
        await self.store.sync()
        await self.reply(accept, Accepted())
        self.emit(Took(number=1))
"""


def test_operators_change_behaviour_but_not_events():
    found = {" ".join(change.applied(STEP).split()) for change in changes(STEP)}
    right = " ".join(STEP.split())
    for before, after in (
        ("if accept.ballot < self.promised", "if not (accept.ballot < self.promised)"),
        ("accept.ballot < self.promised", "accept.ballot <= self.promised"),
        (": return", ": pass"),
        ("await self.store.sync()", "pass"),
        (
            "await self.store.sync() await self.reply(accept, Accepted())",
            "await self.reply(accept, Accepted()) await self.store.sync()",
        ),
    ):
        assert right.replace(before, after) in found
    assert all("self.emit(Took(number=1))" in each for each in found)


def test_mutants_compile_and_include_the_equivalent_ones():
    everything = mutants()
    assert len({name for mutant in everything for name in mutant.patterns}) > 20
    for mutant in everything[::100]:
        source = source_of(mutant.module)
        assert mutant.change.applied(source) != source
        ast.parse(mutant.change.applied(source))
    assert set(EQUIVALENT) <= {mutant.place for mutant in everything}


@pytest.mark.conformance
def test_vote_that_is_not_on_disk_is_noticed():
    place = "raft.Voter.on_request_vote: await self.sync_vote() -> pass"
    (mutant,) = (each for each in mutants() if each.place == place)
    assert first_detection(MutationJob(mutant, seeds=40, schedules=0))


@pytest.mark.conformance
def test_unchanged_pattern_survives_every_stage():
    no_change = Change(operator="none", step="", start=0, end=0, text="")
    mutant = Mutant("chaosctl.patterns.saga", ("saga",), no_change)
    assert first_detection(MutationJob(mutant, seeds=1, schedules=2)) == ""


@pytest.mark.parametrize(
    ("schedule", "role", "step", "operator"),
    [
        ("leader-workers/checkpoint-ahead-of-disk", "supervisor", "Replication.ship", "skip a sync"),
        ("primary-backup/fail-back", "server", "Server.on_join", "negate a condition"),
    ],
)
def test_schedule_kills_generated_mutants(schedule, role, step, operator):
    pattern, trial = schedule.partition("/")[0], Trial(schedule_text(schedule), 1)
    assert run_trial(trial).verdict == "pass"
    module = load_pattern(pattern).roles[role].__module__
    source = source_of(module)
    chosen = [change for change in changes(source) if (change.step, change.operator) == (step, operator)]
    assert chosen
    for change in chosen:
        with replaced(pattern, build_pattern(pattern, {module: change.applied(source)})):
            assert run_trial(trial).verdict == "fail", change

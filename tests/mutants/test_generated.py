"""The generated mutants of mutation.py compile, leave events alone, and are detected by the experiments."""

import ast

import pytest

from chaosctl.patterns import PATTERNS
from chaosctl.search.seed_job import SeedJob, run_seed
from tests.mutants.equivalent import EQUIVALENT
from tests.mutants.mutant import build_pattern, pattern_replaced, schedule_text, source_of
from tests.mutants.mutation import (
    GeneratedMutant,
    MutationJob,
    first_detection,
    generate_mutants,
)
from tests.mutants.operators import Change, possible_changes

SOURCE = """
class Acceptor(Role):
    async def on_accept(self, accept: Accept) -> None:
        if accept.ballot < self.promised:
            return
        self.store.put("accepted", accept.ballot)
        await self.store.sync()
        await self.reply(accept, Accepted())
        self.emit(Took(number=1))
"""


def on_one_line(source: str) -> str:
    return " ".join(source.split())


def mutate_in_every_way(source: str) -> set[str]:
    return {on_one_line(change.apply_to(source)) for change in possible_changes(source)}


@pytest.mark.parametrize(
    ("old", "new"),
    [
        pytest.param("if accept.ballot < self.promised", "if not (accept.ballot < self.promised)", id="negation"),
        pytest.param("accept.ballot < self.promised", "accept.ballot <= self.promised", id="boundary"),
        pytest.param(": return", ": pass", id="no return"),
        pytest.param("await self.store.sync()", "pass", id="no sync"),
        pytest.param(
            "await self.store.sync() await self.reply(accept, Accepted())",
            "await self.reply(accept, Accepted()) await self.store.sync()",
            id="reply before the sync",
        ),
    ],
)
def test_operators_make_this_change(old, new):
    assert on_one_line(SOURCE).replace(old, new) in mutate_in_every_way(SOURCE)


def test_operators_leave_events_alone():
    for mutated_source in mutate_in_every_way(SOURCE):
        assert "self.emit(Took(number=1))" in mutated_source


@pytest.fixture(scope="module")
def all_mutants():
    return generate_mutants()


@pytest.mark.thorough
def test_every_pattern_is_mutated(all_mutants):
    assert {pattern for mutant in all_mutants for pattern in mutant.patterns} == set(PATTERNS)


@pytest.mark.thorough
def test_mutants_differ_from_their_source_and_parse(all_mutants):
    sample = all_mutants[::100]  # There are thousands.
    for mutant in sample:
        source = source_of(mutant.module)
        mutated_source = mutant.change.apply_to(source)
        assert mutated_source != source
        ast.parse(mutated_source)


@pytest.mark.thorough
def test_list_of_equivalent_mutants_is_up_to_date(all_mutants):
    assert set(EQUIVALENT) <= {mutant.description for mutant in all_mutants}


@pytest.mark.conformance
def test_vote_that_is_not_on_disk_is_noticed(all_mutants):
    description = "raft_election.Voter.on_request_vote: await self.sync_vote() -> pass"
    (mutant,) = (mutant for mutant in all_mutants if mutant.description == description)
    assert first_detection(MutationJob(mutant, seeds=40, schedules=0))


@pytest.mark.conformance
def test_unchanged_pattern_survives_every_stage():
    no_change = Change(operator="none", function="", start=0, end=0, text="")
    mutant = GeneratedMutant("chaosctl.patterns.transactions.saga", ("saga",), no_change)
    assert first_detection(MutationJob(mutant, seeds=1, schedules=2)) is None


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("schedule", "module", "function", "operator"),
    [
        pytest.param(
            "leader-workers/checkpoint-ahead-of-disk",
            "chaosctl.patterns.composite.leader_workers.leader",
            "LeaderTerm.ship_checkpoints",
            "skip a sync",
            id="checkpoint is sent before it is on disk",
        ),
        pytest.param(
            "primary-backup/fail-back",
            "chaosctl.patterns.replication.primary_backup",
            "Server.on_join",
            "negate a condition",
            id="old primary cannot join",
        ),
    ],
)
def test_schedule_kills_generated_mutants(schedule, module, function, operator):
    pattern, _, _ = schedule.partition("/")
    job = SeedJob(schedule_text(schedule), seed=1)
    assert run_seed(job).verdict == "pass"
    source = source_of(module)
    changes = [
        change for change in possible_changes(source) if change.function == function and change.operator == operator
    ]
    assert changes

    for change in changes:
        with pattern_replaced(pattern, build_pattern(pattern, {module: change.apply_to(source)})):
            assert run_seed(job).verdict == "fail", change

"""The check `compare-and-set`, on generated runs whose truth is known.

The real workload chooses the operations, through each of its senders. A dictionary plays the service, one step of one
request at a time, and notes for itself which updates it has applied.
"""

import dataclasses
from collections import Counter
from itertools import count
from random import Random

import pytest
from msgspec.structs import replace

from chaosctl.analysis.facts.data.deletes import is_conflict
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.analysis.verdict.proofs import checks_with_proofs, proofs_in
from chaosctl.node.messages import ErrorCode
from chaosctl.recording.calls import calls_of
from chaosctl.recording.record_versions import VersionedValue
from chaosctl.runner.workloads.operation_log import OperationLog, Sender, outcome_of
from chaosctl.runner.workloads.parts.around_faults import AroundFaults
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.repeated_writes import RepeatedWrites
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.records import Records, RecordsOptions
from chaosctl.runner.workloads.workload import Outcome
from tests.analysis.checks.recording_builder import RecordingBuilder

CHECK = "compare-and-set"
NODES = ("n1", "n2")
MISSING = {"type": "error", "code": int(ErrorCode.KEY_DOES_NOT_EXIST)}
CONFLICT = {"type": "error", "code": int(ErrorCode.TXN_CONFLICT), "http_status": 412}
VERSIONS = {
    "revision": len,
    "hash": lambda values: f'W/"{values[-1] * 7919:x}"',
    "timestamp": lambda values: 1.5 + len(values) // 3,  # It lasts for three writes.
}


@dataclasses.dataclass
class Store:
    """Each record is the list of the values that it has had. The lowest free ID is used again."""

    random: Random
    versions: str = "revision"
    compares: bool = True
    locks: bool = True
    lags: bool = False
    rejects_updates: bool = False
    """Whether it is in an outage, in which each update gets the response of a conflict."""
    records: dict = dataclasses.field(default_factory=dict)
    applied: set = dataclasses.field(default_factory=set)

    def serve(self, request):
        """Yield wherever another request may run, and return the reply."""
        yield
        f, values = request["type"], self.records.get(request["key"])
        if f == "create":
            key = next(key for key in count(1) if key not in self.records)
            self.records[key] = [request["value"]]
            return {"type": "create_ok", "id": key}
        if f == "read" and values:
            shown = values[: self.random.randint(1, len(values))] if self.lags else values
            return {"type": "read_ok", "value": shown[-1], "version": VERSIONS[self.versions](shown)}
        if f == "update" and self.rejects_updates:
            return CONFLICT
        if not values:
            return MISSING if f == "read" or "version" not in request else CONFLICT
        if self.compares and "version" in request and request["version"] != VERSIONS[self.versions](values):
            return CONFLICT
        if not self.locks:
            yield
        if f == "delete":
            del self.records[request["key"]]
        else:
            values.append(request["value"])
            self.applied.add(request["value"])
        return {"type": f"{f}_ok"}


class Run:
    """With `is_flaky`, a proxy repeats updates, and clients give up on requests that may still take effect."""

    def __init__(self, store, *, is_flaky=False, **options):
        options = {"sends": ("create", "read", "update"), "versioned": ("update",)} | options
        self.workload = Records(RecordsOptions(**options), NODES, {})
        self.store, self.random, self.is_flaky = store, store.random, is_flaky
        self.rows, self.in_flight, self.requests = [], [], []
        self.log = OperationLog(self.workload, count(1000, 1000).__next__, self.rows.append)

    def play(self):
        workload, random = self.workload, self.random
        for number in range(60):
            load = workload.next(0, random)
            self.send(load, workload.part(RepeatedWrites).twin(load, random))
            if number % 4 == 0:
                self.send(
                    *random.choice((workload.part(AroundFaults).race, workload.part(AroundFaults).last_writes))(
                        4, random
                    )
                )
                self.send(workload.part(Probing).probe_write("update", random))
            if number % 25 == 24:
                workload.part(AroundFaults).saw_fault(is_start=True)
            self.finish(may_remain=2)
        self.finish(may_remain=0)
        return self

    def send(self, *invocations):
        for invocation in filter(None, invocations):
            self.in_flight.append(self.steps(invocation))
            next(self.in_flight[-1])

    def finish(self, may_remain):
        while len(self.in_flight) > may_remain:
            steps = self.random.choice(self.in_flight)
            if next(steps, "done") == "done":
                self.in_flight.remove(steps)

    def steps(self, invocation):
        sender, node = Sender(len(self.rows), f"c{len(self.rows)}"), self.random.choice(NODES)
        self.log.record_invocation(sender, node, invocation, 0, home="", region="")
        request = self.workload.request(invocation)
        self.requests.append(request)
        mishap = self.random.randrange(8) if self.is_flaky and invocation.f == "update" else None

        def end(outcome):
            self.workload.observe(invocation, outcome)
            if self.log.record_outcome(sender, node, invocation, outcome).is_result:
                self.send(self.workload.part(Probing).follow_up(invocation, node))
            elif retry := self.workload.part(RepeatedWrites).retry(invocation):
                self.send(replace(retry, retries=retry.retries + 1))

        if mishap == 0:
            yield
            end(Outcome("info", error=["net-timeout"]))
        reply = yield from self.store.serve(request)
        if mishap == 1:
            reply = yield from self.store.serve(request)
        yield
        if mishap != 0:
            end(outcome_of(self.workload, invocation, reply))

    def recording(self):
        return dataclasses.replace(RecordingBuilder(workload="records").recording(), operations=self.rows)

    def check(self, name):
        return judge_check(name, self.recording())

    def conflicts(self):
        return [call for call in calls_of(self.recording()) if is_conflict(call)]

    def lost_updates(self):
        bases = {row.value[1]: row.version for row in self.rows if row.type == "invoke" and row.f == "update"}
        return sum(each - 1 for each in Counter(bases[value] for value in self.store.applied).values())


@pytest.mark.thorough
@pytest.mark.parametrize("versions", ["revision", "hash"])
@pytest.mark.parametrize("versioned", [("update",), ("update", "delete")], ids=["update", "both"])
@pytest.mark.parametrize("retries", [{}, {"retried": ("update",), "update_retries": 2}], ids=["once", "retried"])
def test_a_correct_store_passes_despite_repeats_timeouts_and_reused_ids(versions, versioned, retries):
    options = {"sends": ("create", "read", "update", "delete"), "versioned": versioned, "races_deletes": True}
    for seed in range(4):
        run = Run(Store(Random(seed), versions), is_flaky=True, **options, **retries).play().play()
        assert run.check(CHECK).result == "pass", seed
        for name in ("linearizable", "no-resurrection", "unique-ids", "at-most-once"):
            assert run.check(name).result != "fail", (seed, name)
        assert all(("version" in request) == (request["type"] in versioned) for request in run.requests)
        attempts = {(each["value"], each["version"]) for each in run.requests if each["type"] == "update"}
        assert len(attempts) == len(dict(attempts)), "all attempts of an update send one version"


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("lags", [False, True])
@pytest.mark.parametrize("retries", [{}, {"retried": ("update",), "update_retries": 2}], ids=["once", "retried"])
def test_each_conflict_of_a_correct_store_is_a_true_response(lags, retries):
    options = {"sends": ("create", "read", "update", "delete"), "versioned": ("update", "delete"), **retries}
    for seed in range(3):
        run = Run(Store(Random(seed), lags=lags), is_flaky=not lags, races_deletes=True, **options).play()
        run.send(*run.workload.final())  # Only a read shows that a proxy's repeat has met its own write.
        run.finish(may_remain=0)
        assert {call.has_result for call in run.conflicts()} == {True}, seed


@pytest.mark.parametrize("seed", range(3))
def test_a_conflict_is_a_failed_request_if_its_version_was_current(seed):
    run = Run(Store(Random(seed))).play()
    outage_index = len(run.rows)
    run.store.rejects_updates = True
    in_outage = [call for call in run.play().conflicts() if call.invoked.index >= outage_index]
    current = {values[-1] for values in run.store.records.values()}
    assert [call.has_result for call in in_outage] == [call.invoked.version.value not in current for call in in_outage]
    assert sum(not call.is_in_time for call in in_outage) > len(in_outage) / 2


@pytest.mark.parametrize("seed", range(3))
def test_the_delete_of_an_earlier_holder_of_an_id_excuses_no_conflict(seed):
    run = Run(Store(Random(seed)), sends=("create", "read", "update", "delete")).play()
    outage_index = len(run.rows)
    run.store.rejects_updates = True
    in_outage = [call for call in run.play().conflicts() if call.invoked.index >= outage_index]
    current = {values[-1] for values in run.store.records.values()}
    assert {call.has_result for call in in_outage if call.invoked.version.value in current} == {False}


def test_reads_from_a_replica_that_lags_lose_no_update():
    assert {Run(Store(Random(seed), lags=True)).play().check(CHECK).result for seed in range(5)} == {"pass"}


@pytest.mark.thorough
@pytest.mark.parametrize("bug", [{"compares": False}, {"locks": False}, {"versions": "timestamp"}], ids=str)
def test_each_lost_update_is_counted(bug):
    for seed in range(5):
        run = Run(Store(Random(seed), **bug)).play()
        finding = run.check(CHECK)
        assert (finding.result, finding.damage[0].amount) == ("fail", run.lost_updates()), seed
        read, first, second = (run.rows[piece.operations[0]] for piece in finding.evidence)
        assert [(row.f, row.type) for row in (read, first, second)] == [("read", "ok"), *[("update", "ok")] * 2]


def test_the_step_without_a_fault_races_updates_through_different_nodes():
    run = Run(Store(Random(1)))
    races = 0
    for group in run.workload.part(AroundFaults).first_groups(4, run.random):
        races += {each.node for each in group if each.f == "update"} == set(NODES)
        run.send(*group)
        run.finish(may_remain=0)
    assert run.check(CHECK).counts["races"] >= races > 20


def test_a_step_of_a_script_sends_the_version_of_an_earlier_read():
    run = Run(Store(Random(1)))
    sent = []
    for step in [("create", 1), ("update", [1, 2]), ("read", 1), ("update", [1, 3]), ("update", [1, 4])]:
        invocation = run.workload.part(Scripts).scripted(*step)
        if not run.workload.part(Scripts).admit_scripted(invocation):
            run.send(invocation)
            run.finish(may_remain=0)
            sent.append((invocation.value[1], run.rows[-1].type))
    assert sent == [(1, "ok"), (None, "ok"), (3, "ok"), (4, "fail")]


def test_updates_succeed_in_a_load_without_reads():
    run = Run(Store(Random(1)), reads=0).play()
    assert run.check(CHECK).result == "pass"


def two_updates(first, second, *, second_ms=21, second_read=1, **row):
    """Return a run with two updates of the version 7, to the values 2 and 3."""
    run = RecordingBuilder(workload="records").call("create", 0, 1, value=[1, 1], result=[1, 1, "a"])
    run.call("update", 20, 30, first, value=[1, 2], result=[1, 2], version=VersionedValue(1, 7), **row)
    version = VersionedValue(second_read, 7)
    return run.call("update", second_ms, second_ms + 10, second, value=[1, 3], result=[1, 3], version=version, **row)


@pytest.mark.parametrize(
    ("run", "expected"),
    [
        (two_updates("ok", "fail:txn-conflict"), "pass"),
        (two_updates("ok", "ok", second_ms=40), "fail"),
        (two_updates("ok", "fail:txn-conflict", second_ms=40), "unknown"),
        (two_updates("fail:txn-conflict", "fail:txn-conflict"), "unknown"),
        (two_updates("ok", "fail:temporarily-unavailable"), "unknown"),
        (two_updates("ok", "info"), "unknown"),
        (two_updates("ok", "ok", deferred=True), "unknown"),
        (two_updates("ok", "ok", second_ms=40, second_read=2), "unknown"),
    ],
)
def test_only_a_race_with_one_winner_passes(run, expected):
    assert run.check(CHECK).result == expected


@pytest.mark.parametrize("outcome", ["info", "fail:txn-conflict"])
@pytest.mark.parametrize(("rival", "expected"), [("fail:txn-conflict", "pass"), ("ok", "fail")])
def test_an_update_whose_value_shows_later_has_taken_effect(outcome, rival, expected):
    run = two_updates(rival, outcome).then("read", value=[1, None], result=[1, 3], version=VersionedValue(3, 8))
    assert (run.check(CHECK).result, run.check("linearizable").result) == (expected, "pass")


def test_the_advice_names_the_status_that_the_loser_of_a_race_got():
    run = two_updates("ok", "info:crash", status=503)
    run.then("update", "fail:txn-conflict", value=[1, 4], status=412, version=VersionedValue(1, 7))
    result = run.check(CHECK)
    assert result.result == "unknown"
    assert "conflict = [412, 503]" in result.advice


def test_a_lost_update_ends_a_plan():
    prefix = dataclasses.replace(two_updates("ok", "ok").recording(), complete=False)
    assert list(proofs_in(prefix, checks_with_proofs([CHECK], prefix.info))) == [CHECK]

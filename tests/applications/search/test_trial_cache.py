"""What has cost an instance restarts or a long watch, neither it nor another instance learns again."""

from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from chaosctl.applications.execution.client import MessageKind
from chaosctl.applications.execution.follow_up.more_references import TrialCache
from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.records.warm_up import ProcessName
from chaosctl.applications.search.local_instance import LocalInstance
from chaosctl.applications.search.pool import WorkerPool
from chaosctl.applications.search.protocol import Finish, InstanceEnded, RunTrial, TrialDone, UseTrialCache, job_for
from chaosctl.applications.search.worker import Duty, TrialResult, Worker
from chaosctl.recording.event_types.runner import ProgramsRestarted
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import read_run
from tests.applications.oracle.recordings import table_of
from tests.applications.search.till import TILL, write_till

STUB = TILL[TILL.index("[system.services.bank]") : TILL.index("[system.services.api]")]

AT_BANK = {"from": "api", "to": "bank", "message": "POST /pay"}
AT_CARRIER = {"from": "carrier", "to": "api", "message": "answer to POST /ship"}
CRASH = {"kind": "crash", "target": "api", "restart_after": "10ms"}
TRIALS = {
    "calls the pager": table_of({"kind": "reset", "when": AT_BANK}, "POST /pay/*"),
    "renames the payer": table_of(CRASH | {"when": AT_BANK}, "POST /pay/*"),
    "renames the sender": table_of(CRASH | {"when": AT_CARRIER}, "POST /ship/*"),
}


def run_trials(cache):
    """Return how often a new instance restarts its programs, its reference and judgements, and its cache."""
    reports = SimpleQueue()
    instance = LocalInstance(job_for(Path("till.toml"), [], name="till", results="results"), reports.put)
    for order in (UseTrialCache(cache), *(RunTrial(name, fault, set()) for name, fault in TRIALS.items()), Finish()):
        instance.send(order)
    while not isinstance(report := reports.get(), InstanceEnded):
        if isinstance(report, TrialDone):
            cache = report.cache
    assert not report.failure
    recording = read_run(Path(report.folder)).recording
    return len(events_of(recording, ProgramsRestarted)), judge_trials(recording, []), cache


def subjects_of(judged):
    return [each.symptom and each.symptom.subjects for each in judged.judgements]


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.timeout(900)
def test_names_and_missing_timers_are_learned_once_for_all_requests_and_instances():
    write_till(SIGN="yes", PAGER="{pager:80}", CARRIER="{carrier:80}")
    with open("till.toml", "a") as file:
        file.writelines(STUB.replace("services.bank", f"services.{name}") for name in ("pager", "carrier"))

    restart_count, first, cache = run_trials(TrialCache())
    assert restart_count == 3, "one before the watch for a timer, and two for the names in both requests"
    assert [run.requests for run in first.reference.runs if run.begins_series] == [["POST /pay/*"]]

    restart_count, other, _ = run_trials(cache)
    assert restart_count == 0
    assert subjects_of(other) == subjects_of(first)


def test_the_instance_for_suspects_gets_what_all_others_have_learned_once():
    names = frozenset([ProcessName("POST /pay", "orders", "worker", 0)])
    ticks = frozenset([MessageKind("api", "db", "INSERT errors")])
    workers = [
        Worker(Duty.PLAN, results=[TrialResult(None, TrialDone(suspects=[], is_serialized=False, cache=cache))])
        for cache in (TrialCache(process_names=names), TrialCache(no_ticks=ticks))
    ]
    repeater, orders = Worker(Duty.REPEAT, is_admitted=True), []
    repeater.instance = SimpleNamespace(send=orders.append)
    pool = WorkerPool(None, 2, SimpleNamespace(earlier_workers=lambda: [*workers, repeater]))

    pool.share_trial_cache()
    pool.share_trial_cache()

    assert orders == [UseTrialCache(TrialCache(names, ticks))]

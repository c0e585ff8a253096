"""An instance restarts its programs only as often as it must to learn the names of processes, and its timers."""

from pathlib import Path
from queue import SimpleQueue

import pytest

from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.search.local_instance import LocalInstance
from chaosctl.applications.search.protocol import Finish, InstanceEnded, InstanceStarted, RunTrial, job_for
from chaosctl.recording.event_types.runner import ProgramsRestarted
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import read_run
from tests.applications.oracle.recordings import table_of
from tests.applications.search.till import TILL, write_till

pytestmark = [pytest.mark.processes, pytest.mark.conformance, pytest.mark.timeout(900)]

STUB = TILL[TILL.index("[system.services.bank]") : TILL.index("[system.services.api]")]

AT_BANK = {"from": "api", "to": "bank", "message": "POST /pay"}
AT_CARRIER = {"from": "carrier", "to": "api", "message": "answer to POST /ship"}
CRASH = {"kind": "crash", "target": "api", "restart_after": "10ms"}
TRIALS = {
    "calls the pager": table_of({"kind": "reset", "when": AT_BANK}, "POST /pay/*"),
    "renames the payer": table_of(CRASH | {"when": AT_BANK}, "POST /pay/*"),
    "renames the sender": table_of(CRASH | {"when": AT_CARRIER}, "POST /ship/*"),
}


def record_trials():
    reports = SimpleQueue()
    instance = LocalInstance(job_for(Path("till.toml"), [], name="till", results="results"), reports.put)
    for order in (*(RunTrial(name, fault, set()) for name, fault in TRIALS.items()), Finish()):
        instance.send(order)
    while not isinstance(report := reports.get(), InstanceEnded):
        if isinstance(report, InstanceStarted):
            folder = Path(report.folder)
    assert not report.failure
    return read_run(folder).recording


def test_names_and_missing_timers_are_learned_once_for_all_requests():
    write_till(SIGN="yes", PAGER="{pager:80}", CARRIER="{carrier:80}")
    with open("till.toml", "a") as file:
        file.writelines(STUB.replace("services.bank", f"services.{name}") for name in ("pager", "carrier"))

    recording = record_trials()

    restarts = events_of(recording, ProgramsRestarted)
    assert len(restarts) == 3, "one before the watch for a timer, and two for the names in both requests"
    runs = judge_trials(recording, []).reference.runs
    assert [run.requests for run in runs if run.begins_series] == [["POST /pay/*"]]

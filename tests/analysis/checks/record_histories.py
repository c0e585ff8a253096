"""Builds histories of records from short texts: `create 1 id=16; delete 1; crash; read 1 none; final 1 none`.

Each clause is one operation, after all earlier ones. A record is named by the value of its create.

    create RECORD id=ID     update RECORD VALUE     delete RECORD
    read RECORD VALUE       final RECORD VALUE      list VALUE ...       `none` is a miss
    midlist VALUE ...       a list before the final reads, as at a checkpoint
    crash                   a fault, between the operations around it

A clause may end with an outcome (`info`, `fail`, `missing`), with `at=NODE`, or with `slow`, which makes the operation
overlap the next one.
"""

from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads.records import RecordsOptions
from tests.analysis.checks.recording_builder import END_MS, RecordingBuilder

RECORDS = Semantics.with_usual_names("records")
OUTCOMES = {"info": "info:net-timeout", "fail": "fail:precondition-failed", "missing": "fail:key-does-not-exist"}
STEP_MS = 20
FINAL_READS_MS = END_MS + 5000


def records_run(text: str, *, nodes: int = 1, options: dict | None = None, **info_fields) -> RecordingBuilder:
    """Return the run of a service. `options` are those of the workload."""
    info_fields = {"subject_kind": "service", "semantics": RECORDS, "paging": "none"} | info_fields
    run = RecordingBuilder(
        nodes=nodes, workload="records", facts=RecordsOptions(**options or {}).facts(), **info_fields
    )
    offset_ms = 0
    for number, clause in enumerate(text.split(";")):
        f, *words = clause.split()
        is_final = f in ("final", "list")
        if is_final:
            offset_ms = FINAL_READS_MS
        begin_ms = number * STEP_MS + offset_ms
        if f == "crash":
            run.fault(begin_ms, begin_ms + 5, kind="crash", name="crash", targets=["n1"])
            continue
        settings = dict(word.split("=") for word in words if "=" in word)
        numbers = [None if word == "none" else int(word) for word in words if word.isdigit() or word == "none"]
        outcome = next((OUTCOMES[word] for word in words if word in OUTCOMES), "ok")
        end_ms = begin_ms + (STEP_MS + 15 if "slow" in words else 10)
        f = {"final": "read", "midlist": "list"}.get(f, f)
        argument, result = _argument_and_result(f, numbers, settings.get("id", ""))
        node = settings.get("at", "n1")
        run.call(f, begin_ms, end_ms, outcome, value=argument, result=result, node=node, final=is_final)
    return run


def _argument_and_result(f: str, numbers: list, record_id: str) -> tuple[object, object]:
    match f:
        case "list":
            return None, numbers
        case "create":
            return numbers * 2, [*numbers * 2, int(record_id) if record_id.isdigit() else record_id]
        case "read":
            return [numbers[0], None], numbers
        case "delete":
            return [numbers[0], None], [numbers[0], None]
    return numbers, numbers

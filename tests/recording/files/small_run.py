"""Stores the smallest run that can be read."""

import msgspec

from chaosctl.recording.files import folder
from chaosctl.recording.files.recorder import Recorder
from chaosctl.recording.recording import flatten_info
from chaosctl.recording.records import EventRow, MessageRow, Operation
from tests.analysis.checks.recording_builder import make_run_info
from tests.logs import renew_digests

RUN_INFO = make_run_info(nodes=2, placement={"voter": ("n1",)}, members=("n1",), is_scripted=True)


def write_run(results, experiment="x", seed=7, started="2026-07-01T12:00:00Z", **overrides):
    """Store three operations, an event and a message, and return the folder. `overrides` go into run.json."""
    path = folder.create_run_folder(results, experiment, seed, started)
    recorder = Recorder.to_folder(path)
    for index in range(3):
        recorder.operation(Operation(index=index, time=index, process=index, type="invoke", f="read"))
    recorder.event(EventRow(time=1, node="n1", event="voted", id="n1/0/0"))
    recorder.message(MessageRow(time=1, id=1, status="dropped", why="cut"))
    recorder.close()
    content = {"format": 1, "complete": True, "declared": msgspec.to_builtins(flatten_info(RUN_INFO))} | overrides
    folder.write_json(path / "run.json", {"rows": recorder.row_counts()} | content)
    renew_digests(path)
    return path

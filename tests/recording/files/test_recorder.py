"""The recorder: buffering, duplicate events, bounded memory, and write errors.

The ID of an event is "node/incarnation/number". A restarted node may resend an event, with the same ID.
"""

import errno
import os
from functools import partial

import msgspec
import pytest

from chaosctl.recording.files import recorder as recorder_module
from chaosctl.recording.files.recorder import ROWS_PER_BATCH, Recorder, RowsFile
from chaosctl.recording.files.seen_events import MAX_REMEMBERED_IDS, SeenEvents
from chaosctl.recording.records import EventRow, MessageRow, Operation
from chaosctl.support.errors import RunError
from tests.analysis.checks.recording_builder import make_run_info
from tests.analysis.fault_rows import fault_row
from tests.logs import read_log

RUN_INFO = make_run_info(nodes=1)


@pytest.fixture(params=["memory", "folder"])
def make_recorder(request, tmp_path):
    """Run a test twice: with a recorder in memory, and with one that writes to a folder."""
    return Recorder.in_memory if request.param == "memory" else partial(Recorder.to_folder, tmp_path)


def make_operation(index=0, **row):
    return Operation(**({"index": index, "time": index, "process": 0, "type": "invoke", "f": "read"} | row))


def make_message(number=0, **row):
    body = msgspec.Raw(b'{"type":"vote"}')
    return MessageRow(
        time=1, id=number, status="sent", process="n1", src="n1", dest="n2", type="vote", body=body, **row
    )


def read_lines(path):
    return read_log(path).splitlines()


def test_folder_and_memory_give_the_same_recording(tmp_path):
    on_disk = Recorder.to_folder(tmp_path)
    in_memory = Recorder.in_memory()
    for recorder in (on_disk, in_memory):
        recorder.operation(make_operation(value={"key": [1, None, "é"]}, error=["abort", "x"], final=True))
        recorder.event(EventRow(time=2, node="n1", event="voted", id="n1/0/0", fields={"term": 3}))
        recorder.fault(
            fault_row(time=3, occurrence=0, name="split", kind="partition", phase="applied", groups=[["n1"]])
        )
        recorder.message(make_message(7, faults=[0]))

    from_disk = on_disk.recording(RUN_INFO)
    from_memory = in_memory.recording(RUN_INFO)
    assert from_disk.operations == from_memory.operations
    assert list(from_disk.events) == from_memory.events
    assert from_disk.faults == from_memory.faults
    assert msgspec.json.encode(list(from_disk.messages())) == msgspec.json.encode(list(from_memory.messages()))
    assert len(from_disk.operations) == len(list(from_disk.messages())) == 1
    assert list(from_memory.messages()), "the log can be read more than once"


def test_rows_are_buffered_until_a_flush(tmp_path):
    recorder = Recorder.to_folder(tmp_path)
    recorder.operation(make_operation())
    assert read_lines(tmp_path / "history.jsonl") == []
    recorder.flush()
    assert len(read_lines(tmp_path / "history.jsonl")) == 1


def test_batching_keeps_bytes_and_order(tmp_path):
    recorder = Recorder.to_folder(tmp_path)
    rows = [
        make_message(number, msg_id=number, faults=[number] if number % 3 else [])
        for number in range(ROWS_PER_BATCH + 1)
    ]
    rows.append(MessageRow(time=5, id=1, status="dropped", why="cut"))
    for row in rows:
        recorder.message(row)
    recorder.close()
    assert read_lines(tmp_path / "messages.jsonl.gz") == [msgspec.json.encode(row) for row in rows]


def test_faults_are_written_immediately(tmp_path):
    recorder = Recorder.to_folder(tmp_path)
    recorder.fault(fault_row(time=3, occurrence=0, name="split", kind="partition", phase="applied"))
    assert b"split" in (tmp_path / "faults.jsonl").read_bytes()


def test_a_full_buffer_is_flushed(tmp_path, monkeypatch):
    monkeypatch.setattr(recorder_module, "MAX_BUFFER_BYTES", 1000)
    recorder = Recorder.to_folder(tmp_path)
    for number in range(100):
        recorder.message(make_message(number))
    assert 90 <= len(read_lines(tmp_path / "messages.jsonl.gz")) <= 100  # Only the last batch may still be buffered.


def test_a_lean_recording_does_not_pass_for_one_with_all_messages():
    recorder = Recorder.in_memory(messages_wanted=False)
    recorder.message(make_message())
    recording = recorder.recording(RUN_INFO)
    assert list(recording.messages()) == []
    assert list(recording.client_messages()) == [make_message()]


def test_a_resent_event_is_dropped(make_recorder):
    recorder = make_recorder()
    for event_id in ("n1/0/0", "n1/0/2", "n1/0/1", "n1/0/2", "n1/1/0", "n2/0/2", "n1/0/0"):
        recorder.event(EventRow(time=1, node="n1", event="voted", id=event_id))
    recorder.event(EventRow(time=1, node="n1", event="killed", role="runner"))
    recorder.event(EventRow(time=1, node="n1", event="killed", role="runner"))
    recorded_ids = [event.id for event in recorder.recording(RUN_INFO).events]
    assert recorded_ids == ["n1/0/0", "n1/0/2", "n1/0/1", "n1/1/0", "n2/0/2", "", ""]


@pytest.mark.parametrize("event_id", ["n1/0/x", "/5", "", "n1/0/-1", "n1/0/9" + "9" * 40, "n1/0/²"])
def test_malformed_ids_are_deduplicated_too(event_id):
    seen_events = SeenEvents()
    assert [seen_events.mark_seen(event_id), seen_events.mark_seen(event_id)] == [True, False]


@pytest.mark.thorough
def test_sparse_ids_take_bounded_memory():
    seen_events = SeenEvents()
    count = 3 * MAX_REMEMBERED_IDS
    for number in range(count):
        seen_events.mark_seen(f"n1/0/{2 * number}")
        seen_events.mark_seen(f"odd {number}")
    seen_events.mark_seen("n1/0/999999999999")

    assert len(seen_events._incarnations["n1/0"]._missing) <= MAX_REMEMBERED_IDS
    assert len(seen_events._other_ids) <= MAX_REMEMBERED_IDS
    assert not seen_events.mark_seen(f"n1/0/{2 * (count - 1)}"), "the last of the even numbers"


def write_to_full_disk(_file, _data):
    raise OSError(errno.ENOSPC, "No space left on device")


def test_a_failed_write_raises_once_and_keeps_earlier_rows(tmp_path, monkeypatch):
    recorder = Recorder.to_folder(tmp_path)
    recorder.operation(make_operation(1))
    recorder.flush()

    real_write = os.write
    monkeypatch.setattr(recorder_module.os, "write", write_to_full_disk)
    recorder.operation(make_operation(2))
    with pytest.raises(RunError, match=r"history\.jsonl cannot be written: No space left"):
        recorder.flush()

    monkeypatch.setattr(recorder_module.os, "write", real_write)  # The disk has room again.
    recorder.operation(make_operation(3))
    recorder.event(EventRow(time=1, node="n1", event="voted"))
    recorder.close()
    assert len(read_lines(tmp_path / "history.jsonl")) == 1
    assert len(read_lines(tmp_path / "events.jsonl.gz")) == 1, "the other files go on"


def test_a_partial_write_is_continued(tmp_path, monkeypatch):
    real_write = os.write
    file = RowsFile(tmp_path / "rows.jsonl")
    monkeypatch.setattr(recorder_module.os, "write", lambda descriptor, data: real_write(descriptor, data[:3]))
    file.append({"a": 12345})
    file.flush()
    assert (tmp_path / "rows.jsonl").read_bytes() == b'{"a":12345}\n'


def test_a_missing_folder_is_a_run_error(tmp_path):
    with pytest.raises(RunError, match="nowhere"):
        Recorder.to_folder(tmp_path / "nowhere")

"""The logs of long runs: compressed, readable after a kill, safe to open, and never in memory as a whole.

Each flush appends a complete gzip member to a log. A log is torn if it ends inside a member.
"""

import gzip
import subprocess
import tracemalloc

import msgspec
import pytest

from chaosctl.recording.events import node_events, was_emitted
from chaosctl.recording.files.folder import MESSAGES_FILE
from chaosctl.recording.files.log_files import LINES_PER_BATCH, count_rows
from chaosctl.recording.files.recorder import Recorder
from chaosctl.recording.files.stored_run import read_recording
from chaosctl.recording.records import EventRow, MessageRow
from chaosctl.support.errors import BadInput
from tests.analysis.checks.recording_builder import make_run_info

BOMB_BYTES = 2_000_000
"""So many spaces compress far better than a reader allows."""


def read_message_ids(folder):
    return [row.id for row in read_recording(folder, make_run_info()).messages()]


def flush_message(recorder, number, text=""):
    recorder.message(MessageRow(time=number, id=number, status="sent", body=msgspec.Raw(f'"{text}"')))
    recorder.flush()


@pytest.fixture
def recorder(tmp_path):
    recorder = Recorder.to_folder(tmp_path)
    yield recorder
    recorder.close()


@pytest.mark.parametrize("count", [0, 3])
def test_gzip_reads_a_log_that_was_never_closed(recorder, tmp_path, count):
    for number in range(count):
        flush_message(recorder, number)
    assert len(subprocess.check_output(["gzip", "-dc", tmp_path / MESSAGES_FILE]).splitlines()) == count


def test_a_log_cut_inside_a_write_is_torn_and_keeps_earlier_rows(recorder, tmp_path):
    path = tmp_path / MESSAGES_FILE
    flush_message(recorder, 1)
    first_member_bytes = path.stat().st_size
    flush_message(recorder, 2)
    content = path.read_bytes()
    for length in range(first_member_bytes + 2, len(content)):  # A member is recognised by its first two bytes.
        path.write_bytes(content[:length])
        assert read_message_ids(tmp_path) in ([1], [1, 2])
        assert count_rows(path) is None


def test_a_decompression_bomb_is_rejected(tmp_path):
    (tmp_path / MESSAGES_FILE).write_bytes(gzip.compress(b" " * BOMB_BYTES))
    with pytest.raises(BadInput, match="expands"):
        read_message_ids(tmp_path)


@pytest.mark.thorough
def test_a_repetitive_message_is_not_taken_for_a_bomb(recorder, tmp_path):
    flush_message(recorder, 1, " " * BOMB_BYTES)
    assert read_message_ids(tmp_path) == [1]


@pytest.mark.thorough
def test_many_events_keep_their_order_in_little_memory(recorder):
    rows = []
    for number in range(20 * LINES_PER_BATCH + 100):  # Enough blocks to outweigh the rows that are not compressed yet.
        name = "often" if number % 1000 else "rare"
        rows.append(EventRow(time=0, node="n1", event=name, id=f"n1/0/{number}", fields={"n": number}))
    for row in rows:
        recorder.event(row)

    tracemalloc.start()
    try:
        recording = recorder.recording(make_run_info())
        assert was_emitted(recording, "rare")
        held_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert held_bytes / len(rows) < 100, "an hour of Raft has 3.6 million events"
    assert node_events(recording, "rare", "often") == rows

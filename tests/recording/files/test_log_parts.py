"""A reader with a focus gets all rows that it has asked for, and is spared most others."""

import gzip
import random
from bisect import bisect_left, bisect_right
from itertools import accumulate

import msgspec
import pytest

from chaosctl.recording.files.log_files import LINES_PER_BATCH
from chaosctl.recording.files.log_parts import Focus, StoredRows
from chaosctl.recording.records import MessageRow
from chaosctl.support.errors import BadInput

ROW_COUNT = 20 * LINES_PER_BATCH + 7


def lines_at(times_ns):
    rows = [MessageRow(time=time_ns, id=number, status="sent") for number, time_ns in enumerate(times_ns)]
    return msgspec.json.Encoder().encode_lines(rows).splitlines(keepends=True)


def log_with(folder, lines):
    (folder / "rows.jsonl").write_bytes(b"".join(lines))
    return StoredRows(folder / "rows.jsonl", MessageRow)


@pytest.mark.thorough
def test_rows_in_focus_and_their_margins_are_never_missing(tmp_path):
    draw = random.Random(1)
    times_ns = list(accumulate(draw.choices([0, 1, 50], k=ROW_COUNT)))
    log = log_with(tmp_path, lines_at(times_ns))
    edges_ns = times_ns[LINES_PER_BATCH - 1 :: LINES_PER_BATCH]
    for _ in range(50):
        start_ns = draw.choice([-5, *edges_ns, times_ns[-1] + 5]) + draw.randint(-1, 1)
        end_ns = start_ns + draw.choice([0, 1, 10_000])
        margin = draw.choice([0, 1, LINES_PER_BATCH, LINES_PER_BATCH + 1])
        first = max(0, bisect_left(times_ns, start_ns) - margin)
        stop = min(ROW_COUNT, bisect_right(times_ns, end_ns) + margin)

        found = [row.id for row in log(Focus([(start_ns, end_ns)], margin))]

        assert found == sorted(set(found))
        assert {0, *range(first, stop), ROW_COUNT - 1} <= set(found)
        assert len(found) < ROW_COUNT * 2 / 3


def test_invalid_row_in_focus_is_reported_with_its_line(tmp_path):
    lines = lines_at(range(ROW_COUNT))
    lines[5000] = b"nonsense\n"
    with pytest.raises(BadInput, match=r"rows\.jsonl:5001:"):
        list(log_with(tmp_path, lines)(Focus([(5000, 5000)])))


def test_every_reader_meets_the_damage_of_a_file_after_the_rows_before_it(tmp_path):
    file = tmp_path / "rows.jsonl.gz"
    file.write_bytes(gzip.compress(b"".join(lines_at(range(ROW_COUNT)))) + b"nonsense")
    log = StoredRows(file, MessageRow)
    for _ in range(2):
        rows = log()
        assert next(rows).id == 0
        with pytest.raises(BadInput, match="invalid run file"):
            list(rows)

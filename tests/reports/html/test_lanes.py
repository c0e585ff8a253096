"""The drawing of a linearizability violation.

Each client has a lane, and each operation a bar in it. The "stuck" bar is the operation that no order explains.
Histories are built with `RecordingBuilder` (tests/analysis/checks/recording_builder.py): `call(f, begin_ms, end_ms)`.
"""

import xml.etree.ElementTree as ET

from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.reports.html.lanes import MAX_OPERATIONS, draw, picture_of
from tests.analysis.checks.recording_builder import MS, RecordingBuilder

SVG = "{http://www.w3.org/2000/svg}"


def stale_read(value=1, **fault) -> RecordingBuilder:
    """One client writes twice, another then reads the first value; a third write is never answered."""
    run = RecordingBuilder()
    run.call("write", 0, 10, value=value, client="c0").call("write", 20, 30, value="new", client="c0")
    run.call("write", 32, None, value="late", client="c1")
    return run.call("read", 40, 50, result=value, client="c2").fault(15, 35, **fault)


def picture_violation(run: RecordingBuilder):
    recording = run.recording()
    contradiction = judge_check("linearizable", recording).contradiction
    assert contradiction is not None
    return picture_of(recording, contradiction)


def test_one_lane_per_client_with_the_bad_read_marked():
    lanes = picture_violation(stale_read()).lanes
    assert lanes.keys() == {"c0", "c2"}
    assert [(bar.text, bar.role) for bar in lanes["c0"]] == [("1. write 1", "involved"), ('2. write "new"', "involved")]
    assert [(bar.text, bar.role) for bar in lanes["c2"]] == [("read = 1", "stuck")]


def test_fault_spans_its_rows():
    picture = picture_violation(stale_read(name="split"))
    name, begin, end = picture.faults[0]
    assert name == "split"
    assert picture.times_ns[begin] == 20 * MS  # The first operation during the fault begins here.
    assert begin < end < len(picture.times_ns)


def test_values_are_escaped():
    hostile = '</text><script>alert(1)</script>"\x00\x1b&'
    svg = draw(picture_violation(stale_read(value=hostile, name=hostile)))
    tree = ET.fromstring(svg)  # noqa: S314 - our own picture.
    assert {element.tag.removeprefix(SVG) for element in tree.iter()} <= {"svg", "rect", "text", "line", "g", "title"}


def test_labels_fit_their_bars():
    picture = picture_violation(stale_read())
    xs = picture.row_xs()
    assert xs == sorted(xs)

    character_width = 6
    for lane in picture.lanes.values():
        for bar in lane:
            right = xs[-1] if bar.end is None else xs[bar.end]
            assert right - xs[bar.begin] >= character_width * len(bar.text)


def test_a_long_history_is_drawn_from_its_end():
    run = RecordingBuilder()
    for number in range(300):
        run.call("write", 10 * number, 10 * number + 5, value=number, client="c0")
    run.call("read", 4000, 4010, result=0, client="c1")

    short = picture_violation(run)
    assert sum(map(len, short.lanes.values())) <= MAX_OPERATIONS
    assert [bar.role for bar in short.lanes["c1"]] == ["stuck"], "the operation itself is in every picture"


def test_the_stuck_operation_is_drawn_however_early_it_began():
    run = RecordingBuilder().call("write", 0, 1, value=0, client="c0")
    run.call("read", 2, 1000, result=99, client="c1")
    for number in range(1, 2 * MAX_OPERATIONS):
        run.call("write", 10 * number, 10 * number + 5, value=number, client="c0")
    recording = run.recording()
    contradiction = judge_check("linearizable", recording).contradiction
    assert contradiction is not None
    contradiction.involved = [row.index for row in recording.operations if row.type == "invoke"]  # As if not shrunk.

    lanes = picture_of(recording, contradiction).lanes
    assert [bar.role for bar in lanes.get("c1", [])] == ["stuck"]

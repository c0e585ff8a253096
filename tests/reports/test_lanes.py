"""The drawing of a linearizability violation.

Each client has a lane, and each operation a bar in it. The "stuck" bar is the operation that no order explains.
Histories are built with `Story` (tests/checkers/stories.py): `call(f, begin_ms, end_ms)`.
"""

import xml.etree.ElementTree as ET

from chaosctl.reports.lanes import draw, picture_of
from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import MS, Story

SVG = "{http://www.w3.org/2000/svg}"


def stale_read(value=1, **fault) -> Story:
    """One client writes twice, another then reads the first value; a third write is never answered."""
    story = Story()
    story.call("write", 0, 10, value=value, client="c0").call("write", 20, 30, value="new", client="c0")
    story.call("write", 32, None, value="late", client="c1")
    return story.call("read", 40, 50, result=value, client="c2").fault(15, 35, **fault)


def picture(story: Story, max_bars: int = 60):
    recording = story.recording()
    contradiction = judge_check("linearizable", recording).contradiction
    assert contradiction is not None
    return picture_of(recording, contradiction, max_bars)


def test_one_lane_per_client_with_the_bad_read_marked():
    lanes = picture(stale_read()).lanes
    assert lanes.keys() == {"c0", "c2"}
    assert [(bar.text, bar.role) for bar in lanes["c0"]] == [("1. write 1", "involved"), ('2. write "new"', "involved")]
    assert [(bar.text, bar.role) for bar in lanes["c2"]] == [("read = 1", "stuck")]


def test_fault_spans_its_rows():
    drawn = picture(stale_read(name="split"))
    name, begin, end = drawn.faults[0]
    assert name == "split"
    assert drawn.times_ns[begin] == 20 * MS  # The first operation during the fault begins here.
    assert begin < end < len(drawn.times_ns)


def test_legend_lists_valid_answers():
    assert any(line.endswith('could have answered "new" or "late".') for line in picture(stale_read()).lines)


def test_values_are_escaped():
    hostile = '</text><script>alert(1)</script>"\x00\x1b&'
    drawn = draw(picture(stale_read(value=hostile, name=hostile)))
    tree = ET.fromstring(drawn)  # noqa: S314 - our own picture.
    assert {element.tag.removeprefix(SVG) for element in tree.iter()} <= {"svg", "rect", "text", "line", "g", "title"}


def test_labels_fit_their_bars():
    drawn = picture(stale_read())
    places = drawn.places()
    assert places == sorted(places)

    character_width = 6
    for lane in drawn.lanes.values():
        for bar in lane:
            right = places[-1] if bar.end is None else places[bar.end]
            assert right - places[bar.begin] >= character_width * len(bar.text)


def test_a_long_history_is_drawn_from_its_end():
    story = Story()
    for number in range(300):
        story.call("write", 10 * number, 10 * number + 5, value=number, client="c0")
    story.call("read", 4000, 4010, result=0, client="c1")
    assert len(picture(story).lanes["c0"]) <= 60
    short = picture(story, max_bars=16)
    assert sum(map(len, short.lanes.values())) <= 16
    assert [bar.role for bar in short.lanes["c1"]] == ["stuck"], "the operation itself is in every picture"

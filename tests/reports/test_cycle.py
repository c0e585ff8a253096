"""The drawing of a dependency cycle.

Histories use the notation of `parse_history`: in `0: x[] +y1`, process 0 reads the list x as empty and appends
1 to y. Transactions joined by `|` are concurrent, and those after `;` come later.

The texts of a drawing are its title, then a transaction and an edge in turn.
"""

import json
import xml.etree.ElementTree as ET

import pytest

from chaosctl.history.importing import import_history
from chaosctl.reports.drawing import drawing_of
from chaosctl.verdict.decide import judge_check
from tests.checkers.planted import PLANTED
from tests.checkers.txn_stores import parse_history

SVG = "{http://www.w3.org/2000/svg}"
CYCLE_ANOMALIES = ("G-", "G0", "G1c", "G2")
"""Prefixes of Adya's names for the anomalies that are cycles."""
CYCLES = [(anomaly, level, story) for anomaly, level, story in PLANTED if anomaly.startswith(CYCLE_ANOMALIES)]


def svg_of(recording, level="serializable"):
    picture = drawing_of(recording, judge_check(level, recording))
    assert picture is not None
    return ET.fromstring(picture)  # noqa: S314 - our own picture.


def test_draws_boxes_and_labelled_edges():
    tree = svg_of(parse_history("0: x[] +y1 | 1: y[] +x1; 2: x[1] y[1]"))
    texts = [text.text for text in tree.iter(f"{SVG}text")]
    assert texts[0].startswith("G2-item: write skew")
    assert texts[1] == 'T1  process 1: "y" = [], "x" += 1'
    assert texts[2] == 'rw: T1 read key "y" as [], without the 1 that T2 appended'
    assert texts[4] == 'and back: rw: T2 read key "x" as [], without the 1 that T1 appended'


@pytest.mark.parametrize(("anomaly", "level", "story"), CYCLES)
def test_every_anomaly_is_described_and_drawn(anomaly, level, story):
    recording = parse_history(story)
    result = judge_check(level, recording)
    assert result.cycle is not None
    texts = [text.text for text in svg_of(recording, level).iter(f"{SVG}text")]
    assert texts[0].startswith(f"{anomaly}: ")
    assert [text for text in texts[1:] if not text.startswith("T")] == texts[2::2]
    assert len(texts) == 1 + 2 * len(result.cycle.steps)


def test_keys_are_escaped(tmp_path):
    hostile = "</text><script>{0}{T1}"
    write_skew = [[["r", hostile, None], ["append", "b", 1]], [["r", "b", None], ["append", hostile, 1]]]
    rows = [
        {"index": index, "time": 0, "process": process, "type": kind, "f": "txn", "value": write_skew[process]}
        for index, (process, kind) in enumerate([(0, "invoke"), (1, "invoke"), (0, "ok"), (1, "ok")])
    ]
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    tree = svg_of(import_history(path).recording)
    assert {element.tag.removeprefix(SVG) for element in tree.iter()} <= {"svg", "rect", "text", "path", "polygon"}
    assert any(hostile in (text.text or "") for text in tree.iter(f"{SVG}text"))


def test_pass_has_no_drawing():
    recording = parse_history("0: +x1; 1: x[1]")
    assert drawing_of(recording, judge_check("serializable", recording)) is None

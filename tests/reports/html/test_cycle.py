"""The drawing of a dependency cycle.

Histories use the notation of `parse_history`: in `0: x[] +y1`, process 0 reads the list x as empty and appends
1 to y. Transactions joined by `|` are concurrent, and those after `;` come later.

The texts of a drawing are its title, then a transaction and an edge in turn.
"""

import json
import xml.etree.ElementTree as ET

import pytest

from chaosctl.analysis.importing.formats import import_history
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.reports.html.page import drawing_of
from tests.analysis.checks.planted import PLANTED_ANOMALIES
from tests.analysis.checks.txn_stores import parse_history

SVG = "{http://www.w3.org/2000/svg}"
CYCLE_ANOMALIES = ("G-", "G0", "G1c", "G2")
"""Prefixes of Adya's names for the anomalies that are cycles."""
CYCLES = [
    (anomaly, level, history) for anomaly, level, history in PLANTED_ANOMALIES if anomaly.startswith(CYCLE_ANOMALIES)
]


def draw_cycle(recording, level="serializable"):
    picture = drawing_of(recording, judge_check(level, recording))
    assert picture is not None
    return ET.fromstring(picture)  # noqa: S314 - our own picture.


def test_draws_boxes_and_labelled_edges():
    tree = draw_cycle(parse_history("0: x[] +y1 | 1: y[] +x1; 2: x[1] y[1]"))

    title, first_box, first_edge, _second_box, back_edge = (text.text for text in tree.iter(f"{SVG}text"))
    assert title.startswith("G2-item: write skew")
    assert first_box == 'T1  process 1: "y" = [], "x" += 1'
    assert first_edge == 'rw: T1 read key "y" as [], without the 1 that T2 appended'
    assert back_edge.endswith('rw: T2 read key "x" as [], without the 1 that T1 appended')


@pytest.mark.rows(quick=7)
@pytest.mark.parametrize(("anomaly", "level", "history"), CYCLES)
def test_every_anomaly_is_described_and_drawn(anomaly, level, history):
    recording = parse_history(history)
    result = judge_check(level, recording)
    assert result.cycle is not None
    texts = [text.text for text in draw_cycle(recording, level).iter(f"{SVG}text")]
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
    tree = draw_cycle(import_history(path).recording)
    assert {element.tag.removeprefix(SVG) for element in tree.iter()} <= {"svg", "rect", "text", "path", "polygon"}
    assert any(hostile in (text.text or "") for text in tree.iter(f"{SVG}text"))


def test_pass_has_no_drawing():
    recording = parse_history("0: +x1; 1: x[1]")
    assert drawing_of(recording, judge_check("serializable", recording)) is None

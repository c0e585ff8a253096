"""The report pictured in the README is up to date."""

import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parents[2] / "docs"))

import draw_report


@pytest.mark.thorough
def test_picture_is_current():
    current = "".join(draw_report.draw().export_text().split())
    drawn = draw_report.words_of(draw_report.PICTURE.read_text(encoding="utf-8"))
    assert drawn == current, "the picture is stale: python docs/draw_report.py"


def test_the_picture_shows_one_verdict_of_each_kind():
    drawn = draw_report.words_of(draw_report.PICTURE.read_text(encoding="utf-8"))
    assert "FAILsplit-brain(expectedpass)" in drawn
    assert "PASSsplit-brain(asexpected)" in drawn
    assert "rulenone" in drawn
    assert "rulemajority" in drawn

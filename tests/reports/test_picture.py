"""The report pictured in the README is up to date."""

import re
import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parents[2] / "docs"))

import draw_report


@pytest.mark.thorough
def test_picture_is_current():
    """Pixels depend on the fonts of a machine, so compare the page from which the picture was taken."""
    pictured = _summary(draw_report.SAMPLE.read_text(encoding="utf-8"))
    assert "FAIL" in pictured
    assert pictured == _summary(draw_report.sample()), "the picture is stale: python docs/draw_report.py"


def _summary(html):
    """Return the words from the verdict to the first plot."""
    return re.sub(r"<[^>]*>", " ", html.partition("<h1")[2].partition("<svg")[0]).split()

"""The picture of a report in the README is up to date.

scripts/draw_report.py runs an experiment, saves its HTML report as a sample, and takes a screenshot of that sample.
Pixels depend on the fonts of a machine, so the test compares the words of the saved sample with those of a new one.
"""

import re
import sys
from pathlib import Path

import pytest

# docs/ holds scripts and is not a package.
sys.path.insert(0, str(Path(__file__).parents[2] / "scripts"))

import draw_report


@pytest.mark.thorough
def test_picture_is_current():
    pictured = summary_words(draw_report.SAMPLE.read_text(encoding="utf-8"))
    current = summary_words(draw_report.sample())

    assert pictured[:2] == ["✗", "FAIL"]
    assert pictured == current, "the picture is stale: python scripts/draw_report.py"


def summary_words(html: str) -> list[str]:
    """Return the words of a report from its heading, which is the verdict, to its first plot."""
    start = html.index("<h1")
    end = html.index("<svg", start)
    without_tags = re.sub(r"<[^>]*>", " ", html[start:end])
    return without_tags.split()

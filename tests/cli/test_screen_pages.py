"""The pages that explain screens quote what chaosctl really prints."""

import re
from pathlib import Path

import pytest

from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import Headline, Screen
from chaosctl.reports.screen.layout import screen_text

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize("verdict", Verdict)
def test_only_an_unknown_screen_names_a_page_and_that_page_exists(verdict):
    text = screen_text(Screen(headline=Headline(verdict, "LABEL", "name"), answer=""))
    pages = re.findall(r"docs/\S+\.md", text)
    assert bool(pages) == (verdict is Verdict.UNKNOWN)
    assert all((ROOT / page).is_file() for page in pages)


def test_each_note_of_the_annotated_screens_names_a_row_of_its_screen():
    page = (ROOT / "docs" / "report.md").read_text("utf-8")
    annotated = re.findall(r"```console\n\$ .*\n((?:(?!```).*\n)+)```\n\n((?:\|.*\n)+)", page)
    assert len(annotated) == len(Verdict)
    for screen, notes in annotated:
        rows = re.findall(r"^\| `(.+?)` \|", notes, re.MULTILINE)
        assert rows != []
        assert [row for row in rows if row not in screen] == []


@pytest.mark.thorough
def test_troubleshooting_quotes_only_messages_that_the_code_has():
    code = "".join(path.read_text("utf-8") for path in (ROOT / "chaosctl").rglob("*.py"))
    quotes = re.findall(r'\*\*"(.+?)"\*\*', (ROOT / "docs" / "troubleshooting.md").read_text("utf-8"))
    assert quotes != []
    assert [quote for quote in quotes if not all(part in code for part in quote.split(" … "))] == []

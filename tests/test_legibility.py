"""The audit of pages finds each kind of flaw, and none in a page that has none."""

from urllib.parse import quote

import pytest

from tests.legibility import flaws, screen
from tests.reports.conftest import browser

__all__ = ["browser"]

pytestmark = [pytest.mark.processes, pytest.mark.conformance]

NARROW = "width: 40px; white-space: nowrap"
PAGES = {
    "<p>plain words</p>": [],
    '<svg width="100" viewBox="0 0 200 50"><text y="20" font-size="20">halved</text></svg>': ["small"],
    '<p style="width: 500px">wide</p>': ["sideways"],
    f'<p style="{NARROW}; overflow: auto">more than there is room for</p>': ["clipped"],
    f'<p style="{NARROW}; overflow: hidden; text-overflow: ellipsis">more than there is room for</p>': [],
    '<p style="width: 40px; overflow-wrap: anywhere">downtime</p>': ["broken"],
    '<svg><text y="20">one</text><text x="5" y="22">other</text></svg>': ["overlapping"],
    '<p style="background: #222; color: #555">dim</p>': ["faint"],
    '<svg><rect width="90" height="40"/><text y="20" fill="white">on a shape</text></svg>': [],
}


@pytest.mark.parametrize(("page", "kinds"), PAGES.items())
def test_the_audit_finds_the_flaw_of_a_page(page, kinds, browser):
    browser.get(f"data:text/html,<!doctype html>{quote(page)}")
    with screen(browser, 390):
        assert [flaw.kind for flaw in flaws(browser)] == kinds

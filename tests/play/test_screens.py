"""The page can be read on a phone, on half a screen and on a whole one, in the light and in the dark."""

from itertools import product

import pytest

from chaosctl.play.moves import PlayerCommand
from tests.legibility import THEMES, WIDTHS, flaws, screen
from tests.play.hints import HINTS, transfer
from tests.play.player import Page, playing, wait_for

pytestmark = pytest.mark.processes

ALL_SCREENS = list(product(WIDTHS, THEMES))


@pytest.fixture(autouse=True)
def _leave_the_page(browser):
    yield
    browser.get("about:blank")


def assert_legible(browser, screens=ALL_SCREENS):
    for width, theme in screens:
        with screen(browser, width, theme):
            wait_for(lambda: not browser.find_elements("css selector", ".is-gliding"))
            assert flaws(browser) == [], (width, theme)


def solve(page, pattern):
    page.follow(HINTS[pattern].steps)
    page.wait_for_text("#forecast", HINTS[pattern].verdict.upper())


@pytest.mark.thorough
def test_a_solved_challenge_can_be_read_on_a_phone(browser):
    with playing("split-brain") as player:
        solve(Page(browser, player), "split-brain")
        assert_legible(browser, [(390, "dark"), (1280, "light")])


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", HINTS)
def test_a_challenge_can_be_read_from_its_start_to_its_result(pattern, browser):
    with playing(pattern) as player:
        page = Page(browser, player)
        page.toggle_time()
        page.click("#ask", "#all-moves")
        assert_legible(browser)

        page.toggle_time()
        solve(page, pattern)
        assert_legible(browser)

        page.cure(next(iter(HINTS[pattern].remedies)))
        assert_legible(browser)

        page.click("#finish")
        page.wait_for_text("#command", "chaosctl run")
        browser.execute_script('for (const fold of document.querySelectorAll("details")) fold.open = true')
        assert_legible(browser)


@pytest.mark.conformance
def test_the_clients_card_grows_with_what_it_has_to_say(browser):
    with playing("two-phase-commit") as player:
        page = Page(browser, player)
        page.click("#all-moves")
        page.follow([PlayerCommand("crash", ["n3"]), *[transfer("n1"), 600] * 4])
        assert_legible(browser)


@pytest.mark.conformance
@pytest.mark.parametrize("nodes", ["7", '["postgres-primary", "postgres-replica-1", "postgres-replica-2"]'])
def test_a_cluster_under_load_can_be_read_with_many_nodes_or_long_names(nodes, browser):
    with playing("raft", "--set", f"system.nodes={nodes}", "--set", "workload.rate=20") as player:
        page = Page(browser, player)
        page.click("#all-moves")
        page.move("isolate")
        page.wait_for_text("#forecast", "PASS|FAIL|UNKNOWN")
        page.toggle_time()
        assert_legible(browser)

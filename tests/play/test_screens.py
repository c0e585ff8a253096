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


@pytest.mark.conformance
def test_a_solved_challenge_can_be_read_on_a_phone(browser):
    with playing("split-brain") as player:
        solve(Page(browser, player), "split-brain")
        assert_legible(browser, [(390, "dark"), (1280, "light")])


@pytest.mark.conformance
def test_the_button_that_steps_back_stays_under_the_finger_at_the_end_of_the_page(browser):
    script = """
        scrollTo(0, document.body.scrollHeight);
        const { x, y } = document.getElementById("back").getBoundingClientRect();
        return { x: x + 9, y: y + 9, isScrolled: scrollY > 0 };
    """
    with playing("tcc") as player:
        Page(browser, player).toggle_time()
        for width, height in [(390, 667), (844, 390), (1280, 400)]:
            with screen(browser, width, height=height):
                place = browser.execute_script(script)
                assert place.pop("isScrolled")
                for count in (1, 2):
                    before_ns = player.frame()["now_ns"]
                    for kind in ("mousePressed", "mouseReleased"):
                        press = {"type": kind, "button": "left", "clickCount": count}
                        browser.execute_cdp_cmd("Input.dispatchMouseEvent", place | press)
                    wait_for(lambda before_ns=before_ns: player.frame()["now_ns"] < before_ns)
                    player.post("time", action="step")


@pytest.mark.conformance
def test_a_finished_game_keeps_its_picture_and_names_its_harm_after_a_reload(browser):
    def shown(selector):
        return [each.text for each in browser.find_elements("css selector", selector) if each.is_displayed()]

    picture = ".card .items, #told, #timeline"
    with playing("split-brain") as player, screen(browser, 390, "dark"):
        page = Page(browser, player)
        solve(page, "split-brain")
        page.wait_for_text("#told .is-anomaly", "200")
        wait_for(lambda: (frame := player.frame())["forecast"]["time_ns"] == frame["now_ns"])
        promised = [player.frame()["forecast"]["answer"]]
        page.click("#finish")
        assert player.result()[0] == 1
        page.wait_for_text("#command", "chaosctl run")
        assert shown("#result-why") == promised
        before = shown(picture)
        assert len(before) == 5 + 2
        assert all(before)

        wait_for(lambda: browser.execute_script("return navigator.serviceWorker.ready.then(() => true)"))
        browser.refresh()
        wait_for(lambda: shown("#result-why") == promised)
        assert shown(picture) == before
        assert not shown("button")
        assert flaws(browser) == []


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
def test_a_node_that_is_starting_looks_neither_running_nor_down(browser):
    def look_of(node):
        body = browser.find_element("css selector", f'.node[data-node="{node}"] .body')
        return body.value_of_css_property("stroke"), body.value_of_css_property("stroke-dasharray")

    with playing("two-phase-commit") as player:
        page = Page(browser, player)
        page.toggle_time()
        page.click("#all-moves")
        page.move("crash", "n1", "n2")
        page.move("restart", "n1")
        wait_for(lambda: page.texts(".node.starting .name") == ["n1"])
        assert len({look_of(node) for node in ("n1", "n2", "n3")}) == 3
        assert page.texts("#marks .is-starting")
        assert_legible(browser, [(390, "dark"), (1280, "light")])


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

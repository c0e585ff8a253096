"""Games in a browser with what the user brings: a pattern, a service, or `--processes`."""

import re
import shutil
from pathlib import Path

import pytest

from chaosctl import api
from tests.play.player import EXAMPLES, Page, playing, wait_for

pytestmark = pytest.mark.processes


@pytest.fixture(autouse=True)
def _no_errors_in_the_console(browser):
    browser.get_log("browser")
    yield
    errors = [entry for entry in browser.get_log("browser") if entry["source"] != "network"]
    browser.get("about:blank")
    assert not errors


def shown_moves(browser):
    buttons = browser.find_elements("css selector", "[data-move]")
    return {button.get_attribute("data-move") for button in buttons if button.is_displayed()}


@pytest.mark.conformance
def test_a_game_with_the_users_pattern_saves_the_verdict_of_its_banner(browser):
    shutil.copy(EXAMPLES / "chain" / "chain.py", "chain.py")
    with playing("chain.py") as player:
        page = Page(browser, player)
        page.toggle_time()
        page.send("write", "n1", 0, 7001)
        page.speed(1)
        page.run_until(lambda: "n1: write key 0: 7001 → ok" in page.texts("#told p"))
        page.toggle_time()
        page.move("crash", "n3")
        wait_for(lambda: page.texts(".node.down .name") == ["n3"])
        page.move("restart", "n3")
        wait_for(lambda: not page.texts(".node.down"))
        page.send("read", "n1", 0)
        page.run_until(lambda: re.search(r"read key 0 → ok.*7001", "".join(page.texts("#timeline li"))))
        page.toggle_time()
        page.wait_for_text("#forecast", "PASS")
        page.click("#finish")
        page.wait_for_text("#result-verdict", "PASS")
        assert player.result()[0] == 0
    assert 'pattern = "chain.py"' in Path("chain-played.toml").read_text()
    assert api.run("chain-played.toml", simulate=True).verdict == "pass"


@pytest.mark.conformance
def test_a_game_with_a_service_shows_a_restart_and_turns_red_before_it_ends(browser):
    shutil.copytree(EXAMPLES / "kvd", "kvd")
    with playing("kvd/kvd.toml") as player:
        page = Page(browser, player)
        page.wait_for_text("#forecast", "real processes")
        assert not page.texts("#told .is-anomaly")
        page.move("crash", "n3")
        wait_for(lambda: page.texts(".node.down .name") == ["n3"])
        page.move("restart", "n3")
        wait_for(lambda: not page.texts(".node.down, .node.starting"))
        page.move("isolate", "n1")
        page.wait_for_text("#told .is-anomaly", "stale|lost")
        page.wait_for_text("#forecast.fail", "stale|lost")
        page.click("#finish")
        page.wait_for_text("#result-verdict", "FAIL")
        assert page.texts("#told .is-anomaly")
        assert player.result()[0] == 1


@pytest.mark.conformance
def test_a_standby_is_promoted_on_real_processes(browser):
    with playing("leader-workers", "--processes") as player:
        page = Page(browser, player)
        assert shown_moves(browser) == {"crash", "operate"}
        page.click("#ask")
        page.wait_for_text("#hint", "promote")
        page.move("crash", "n1")
        wait_for(lambda: page.texts(".node.down"))
        page.move("operate")
        page.wait_for_text("#goal", "Challenge met")
        page.click("#finish")
        player.result()


@pytest.mark.conformance
def test_a_split_brain_on_real_processes_turns_the_card_red(browser):
    with playing("split-brain", "--processes") as player:
        page = Page(browser, player)
        assert shown_moves(browser) == {"split", "heal"}
        page.move("split", "n1", "n2")
        wait_for(lambda: page.texts("#told .is-anomaly"))
        page.click("#finish")
        page.wait_for_text("#result-verdict", "FAIL")
        page.wait_for_text("#told .is-anomaly", "Found")
        assert player.result()[0] == 1

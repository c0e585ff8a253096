"""The controls of the page: with the keyboard alone, with a double click, and across a reload."""

import tomllib
from pathlib import Path

import pytest

from chaosctl.play.simulated import FIRST_SPEED
from tests.play.hints import HINTS
from tests.play.player import Page, playing, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("no_errors_in_the_console")]

ENTER, ESCAPE, DOWN = "\ue007", "\ue00c", "\ue015"


@pytest.mark.conformance
def test_a_game_is_played_with_the_keyboard_and_its_result_outlasts_the_process(browser):
    with playing("paxos") as player:
        page = Page(browser, player)
        page.tab_to("#speed")
        page.type(DOWN)
        wait_for(lambda: player.frame()["speed"] == 0.2)
        assert page.has_focus("#speed")
        page.tab_to("#pause")
        page.type(" ")
        wait_for(lambda: player.frame()["is_paused"])

        assert not browser.find_element("css selector", '[data-move="slow"]').is_displayed()
        page.type("1s")  # The key of a hidden button does nothing.
        page.tab_to("#value input")
        page.type("7", ENTER)
        wait_for(lambda: player.frame()["has_requests"] and not page.texts('[aria-pressed="true"]'))
        assert player.frame()["changes"] == 1
        wait_for(lambda: page.has_focus("#value input"))

        page.wait_for_text("#forecast", "PASS")
        page.tab_to("#all-moves")
        page.type(" ")
        wait_for(lambda: page.texts("#remedies button"))
        page.tab_to("#remedies button:last-child")
        page.type(ENTER)
        wait_for(lambda: page.has_focus('#remedies button:last-child[aria-current="true"]'))
        page.type(ESCAPE)
        wait_for(lambda: not page.texts("#comparison th"))

        page.type("b")
        page.wait_for_text("#notice b", "1 later move")
        page.tab_to("#finish")
        page.type(ENTER)
        wait_for(lambda: page.has_focus("#keep-later"))
        page.type(ENTER)
        wait_for(lambda: not page.texts("#notice b") and page.has_focus("#finish"))
        page.type(ENTER)
        assert player.result()[0] == 0
    assert page.has_focus("#result-verdict")
    [request] = tomllib.loads(Path("paxos-played.toml").read_text())["workload"]["script"]
    assert (request["node"], request["value"]) == ("n1", 7)

    page.wait_for_text("#command", "paxos-played.toml")
    report = page.texts("#report")
    wait_for(lambda: browser.execute_script("return navigator.serviceWorker.ready.then(() => true)"))
    browser.refresh()
    wait_for(lambda: page.texts("#report") == report)


@pytest.mark.conformance
def test_a_reload_restores_the_picture(browser):
    def picture():
        parts = ["#logs s, .item s", "#hint:not([hidden])", "#more:has(:checked)", '[aria-current="true"]', "#goal"]
        return [page.texts(selector) for selector in parts]

    with playing("raft") as player:
        page = Page(browser, player)
        page.click("#ask", "#all-moves")
        page.follow(HINTS["raft"].steps)
        page.wait_for_text("#goal", "Challenge met")
        before = wait_for(lambda: all(parts := picture()) and parts)
        browser.refresh()
        wait_for(lambda: picture() == before)

        page.cure("with an AP store")
        with_remedy = picture()
        browser.refresh()
        wait_for(lambda: picture() == with_remedy)
        page.click("#close-cure")
        wait_for(lambda: picture() == before)

        page.toggle_time()
        page.toggle_time()
        page.click("#reset")
        page.wait_for_text("#notice b", "3 moves")
        browser.refresh()
        page.wait_for_text("#notice b", "3 moves")
        page.click("#undo")
        wait_for(lambda: picture() == before)


@pytest.mark.conformance
def test_keys_stay_shortcuts_in_a_list_a_held_key_queues_nothing_and_a_reload_keeps_a_typed_value(browser):
    with playing("paxos") as player:
        page = Page(browser, player)
        page.tab_to("#speed")
        page.type(" r1s")
        wait_for(lambda: page.texts('[aria-pressed="true"]') == ["n1"])
        browser.execute_script("return lastPost")
        assert (player.frame()["is_paused"], player.frame()["speed"]) == (True, FIRST_SPEED)

        hold = """for (let count = 0; count < 50; count++) {
            document.body.dispatchEvent(new KeyboardEvent("keydown", { key: "b", repeat: count > 0, bubbles: true }));
        }
        return postsInFlight;"""
        assert browser.execute_script(hold) == 1

        page.tab_to("#value input")
        page.type("4711")
        browser.refresh()
        wait_for(lambda: browser.execute_script("return valueInputs()[0]?.value") == "4711")


@pytest.mark.conformance
def test_a_double_click_sends_once_and_to_the_leader_that_runs(browser):
    with playing("raft") as player:
        page = Page(browser, player)
        page.speed(0.2)
        page.click("#all-moves")
        for _ in range(2):  # Two paused leaders, so that the running one is not simply the first or the last.
            [leader] = page.texts(".node.leader:not(.paused) .name")
            page.move("pause", leader)
            page.run_until(lambda leader=leader: set(page.texts(".node.leader:not(.paused) .name")) - {leader})
        page.toggle_time()
        [leader] = page.texts(".node.leader:not(.paused) .name")
        button = browser.find_element("id", "send").rect
        place = {"x": button["x"] + 5, "y": button["y"] + 5, "button": "left"}
        for count in (1, 2):
            for kind in ("mousePressed", "mouseReleased"):
                browser.execute_cdp_cmd("Input.dispatchMouseEvent", place | {"type": kind, "clickCount": count})
            wait_for(lambda: player.frame()["has_requests"])
        page.click("#finish")
        player.result()
    [request] = tomllib.loads(Path("raft-played.toml").read_text())["workload"]["script"]
    assert request["node"] == leader

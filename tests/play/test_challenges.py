"""Each challenge is solved on the page, which shows on the way what happens to the data."""

import pytest

from chaosctl.patterns import PATTERNS, load_pattern
from tests.play.player import Page, playing, wait_for
from tests.play.test_page import _no_errors_in_the_console, pytestmark  # noqa: F401 - they apply here too.

SOLUTIONS = {}


def solves(pattern):
    return lambda solution: SOLUTIONS.setdefault(pattern, solution)


def data(node):
    return f'[data-node="{node}"] .item'


def wait_until_met(page):
    page.wait_for_text("#goal", "Challenge met")


@solves("leader-workers")
def promote_the_standby(page):
    page.speed(0.2)
    page.wait_for_text('[data-log="n2"]', "behind")
    page.move("crash", "n1")
    page.move("operate")
    page.wait_for_text('[data-node="n2"] .timeouts', "cold start")
    wait_until_met(page)
    page.wait_for_text("#timeline li", "clients are not served for")
    results = page.cure("a hot standby")
    cold_s, hot_s = (float(text.split()[0]) for text in results["time without a leader"])
    cold_ms, hot_ms = (float(text.split()[0]) for text in results["usual latency*"])
    assert hot_s < cold_s
    assert hot_ms > cold_ms


@solves("split-brain")
def withdraw_on_both_sides(page):
    page.speed(0.2)
    wait_for(lambda: page.texts(".node.leader .name") == ["n5"])
    page.move("split", "n1", "n2")
    page.wait_for_text("#alarm", "n2 and n5 each believe that they lead")
    page.send("withdraw", "n1", 70)
    page.wait_for_text(data("n1"), "balance30")
    assert page.texts(data("n5")) == ["balance100"]
    assert "met" not in page.texts("#goal")[0]
    page.send("withdraw", "n5")
    wait_until_met(page)
    results = page.cure('rule = "majority"')
    assert results["verdict"] == ("FAIL", "PASS")
    assert [text.count("ok") for text in results["your operations"]] == [2, 1]


@solves("multi-paxos")
def isolate_a_node(page):
    page.move("isolate", "n1")
    page.speed(1)
    wait_until_met(page)
    page.wait_for_text('[data-log="n1"]', "behind")
    page.wait_for_text("#forecast", "PASS")


@solves("eventual")
def write_on_both_sides(page):
    page.click("#load")
    page.wait_for_text("#load", "Load on")
    page.move("isolate", "n1")
    page.speed(0.2)
    for node, value in (("n1", 71), ("n1", 72), ("n2", 73)):
        page.send("write", node, 0, value)
        page.wait_for_text(data(node), f"0:{value}, stamp")
    assert "met" not in page.texts("#goal")[0]
    page.move("heal")
    wait_until_met(page)
    assert [verdict == "FAIL" for verdict in page.cure("a CP store")["verdict"]] == [True, False]


@solves("two-phase-commit")
def crash_the_manager_at_a_vote(page):
    page.click('#steps [value="message vote"]')
    page.move("arm", "n1")
    page.speed(0.2)
    wait_until_met(page)
    assert len(page.texts(".cell.is-locked")) == 2
    page.wait_for_text(data("n2"), r"in doubt.*a0 → \d+")
    assert "locked" not in page.cure("TCC")["data now"][1]


@solves("tcc")
def lose_the_second_try(page):
    page.move("crash", "n3")
    page.send("transfer", "n1", "a0", "a1", 7)
    page.wait_for_text(data("n2"), r"reserved.*a0:\d+")
    page.wait_for_text('[data-node="n1"] .timeouts', "try timeout")
    page.speed(0.2)
    wait_until_met(page)


@solves("message-transaction")
def drop_the_outcome(page):
    page.click('#steps [value="message end"]')
    page.move("drop-next")
    page.wait_for_text('[data-node="n1"] .timeouts', "check-back")
    page.wait_for_text("#totals", "less than the 200")
    page.wait_for_text(data("n1"), r"half messages.*a\d \+\d+")
    page.speed(0.2)
    wait_until_met(page)


@solves("outbox")
def drop_the_confirmation(page):
    page.click("#load", '#steps [value="message delivered"]')
    page.move("drop-next")
    page.send("transfer", "n1", "a0", "a1", 7)
    page.wait_for_text(data("n1"), r"outbox.*a1 \+7")
    page.wait_for_text(data("n2"), r"inbox.*a1 \+7")
    page.speed(0.2)
    wait_until_met(page)
    page.wait_for_text("#totals", "200, as at the start")


@solves("paxos")
def propose_twice_at_once(page):
    page.click("#pause")
    page.send("propose", "n1", 7)
    page.send("propose", "n3", 8)
    page.click("#pause")
    page.wait_for_text(data("n2"), "promisedballot 1.n3")
    wait_until_met(page)
    page.wait_for_text(data("n2"), "accepted8 in ballot 1.n3")
    page.speed(0.2)
    page.wait_for_text("#timeline li", "n1: propose 7 → ok: value 8")


@solves("raft")
def write_to_a_deposed_leader(page):
    page.click("#load", "#pause")
    [leader] = wait_for(lambda: page.texts(".node.leader .name"))
    page.move("isolate", leader)
    page.send("write", leader, 0, 77)
    page.click("#pause")
    page.wait_for_text(f'[data-log="{leader}"] .cell:not(.is-committed)', "k0=77")
    page.speed(0.2)
    wait_for(lambda: set(page.texts(".node.leader .name")) - {leader})
    page.move("heal")
    wait_until_met(page)
    wait_for(lambda: not page.texts("#logs .cell:not(.is-committed)"))


def test_each_challenge_has_a_solution():
    assert set(SOLUTIONS) == {name for name in PATTERNS if load_pattern(name).challenge}


@pytest.mark.ci_rows(1)
@pytest.mark.thorough
@pytest.mark.parametrize("pattern", SOLUTIONS)
def test_the_challenge_is_met_on_a_page_that_needs_no_scrolling(pattern, browser):
    screen = {"width": 1366, "height": 768, "deviceScaleFactor": 1, "mobile": False}
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
    try:
        with playing(pattern) as player:
            page = Page(browser, player)
            assert page.texts("#goal") == [f"Challenge: {load_pattern(pattern).challenge.goal}"]
            SOLUTIONS[pattern](page)
            assert not page.texts(".is-refusal")
            overflowing = """return [document.documentElement, ...document.querySelectorAll(".card")]
                .filter((each) => each.scrollHeight > each.clientHeight || each.scrollWidth > each.clientWidth)
                .map((each) => each.innerText)"""
            assert browser.execute_script(overflowing) == []
    finally:
        browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})

"""The page, played with clicks and keys in a real browser."""

import re
import shutil
import tomllib
from pathlib import Path

import pytest

from chaosctl import api
from chaosctl.patterns import load_pattern
from chaosctl.recording.files.stored_run import read_run
from tests.play.hints import HINTS
from tests.play.player import EXAMPLES, Page, playing, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("no_errors_in_the_console")]

MARKUP = """
from chaosctl.node.event import Event
from chaosctl.node.pattern import Pattern
from chaosctl.patterns.replication.single import SINGLE


class Said(Event):
    words: str
    cells = {"<i>column</i>": "{words}"}


(Store,) = SINGLE.roles.values()


class Rude(Store):
    async def start(self):
        await super().start()
        self.emit(Said(words="<img src=x onerror=f()>"))

    def variables(self):
        return {}


RUDE = Pattern("rude", "<b>bold</b>", {"store": Rude}, SINGLE.workloads, SINGLE.checks, SINGLE.options)
"""


@pytest.mark.conformance
def test_after_a_crash_of_the_leader_another_node_leads_and_undo_takes_that_back(browser):
    with playing("raft-election") as player:
        page = Page(browser, player)
        [leader] = page.texts(".node.leader .name")
        page.press("c")
        page.wait_for_text("#timeline li", rf"{leader} \(leader\) crashes")
        page.speed(0.2)
        wait_for(lambda: set(page.texts(".node.leader .name")) - {leader})
        page.wait_for_text("#forecast", "PASS")
        page.click("#all-moves")

        page.move("pause", leader)
        page.wait_for_text("#notice", f"{leader} is down already")
        browser.refresh()
        page.wait_for_text("#faults", f"{leader} is down")

        page.click("#undo")
        wait_for(lambda: page.texts(".node.leader .name") == [leader] and not page.texts(".node.down"))
        stopped_s = float(page.wait_for_text("#clock", r"([\d.]+) s")[1])
        page.click("#step", "#step", "#step")
        wait_for(lambda: float(page.wait_for_text("#clock", r"([\d.]+) s")[1]) > stopped_s)
        page.click("#back", "#back", "#back", "#back")
        wait_for(lambda: float(page.wait_for_text("#clock", r"([\d.]+) s")[1]) < stopped_s)


@pytest.mark.conformance
def test_a_split_brain_shows_its_loss_and_becomes_a_red_test(browser):
    with playing("split-brain/no-quorum") as player:
        page = Page(browser, player)
        page.move("split", "n1", "n5")
        page.speed(0.2)
        page.wait_for_text("#alarm.is-raised", "n4 and n5 each claim to be leader")
        assert len(page.texts(".link.is-cut")) == 6

        player.post("time", action="stop", value=player.frame()["now_ns"] / 1e9)
        now_ns = wait_for(lambda: (frame := player.frame())["is_paused"] and frame["now_ns"])
        forecast = wait_for(lambda: (each := player.frame()["forecast"]) and each["time_ns"] == now_ns and each)
        page.wait_for_text("#forecast", re.escape(f"FAIL. {forecast['answer']}"))
        loss = page.wait_for_text("#forecast", r"\d+ acknowledged writes?")[0]
        page.click("#finish")
        page.wait_for_text("#command", "chaosctl run --simulate split-brain-played.toml")
        page.wait_for_text("#report", loss)
        code, report = player.result()
    assert code == 1
    assert loss in report
    assert api.run("split-brain-played.toml", simulate=True).verdict == "fail"


@pytest.mark.conformance
def test_a_crash_at_the_next_vote_leaves_participants_in_doubt_until_the_restart(browser):
    with playing("two-phase-commit", "--set", "workload.rate=10") as player:
        page = Page(browser, player)
        page.click('#steps [value="message vote"]')
        page.move("arm", "n1")
        page.speed(0.2)
        page.wait_for_text(".status", "in doubt for")
        assert page.texts(".node.down .name") == ["n1"]
        assert page.texts(".node.in-doubt")
        page.wait_for_text(".item", "in doubt")

        page.click("#faults button")
        page.run_until(lambda: not page.texts(".node.in-doubt"))
        page.click("#finish")
        assert player.result()[0] == 0
    [fault] = tomllib.loads(Path("two-phase-commit-played.toml").read_text())["faults"]
    assert (fault["when"], "duration" in fault) == ({"message": "vote"}, True)


@pytest.mark.conformance
def test_the_example_service_loses_writes_in_a_partition(browser):
    shutil.copytree(EXAMPLES / "kvd", "kvd")
    with playing("kvd/kvd.toml") as player:
        page = Page(browser, player)
        assert not browser.find_element("id", "undo").is_displayed()
        page.wait_for_text("#clients .answer", r"n1: (read|write) key \d.* → ok")
        page.move("isolate", "n1")
        wait_for(lambda: len(page.texts(".link.is-cut")) == 2)
        cut_ns = player.frame()["now_ns"]
        wait_for(lambda: sum(ok and time_ns > cut_ns for _, time_ns, ok in player.picture()["outcomes"]) > 60)
        page.move("heal")
        page.wait_for_text("#timeline", "isolate-n1. heals")
        page.click("#finish")
        page.wait_for_text("#result-verdict", "FAIL")
        code, report = player.result()
    assert code == 1
    assert "chaosctl run kvd/kvd-played.toml" in report
    saved = Path("kvd/kvd-played.toml").read_text()
    assert '"kvd.py"' in saved
    assert str(Path.cwd()) not in saved
    assert [fault["target"] for fault in tomllib.loads(saved)["faults"]] == ["n1"]


@pytest.mark.thorough
def test_what_a_node_says_is_no_markup(browser):
    Path("rude.py").write_text(MARKUP)
    with playing("rude.py", "--set", "system.nodes=1") as player:
        page = Page(browser, player)
        page.wait_for_text(".item", "<i>column</i>.*<img src=x")
        page.wait_for_text("#summary", "<b>bold</b>")
        assert not page.texts("img, i, #summary b")


@pytest.mark.conformance
def test_a_click_on_a_message_shows_its_content_and_can_drop_it(browser):
    with playing("paxos") as player:
        page = Page(browser, player)
        page.click("#pause")
        page.send("propose", "n1", 7)
        while not page.texts('.flight[data-type="prepare"]'):
            stopped = page.wait_for_text("#clock", r"[\d.]+ s")[0]
            page.click("#step")
            wait_for(lambda stopped=stopped: page.wait_for_text("#clock", r"[\d.]+ s")[0] != stopped)
        page.click('.flight[data-type="prepare"]:last-child')
        receiver = page.wait_for_text("#message-title", r"prepare, from n1 to (n\d)")[1]
        page.wait_for_text("#content", r'"ballot":\[1, "n1"\]')
        page.click("#drop")
        wait_for(lambda: page.texts(".flight.is-lost"))
        page.click("#pause")
        page.wait_for_text("#timeline li", "n1: propose 7 → ok: value 7")
        page.click("#finish")
        assert player.result()[0] == 0
    recording = read_run(api.run("paxos-played.toml", simulate=True, results="again").folder).recording
    assert {row.node for row in recording.events if row.event == "promised"} == {"n1", "n2", "n3"} - {receiver}


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize("pattern", ["split-brain", "raft", "two-phase-commit"])
def test_the_challenge_is_met_on_a_page_that_needs_no_scrolling(pattern, browser):
    screen = {"width": 1366, "height": 768, "deviceScaleFactor": 1, "mobile": False}
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
    try:
        with playing(pattern) as player:
            page = Page(browser, player)
            assert page.texts("#goal") == [f"Challenge: {load_pattern(pattern).challenge.goal}"]
            hint = HINTS[pattern]
            page.follow(hint.steps)
            page.wait_for_text("#goal", "Challenge met")
            page.wait_for_text("#forecast", hint.verdict.upper())
            if pattern == "raft":
                assert page.texts("#logs s, .item s"), "the overwritten value is still there"
            remedy, verdict = next(iter(hint.remedies.items()))
            assert list(page.cure(remedy)) == ["", "violation", "downtime", "cost"]
            page.wait_for_text("#forecast", verdict.upper())
            page.click("#close-cure")
            page.wait_for_text("#goal", "Challenge met")
            assert not page.texts(".is-refusal")
            overflowing = """return [document.documentElement, ...document.querySelectorAll(".card")]
                .filter((each) => each.scrollHeight > each.clientHeight || each.scrollWidth > each.clientWidth)
                .map((each) => each.innerText)"""
            assert browser.execute_script(overflowing) == []
    finally:
        browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})

"""The first screen of a run's page and of a comparison: what it shows, where, and in which colour. Times are in ms."""

import base64
import gzip
import re
from random import Random

import pytest
from selenium.webdriver.common.by import By

from chaosctl.reports.html import log, page
from chaosctl.reports.html.plots import Scale, availability_spans
from chaosctl.reports.html.tracks import tracks_of
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.reports.timeline.facts import facts_about_clients
from chaosctl.support.units import NS_PER_MS
from tests.analysis.metrics.run_builder import END_MS, RunBuilder

pytestmark = pytest.mark.xdist_group("browser")

SCALE = Scale(END_MS * NS_PER_MS)


def x_at(time_ms):
    return pytest.approx(SCALE.x(time_ms * NS_PER_MS), abs=0.002)


@pytest.fixture
def _laptop_screen(browser):
    screen = {"width": 1366, "height": 768, "deviceScaleFactor": 1, "mobile": False}
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
    yield
    browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})


@pytest.mark.conformance
@pytest.mark.usefixtures("_laptop_screen")
def test_a_split_brain_is_told_without_scrolling(open_page, simulated):
    browser = open_page(simulated("split-brain/no-quorum"))
    overview = browser.find_element(By.CLASS_NAME, "screen")
    assert overview.rect["y"] + overview.rect["height"] <= 768
    for words in ("FAIL", "partition", "writes lost", "downtime", "availability", "also leader", "latency"):
        assert words in overview.text

    partition = browser.find_element(By.CSS_SELECTOR, ".of-fault .bar").rect
    (track,) = (each for each in browser.find_elements(By.CSS_SELECTOR, ".track.of-damage") if "lost" in each.text)
    lost = track.find_elements(By.CLASS_NAME, "bar")
    assert partition["x"] <= lost[0].rect["x"] < lost[-1].rect["x"] <= partition["x"] + partition["width"]


@pytest.mark.thorough
@pytest.mark.usefixtures("_laptop_screen")
def test_with_few_requests_the_diagram_takes_the_place_of_the_plot(open_page, simulated):
    browser = open_page(simulated("paxos/duel"))
    assert not browser.find_elements(By.CLASS_NAME, "time-plot")
    assert browser.find_element(By.CLASS_NAME, "sequence").rect["y"] < 768 / 2


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("seed", range(5))
def test_availability_drops_exactly_while_requests_fail(seed):
    start_ms, end_ms = sorted(Random(seed).sample(range(500, END_MS - 500, 50), 2))
    builder = RunBuilder().fault(start_ms, end_ms)
    for at_ms in range(0, END_MS, 50):
        builder.call(at_ms, 5, "info" if start_ms <= at_ms < end_ms else "ok")
    before, outage, after = availability_spans(builder.recording, SCALE)
    assert (before.share, outage.share, after.share) == (1, 0, 1)
    assert (outage.x, after.x) == (x_at(start_ms), x_at(end_ms))


def test_a_second_track_of_leaders_lasts_only_while_two_nodes_lead(store):
    builder = RunBuilder().event(0, "n1", "became_leader", term=1).event(2000, "n2", "became_leader", term=2)
    first, second = tracks_of(store(builder.event(3000, "n1", "killed", role="runner")), None, SCALE)
    assert [(*bar.labels, bar.left) for bar in first.bars] == [("n1", x_at(0)), ("n2", x_at(3000))]
    assert [(*bar.labels, bar.left, bar.right) for bar in second.bars] == [("n2", x_at(2000), x_at(3000))]


@pytest.mark.thorough
def test_a_shortened_log_keeps_the_rows_around_faults_and_evidence(store, monkeypatch):
    monkeypatch.setattr(log, "MAX_ROWS", 60)
    builder = RunBuilder(event_captions={"ticked": "tick {number}"}).call(0, 5).fault(505, 508, targets=["n2"])
    for number in range(200):
        builder.event(10 * number, "n1", "ticked", number=number)
    check = {"result": "fail", "why": "wrong", "evidence": [{"text": "here", "time_ns": 1500 * NS_PER_MS}]}
    html = page.render(store(builder, {"verdict": "fail", "checks": {"own": check}}))
    rows = gzip.decompress(base64.b64decode(re.search(r'data-log="(.*?)"', html)[1])).decode()
    kept = set(map(int, re.findall(r'"text":"tick (\d+)', rows)))
    assert {49, 51, 149, 151} <= kept
    assert 100 not in kept


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize("calls_ms", [range(0, END_MS, 50), [*range(0, 1500, 50), 4000, 4500], range(0, 2500, 50)])
def test_table_bar_and_timeline_give_an_outage_the_same_length(store, calls_ms):
    builder = RunBuilder().fault(1000, 3000)
    for at_ms in calls_ms:
        builder.call(at_ms, 5, "info" if 1000 <= at_ms < 3000 else "ok")
    run = store(builder, {"verdict": "pass"})
    length = next(row[-1] for row in screen_of(run).table.rows if row[0] == "downtime")
    assert tracks_of(run, None, SCALE)[-1].bars[0].labels == [length]
    # The table also allows for a longer outage in a gap without requests, so only its upper bound may be higher.
    assert f" {length.partition('–')[0]}" in next(facts_about_clients(run)).text


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(("verdict", "as_expected"), [("fail", True), ("fail", False), ("unknown", False)])
def test_an_expected_verdict_has_a_tick(store, verdict, as_expected):
    html = page.render(store(RunBuilder().call(0, 5), {"verdict": verdict, "as_expected": as_expected}))
    assert ('class="pill pass">✓' in html) == as_expected

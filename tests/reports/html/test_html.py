"""A run's HTML page in a real browser: self-contained, accessible, and safe from node output.

The expected names and numbers come from `failed_run` in samples.py. Times are in milliseconds.

Selectors: `#operations` plots each operation by its latency, and `#availability` has a row per node.
"""

from pathlib import Path

import pytest
from msgspec.structs import replace
from selenium import webdriver
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.color import Color

from chaosctl.cli.report import report
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import Operation
from chaosctl.reports.screen.of_run import screen_of
from tests.analysis.metrics.run_builder import RunBuilder, make_run_info
from tests.reports.conftest import CUT_OFF
from tests.reports.samples import failed_run
from tests.waiting import wait_until

pytestmark = [pytest.mark.thorough, pytest.mark.xdist_group("browser")]

INJECTION = "</script><script>document.title='obeyed'</script><img src=x onerror=\"document.title='obeyed'\">"


def emulate_media(browser, scheme="light", media=""):
    features = [{"name": "prefers-color-scheme", "value": scheme}]
    browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"media": media, "features": features})


def test_the_page_begins_with_the_screen_in_which_only_a_failure_is_red(open_page, store):
    run = store(*failed_run())
    browser, screen = open_page(run), screen_of(run)
    first, _subject, answer, *_ = browser.find_element(By.TAG_NAME, "main").text.splitlines()
    assert (first, answer) == ("✗ FAIL by-hand", screen.answer)
    cells = browser.find_elements(By.CSS_SELECTOR, ".gate th")
    colours = [Color.from_string(cell.value_of_css_property("color")) for cell in cells]
    assert [each.red > each.green + 50 for each in colours] == [line.result == "fail" for line in screen.gate]


@pytest.mark.conformance
def test_rafts_table_of_states_fits_1280_pixels(open_page, simulated):
    browser = open_page(simulated("raft/crash"))
    assert browser.find_elements(By.CSS_SELECTOR, ".states .log")
    assert browser.execute_script(CUT_OFF) == []


def test_page_has_no_requests_or_console_errors(open_page, store):
    browser = open_page(store(*failed_run()))
    assert browser.execute_script("return performance.getEntriesByType('resource').length") == 0
    assert browser.get_log("browser") == []

    plot = browser.find_element(By.ID, "operations")
    first_check = browser.find_element(By.CLASS_NAME, "check")
    assert plot.location["y"] < first_check.location["y"]


def test_node_output_is_escaped(open_page, store):
    builder = RunBuilder()
    builder.recording.info = replace(builder.recording.info, nodes=("n1", INJECTION, "n3"))
    builder.event(0, INJECTION, "became_leader", term=1)
    builder.call(10, 5, "ok", node=INJECTION, value=INJECTION)
    builder.fault(20, 40, "crash", name=INJECTION, targets=[INJECTION])
    finding = {"text": INJECTION, "operations": [0], "time_ns": 10_000_000}
    check = {"result": "fail", "why": INJECTION, "evidence": [finding]}
    browser = open_page(
        store(builder, {"verdict": "fail", "why": INJECTION, "reasons": [INJECTION], "checks": {INJECTION: check}})
    )
    browser.find_element(By.CSS_SELECTOR, "[data-time]").click()
    wait_until(lambda: any(title.text for title in browser.find_elements(By.CLASS_NAME, "title")[:1]))
    assert INJECTION in browser.find_element(By.CLASS_NAME, "states").get_property("textContent")
    assert browser.title.endswith(": by-hand")
    assert INJECTION in browser.find_element(By.CLASS_NAME, "sentence").text
    assert not any("obeyed" in script.get_property("text") for script in browser.find_elements(By.TAG_NAME, "script"))
    assert browser.find_elements(By.TAG_NAME, "img") == []


def with_enough_for_charts(builder):
    for at_ms in range(5000, 6000, 100):
        builder.call(at_ms, 5)
    return builder


def test_outcomes_differ_in_shape(open_page, store):
    builder = RunBuilder().call(10, 5, "ok").call(20, 5, "fail:temporarily-unavailable").call(30, 5, "info")
    browser = open_page(store(with_enough_for_charts(builder)))
    points = [browser.find_element(By.CSS_SELECTOR, f"#operations .{kind} use") for kind in ("ok", "fail", "info")]
    paths = [browser.find_element(By.CSS_SELECTOR, point.get_dom_attribute("href")) for point in points]
    shapes = {path.get_attribute("d") for path in paths}
    assert len(shapes) == 3


def test_latency_has_a_logarithmic_axis(open_page, store):
    browser = open_page(store(with_enough_for_charts(RunBuilder().call(0, 1).call(200, 10).call(400, 100))))
    fast, middle, slow, *_ = (
        point.rect["y"] for point in browser.find_elements(By.CSS_SELECTOR, "#operations .ok use")
    )
    assert fast - middle == pytest.approx(middle - slow, abs=1)
    label = browser.find_element(By.XPATH, "//*[@class='latency-axis']/*[.='10 ms']").rect
    assert label["y"] < middle < label["y"] + label["height"]


def test_an_outage_shows_in_the_row_of_its_node(open_page, store):
    builder = RunBuilder().call(0, 5, "ok", node="n1").call(10, 5, "ok", node="n2").call(3000, 5, "info", node="n2")
    browser = open_page(store(with_enough_for_charts(builder)))
    browser.find_element(By.XPATH, "//summary[contains(., 'by node')]").click()
    rows = browser.find_elements(By.CSS_SELECTOR, ".track:has(.unavailable) > .track-name")
    assert [row.text for row in rows] == ["availability", "n2"]


def test_print_layout_fits_and_hides_controls(open_page, store):
    browser = open_page(store(*failed_run()))
    emulate_media(browser, media="print")
    widest = browser.execute_script(
        "const shown = [...document.querySelectorAll('main svg, main table')];"
        "return Math.max(...shown.map((e) => e.getBoundingClientRect().right))"
    )
    fits = widest <= browser.execute_script("return document.documentElement.clientWidth")
    controls = browser.find_element(By.CLASS_NAME, "controls").is_displayed()
    emulate_media(browser)
    assert fits
    assert not controls


def test_controls_are_reachable_by_tab(open_page, store):
    browser = open_page(store(*failed_run()))
    reached = set()
    for _ in range(60):
        webdriver.ActionChains(browser).send_keys(Keys.TAB).perform()
        reached.add(browser.execute_script("return document.activeElement.outerHTML.slice(0, 80)"))
    controls = browser.execute_script(
        "return [...document.querySelectorAll('button, summary, .wide, .scroll, .timeline')]"
        ".filter((e) => e.checkVisibility() && !e.closest('details:not([open]) > :not(summary)'))"
        ".filter((e) => e.matches('[tabindex], button, summary')).map((e) => e.outerHTML.slice(0, 80))"
    )
    assert controls
    assert set(controls) <= reached


def test_dark_mode_is_not_printed(open_page, store):
    browser = open_page(store(*failed_run()))
    backgrounds = []
    for media in ({"scheme": "light"}, {"scheme": "dark"}, {"scheme": "dark", "media": "print"}):
        emulate_media(browser, **media)
        backgrounds.append(browser.find_element(By.TAG_NAME, "body").value_of_css_property("background-color"))
    emulate_media(browser)
    assert backgrounds == ["rgba(255, 255, 255, 1)", "rgba(22, 24, 28, 1)", "rgba(255, 255, 255, 1)"]


@pytest.mark.conformance
@pytest.mark.processes
def test_large_run_stays_small_and_opens_quickly(open_page, browser):
    recording = Recording(make_run_info())
    for number in range(100_000):
        client = {"f": "read", "process": number % 20, "client": f"c{number % 20}", "node": "n1"}
        called = {"index": 2 * number, "time": 100_000 * number}
        outcome = "info" if number == 54_321 else "fail" if number % 7 == 2 else "ok"
        recording.operations += [
            Operation(**called, type="invoke", **client),
            Operation(index=2 * number + 1, time=called["time"] + 50_000, type=outcome, **client),
        ]
    browser.execute_cdp_cmd("Performance.enable", {"timeDomain": "threadTicks"})  # CPU time, however busy the machine.
    open_page(StoredRun(Path("somewhere"), {}, recording, None, None))
    metrics = browser.execute_cdp_cmd("Performance.getMetrics", {})["metrics"]
    browser.execute_cdp_cmd("Performance.disable", {})
    (load_s,) = (each["value"] for each in metrics if each["name"] == "TaskDuration")
    assert 0 < load_s < 3
    assert len(browser.page_source.encode()) < 5_000_000
    assert len(browser.find_elements(By.CSS_SELECTOR, "#operations .info use")) == 1, "a rare result is never dropped"
    assert "14,286 failed" in browser.find_element(By.CSS_SELECTOR, ".timeline:has(#operations) ~ figcaption").text


def test_page_is_saved_in_the_run_folder(store, capsys):
    run = store(*failed_run())
    report([str(run.folder)], as_html=True)
    assert capsys.readouterr().out.split() == [str(run.folder / "report.html")]
    assert (run.folder / "report.html").read_text().startswith("<!doctype html>")

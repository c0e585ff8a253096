"""The plots over time in a real browser: zooming them, their marks, and their legibility. Times are in milliseconds."""

import pytest
from selenium.webdriver import ActionChains
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

from chaosctl.reports.html import harms, log, plots
from tests.analysis.metrics.run_builder import END_MS, MS, RunBuilder
from tests.legibility import THEMES, flaws, screen
from tests.waiting import wait_until

pytestmark = [pytest.mark.thorough, pytest.mark.xdist_group("browser")]

OUTAGE_MS = (4000, 4200)
LOST_MS = (3800, 3900)

LISTEN = "document.addEventListener('zoom', ({ detail }) => { window.zoom = detail; })"
BOXES = """
const shown = [...document.querySelectorAll(arguments[0])].filter((element) => element.checkVisibility());
return shown.map((element) => ({ ...element.getBoundingClientRect().toJSON(), text: element.textContent }));
"""
COLOURS = """
const elements = [...document.querySelector(".time-plot").querySelectorAll(arguments[0])];
const styles = elements.map((element) => getComputedStyle(element, arguments[1]));
return styles.map((style) => `${style.backgroundColor} ${style.opacity}`);
"""


def crash_that_loses_writes():
    """Return a run with a short outage, before which two writes are lost."""
    builder = RunBuilder(pattern="", subject_kind="service", workload="key-value")
    builder.fault(*OUTAGE_MS, targets=["n1"])
    for at_ms in range(0, END_MS, 50):
        if at_ms in LOST_MS:
            builder.call(at_ms, 20, f="write", value=[at_ms, 1])
        else:
            outcome = "fail:crash" if OUTAGE_MS[0] <= at_ms < OUTAGE_MS[1] else "ok"
            builder.call(at_ms, 5, outcome, node="n2" if at_ms % 100 else "n1", value=[0, None])
    for key in LOST_MS:
        for node in ("n1", "n2", "n3"):
            builder.call(END_MS, 5, node=node, value=[key, None], final=True)
    return builder


@pytest.fixture
def page(open_page, store):
    browser = open_page(store(crash_that_loses_writes(), {"verdict": "pass"}))
    browser.execute_script(LISTEN)
    yield browser
    assert browser.get_log("browser") == []


def boxes(browser, selector):
    return browser.execute_script(BOXES, selector)


def shown_ms(browser):
    """Return the times that the page last announced, or None for the whole run."""
    zoom = browser.execute_script("return window.zoom")
    return zoom and (zoom["fromNs"] / MS, zoom["toNs"] / MS)


def pixel_of(browser, time_ms):
    """Return where the labels of the first axis say that a time is."""
    first, second, *_ = boxes(browser, ".time-axis > span")
    first_ms, second_ms = (1000 * float(tick["text"].removesuffix(" s")) for tick in (first, second))
    return first["x"] + (time_ms - first_ms) * (second["x"] - first["x"]) / (second_ms - first_ms)


def middle_of(box):
    return box["x"] + box["width"] / 2, box["y"] + box["height"] / 2


def move_mouse(browser, *places):
    """Press the button at the first place, and release it at the last."""
    events = [("mousePressed", places[0]), *(("mouseMoved", each) for each in places), ("mouseReleased", places[-1])]
    for kind, (x, y) in events:
        mouse = {"type": kind, "x": x, "y": y, "button": "left", "clickCount": 1}
        browser.execute_cdp_cmd("Input.dispatchMouseEvent", mouse)


def move_finger(browser, *places):
    for kind, (x, y) in [("touchStart", places[0]), *(("touchMove", each) for each in places)]:
        browser.execute_cdp_cmd("Input.dispatchTouchEvent", {"type": kind, "touchPoints": [{"x": x, "y": y}]})
    browser.execute_cdp_cmd("Input.dispatchTouchEvent", {"type": "touchEnd", "touchPoints": []})


def drag(browser, from_ms, to_ms, move=move_mouse):
    _, y = middle_of(boxes(browser, ".latency-plot")[0])
    move(browser, (pixel_of(browser, from_ms), y), (pixel_of(browser, to_ms), y))


def test_a_drag_zooms_all_plots_and_the_diagram_without_distorting_them(page):
    page.find_element(By.XPATH, "//summary[contains(., 'by node')]").click()
    page.execute_script("scrollTo(0, 0)")
    mark = boxes(page, "#operations .fail use")[0]
    drag(page, 4500, 3500)

    assert shown_ms(page) == pytest.approx((3500, 4500), abs=15)
    start, end = (pytest.approx(pixel_of(page, time_ms), abs=2) for time_ms in OUTAGE_MS)
    for selector in (".of-fault .bar", "#tracks .unavailable", "#availability .unavailable"):
        box = boxes(page, selector)[0]
        assert (box["left"], box["right"]) == (start, end), selector
    zoomed_mark = boxes(page, "#operations .fail use")[0]
    assert middle_of(zoomed_mark)[0] == start
    assert zoomed_mark["width"] == pytest.approx(mark["width"], abs=0.1)
    wait_until(lambda: page.find_element(By.CSS_SELECTOR, ".stepper .title").text)

    page.find_element(By.CSS_SELECTOR, "[data-zoom=reset]").click()
    assert shown_ms(page) is None
    assert boxes(page, "#operations .fail use")[0]["x"] == mark["x"]


def test_a_finger_zooms_on_a_phone(page):
    with screen(page, 390):
        drag(page, 3000, 6000, move_finger)
        assert wait_until(lambda: shown_ms(page)) == pytest.approx((3000, 6000), abs=50)


def test_keys_zoom_and_pan_the_focused_plot_and_nothing_else(page):
    with screen(page, 640):
        plot = page.find_element(By.CLASS_NAME, "timeline")
        for keys, expected_ms in [
            (Keys.RIGHT, None),
            ("+", (2500, 7500)),
            (Keys.RIGHT, (3750, 8750)),
            (Keys.LEFT * 9, (0, 5000)),
            ("+-", (0, 5000)),
            ("0", None),
        ]:
            plot.send_keys(keys)
            assert shown_ms(page) == expected_ms
        assert page.switch_to.active_element == plot
        assert page.execute_script("return scrollY") == 0
        assert not page.find_elements(By.CLASS_NAME, "is-stepping")

        ActionChains(page).send_keys("+" * 20).perform()
        ticks = [tick["text"] for tick in boxes(page, ".time-axis > span")]
        assert len(set(ticks)) == len(ticks) > 1, "even the highest zoom has an axis"


def test_a_lost_write_has_a_mark_that_names_it_and_leads_to_its_messages_or_their_command(
    open_page, store, monkeypatch
):
    monkeypatch.setattr(harms, "MAX_DRAWN", 1)
    page = open_page(store(crash_that_loses_writes(), {"verdict": "pass"}))
    marks = boxes(page, ".latency-plot .lost-writes use")
    assert [f"[{key},1]" in mark["text"] for key, mark in zip(LOST_MS, marks, strict=True)] == [True, True]
    assert not any("sent write" in point["text"] for point in boxes(page, "#operations use"))

    x, y = middle_of(marks[1])
    move_mouse(page, (x + 1, y + 8))
    assert "3900" in wait_until(lambda: boxes(page, ":target"))[0]["text"]

    page.execute_script("scrollTo(0, 0)")
    x, y = middle_of(marks[0])
    move_mouse(page, (x - 1, y + 8))
    assert "3800" in wait_until(lambda: page.find_element(By.CSS_SELECTOR, ".stepper .title").text)


@pytest.mark.conformance
def test_a_click_into_a_hollow_mark_draws_a_stale_read_and_not_the_point_beneath(open_page, simulated):
    browser = open_page(simulated("cap/eventual"))
    move_mouse(browser, middle_of(boxes(browser, ".latency-plot .stale-reads use")[-1]))
    wait_until(lambda: browser.find_element(By.CSS_SELECTOR, ".stepper .title").text)
    assert boxes(browser, "#stale-reads li:last-child [aria-current]")


def test_each_colour_of_a_bar_or_a_band_is_in_the_legend(page):
    for theme in THEMES:
        with screen(page, 390, theme):
            drawn = page.execute_script(COLOURS, ".shade", None) + page.execute_script(COLOURS, ".bar", "::before")
            legend = page.execute_script(COLOURS, ".swatch", None)
            assert set() < set(drawn) <= set(legend)


def test_only_a_point_whose_messages_are_in_the_page_invites_a_click(open_page, store, monkeypatch):
    monkeypatch.setattr(log, "MAX_ROWS", 40)
    browser = open_page(store(crash_that_loses_writes(), {"verdict": "pass"}))
    plot = browser.find_element(By.CLASS_NAME, "latency-plot")

    move_mouse(browser, middle_of(boxes(browser, "#operations use:not([data-operation])")[-9]))
    assert plot.value_of_css_property("cursor") != "pointer"
    move_mouse(browser, middle_of(boxes(browser, "#operations .fail [data-operation]")[0]))
    assert plot.value_of_css_property("cursor") == "pointer"
    wait_until(lambda: browser.find_element(By.CSS_SELECTOR, ".stepper .title").text)
    assert not boxes(browser, ".stepper .fold")


def test_thinned_points_show_the_time_that_they_stand_for(store, monkeypatch):
    monkeypatch.setattr(plots, "MAX_POINTS_PER_GROUP", 20)
    scale = plots.Scale(END_MS * MS)
    plot = plots.latency_plot(store(crash_that_loses_writes()), scale)
    points = [point for group in plot.groups for point in group.drawn]
    crowds = [crowd for group in plot.groups for crowd in group.crowds]
    assert plot.is_thinned
    assert max(len(group.drawn) for group in plot.groups) <= 20
    for at_ms in range(OUTAGE_MS[1], END_MS, 50):
        x = scale.x(at_ms * MS)
        assert any(point.x == x for point in points) or any(crowd.left <= x <= crowd.right for crowd in crowds)


def test_without_javascript_the_plot_is_drawn_and_offers_no_zoom(browser, open_page, store):
    browser.execute_cdp_cmd("Emulation.setScriptExecutionDisabled", {"value": True})
    try:
        open_page(store(crash_that_loses_writes()))
    finally:
        browser.execute_cdp_cmd("Emulation.setScriptExecutionDisabled", {"value": False})
    assert not boxes(browser, ".zoom")
    start = pytest.approx(pixel_of(browser, OUTAGE_MS[0]), abs=1)
    assert boxes(browser, ".of-fault .bar")[0]["x"] == start
    assert middle_of(boxes(browser, "#operations .fail use")[0])[0] == start


@pytest.mark.conformance
@pytest.mark.parametrize("experiment", ["split-brain/no-quorum", "raft/crash", "cap/eventual"])
def test_the_plots_are_legible_on_every_screen(open_page, simulated, experiment):
    browser = open_page(simulated(experiment))
    browser.execute_script(
        "document.querySelector('main').replaceChildren(...document.querySelectorAll('main style, .time-plot'))"
    )
    for width, theme in [(390, "dark"), (640, "light"), (1280, "dark")]:
        with screen(browser, width, theme):
            for key in "0+":
                browser.find_element(By.CLASS_NAME, "timeline").send_keys(key)
                assert flaws(browser) == []


@pytest.mark.conformance
def test_a_mark_stands_at_the_time_that_its_list_gives(open_page, simulated):
    browser = open_page(simulated("raft/disk-loss"))  # Its stale reads wait for up to a second.
    times_ms = [1000 * float(time["text"].split()[0]) for time in boxes(browser, "#stale-reads time")]
    marks = [middle_of(mark)[0] for mark in boxes(browser, ".latency-plot .stale-reads use")]
    assert marks
    assert marks == pytest.approx([pixel_of(browser, time_ms) for time_ms in times_ms], abs=2)

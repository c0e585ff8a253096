"""What a reader can do with the merged logs of a page, in a real browser."""

import pytest
from selenium import webdriver
from selenium.webdriver import Keys
from selenium.webdriver.common.by import By
from selenium.webdriver.support.select import Select

from tests.legibility import flaws, screen
from tests.reports.service_logs import ACCESS_LOG, CAUSE, logged

pytestmark = [pytest.mark.thorough, pytest.mark.xdist_group("browser")]

SHOWN_NODES = "return [...document.querySelectorAll('#logs p:not([hidden]) b')].map((b) => b.textContent).join('')"
CURSOR_IN_SIGHT = """
const cursor = document.querySelector("#logs .cursor"), { x, y } = cursor.getBoundingClientRect();
return document.elementFromPoint(x + 5, y + 5) === cursor ? parseFloat(cursor.textContent.slice(2)) : null;
"""


def test_logs_are_filtered_and_a_click_on_a_time_goes_there(open_page, store):
    browser = open_page(logged(store, [*ACCESS_LOG, CAUSE]))

    def find(selector):
        return browser.find_element(By.CSS_SELECTOR, selector)

    assert browser.execute_script(SHOWN_NODES) == "n2"
    find("#logs [type=search]").send_keys("[9900]")
    assert browser.execute_script(SHOWN_NODES) == "n1"
    assert "n1 crashes" in find("#logs .rows").text, "no filter hides a fault"

    find(".quotes a").click()
    assert browser.execute_script(CURSOR_IN_SIGHT) == 3
    find("#logs [type=checkbox]").click()
    assert browser.execute_script(SHOWN_NODES).count("n1") == len(ACCESS_LOG)

    chart = find("#tracks")
    browser.execute_script("arguments[0].scrollIntoView({ block: 'end' })", chart)
    axis = find(".time-plot .backdrop").rect
    offset = round(axis["x"] + 0.8 * axis["width"] - chart.rect["x"] - chart.rect["width"] / 2)  # From the middle.
    webdriver.ActionChains(browser, duration=0).move_to_element_with_offset(chart, offset, 0).click().perform()
    assert browser.execute_script(CURSOR_IN_SIGHT) == pytest.approx(8, abs=0.05)

    find("[data-time-ns='2000000000'] .to-logs").click()
    assert browser.execute_script(CURSOR_IN_SIGHT) == 2

    Select(find("#logs select")).select_by_visible_text("n2")
    assert browser.execute_script(SHOWN_NODES) == "n2"
    assert browser.get_log("browser") == []


def test_filters_combine_and_need_no_mouse(open_page, store):
    lines = [*ACCESS_LOG, CAUSE, (6000, "n3", "<b>Lag</b> -10+0 " + "x1" * 150), (6500, "n2", "lag -10+0 is over")]
    browser = open_page(logged(store, lines))

    def press(*keys):
        webdriver.ActionChains(browser).send_keys(*keys).perform()

    def count():
        return int(browser.find_element(By.CSS_SELECTOR, "#logs output").text.split()[0])

    browser.execute_script("document.querySelector('#logs [type=search]').focus()")
    press("LAG", Keys.ARROW_LEFT, Keys.ARROW_RIGHT, "</b> -10+0")  # Elsewhere, these keys step and zoom.
    assert (browser.execute_script(SHOWN_NODES), count()) == ("n3", 1)
    with screen(browser, 390, "dark"):
        assert flaws(browser) == []

    press(Keys.BACKSPACE * len("</b> -10+0"))
    assert count() == 2
    press(Keys.TAB, "n2")
    assert (browser.execute_script(SHOWN_NODES), count()) == ("n2", 1)
    press(Keys.ARROW_UP)
    assert count() == 0

    browser.find_element(By.CSS_SELECTOR, ".quotes a").send_keys(Keys.ENTER)
    assert browser.execute_script(CURSOR_IN_SIGHT) == 3
    assert browser.switch_to.active_element == browser.find_element(By.CSS_SELECTOR, "#logs .rows")
    assert count() == 3

    browser.find_element(By.CSS_SELECTOR, "#logs [type=checkbox]").send_keys(Keys.SPACE)
    assert count() == len(lines)
    browser.find_element(By.CSS_SELECTOR, "[data-time-ns='7000000000'] .to-logs").send_keys(Keys.ENTER)
    assert browser.execute_script(CURSOR_IN_SIGHT) == 7
    assert browser.get_log("browser") == []

"""What a reader can do with the merged logs of a page, in a real browser."""

import pytest
from selenium import webdriver
from selenium.webdriver.common.by import By
from selenium.webdriver.support.select import Select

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
    # The axis runs from 11 % to 99 % of the width, and the offset counts from the middle.
    offset = round(chart.rect["width"] * (0.11 + 0.88 * 0.8 - 0.5))
    webdriver.ActionChains(browser, duration=0).move_to_element_with_offset(chart, offset, 0).click().perform()
    assert browser.execute_script(CURSOR_IN_SIGHT) == pytest.approx(8, abs=0.05)

    find("[data-time-ns='2000000000'] .to-logs").click()
    assert browser.execute_script(CURSOR_IN_SIGHT) == 2

    Select(find("#logs select")).select_by_visible_text("n2")
    assert browser.execute_script(SHOWN_NODES) == "n2"
    assert browser.get_log("browser") == []

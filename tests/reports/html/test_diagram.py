"""What a reader can do with the sequence diagram of a page, in a real browser."""

import re
import shlex
from collections import Counter

import pytest
from selenium import webdriver
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.node.event import LOG_ENTRY
from chaosctl.reports.html import log
from chaosctl.reports.screen.of_run import screen_of
from tests.analysis.metrics.run_builder import RunBuilder
from tests.legibility import WIDTHS, flaws, screen
from tests.reports.html.steps import texts
from tests.waiting import wait_until

pytestmark = [pytest.mark.thorough, pytest.mark.xdist_group("browser")]

TABLE = """
const heads = [...document.querySelectorAll(".states thead th")].map((head) => head.textContent);
const cells = [...document.querySelectorAll(".states td")];
const name = (cell) => `${cell.parentNode.firstChild.textContent} ${heads[cell.cellIndex]}`;
const entries = (some) => Object.fromEntries(some.map((cell) => [name(cell), cell.textContent]));
return [entries(cells), entries(cells.filter((cell) => cell.querySelector("mark")))];
"""

WATCH_FOCUS = """
window.visited = [];
document.addEventListener("focusin", ({ target }) => visited.push(target));
const candidates = [...document.querySelectorAll("a[href], button, input, select, summary, [tabindex]")];
window.stops = candidates.filter((each) => each.tabIndex >= 0 && each.checkVisibility());
return stops.length;
"""

ASKED_ROW = """
const row = document.querySelector(".asked"), words = row.querySelector(".backing").getBoundingClientRect();
const frame = document.querySelector(".stepper .wide").getBoundingClientRect();
const isSeen = frame.left <= words.left && words.right <= frame.right && 0 <= words.top && words.bottom <= innerHeight;
return [`${row.querySelector(".words").getAttribute("x")} ${row.textContent}`, isSeen];
"""


def step_through(browser):
    """Give the diagram the focus, and press a key for each row. Return the cells, and the marked ones, after each."""
    browser.execute_script("document.querySelector('.stepper .wide').focus()")
    tables = []
    for _ in texts(browser):
        webdriver.ActionChains(browser, duration=0).send_keys(Keys.ARROW_DOWN).perform()
        tables.append(browser.execute_script(TABLE))
    return tables


def draw(browser, selector):
    """Click something that draws a part of the log, and return the words of its rows."""
    title = browser.find_element(By.CLASS_NAME, "title")
    before = title.text
    webdriver.ActionChains(browser, duration=0).click(browser.find_element(By.CSS_SELECTOR, selector)).perform()
    wait_until(lambda: title.text != before)
    return texts(browser)


def test_first_screen_has_the_failed_check_and_steps_through_a_transaction(open_page, simulated):
    browser = open_page(simulated("two-phase-commit/log-after-send"))
    gate, diagram = (browser.find_element(By.CSS_SELECTOR, name) for name in (".gate", ".sequence"))
    assert "atomic-commit" in gate.text
    assert gate.rect["y"] < diagram.rect["y"] < 768
    assert "in-doubt-time" in browser.find_element(By.TAG_NAME, "body").text

    tables = step_through(browser)
    marked = [changed for _, changed in tables]
    assert {"n2 branch": "prepared", "n3 branch": "prepared"} in marked
    assert {"n2 branch": "committed"} in marked
    assert {"n3 branch": "aborted"} in marked
    assert not any(cells["n1 decision"] == "commit" for cells, _ in tables), "that decision never reached the disk"

    browser.find_elements(By.CSS_SELECTOR, ".step")[2].click()
    assert len(texts(browser, ".step:not(.later)")) == 3
    browser.find_element(By.XPATH, "//button[.='Show all']").click()
    assert not texts(browser, ".later")


@pytest.mark.conformance
def test_the_page_opens_with_the_answer_of_the_terminal(open_page, simulated):
    run = simulated("split-brain/majority-quorum")
    assert screen_of(run).answer in open_page(run).find_element(By.TAG_NAME, "body").text


def test_play_steps_through_every_row_until_it_is_paused(open_page, simulated):
    browser = open_page(simulated("paxos/duel"))
    browser.execute_script(
        "window.setTimeout = (action) => { window.due = action; return 1; };"
        "window.clearTimeout = () => { window.due = null; };"
    )
    play_to_end = "let steps = 0; for (; window.due && steps < 999; steps++) window.due(); return steps;"
    button = browser.find_element(By.XPATH, "//button[.='Play']")
    button.click()
    assert button.text == "Pause"
    assert browser.execute_script(play_to_end) == len(texts(browser)) - 1
    assert (button.text, texts(browser, ".later")) == ("Play", [])

    button.click()
    button.click()
    assert browser.execute_script(play_to_end) == 0
    assert len(texts(browser, ".step:not(.later)")) == 1


def test_folds_open_to_what_they_count_and_acceptors_show_their_ballots(open_page, simulated, monkeypatch):
    monkeypatch.setattr("chaosctl.reports.sequence.diagram.ROWS", 8)
    browser = open_page(simulated("paxos/duel"))
    hidden = sum(int(re.search(r"\d+", text)[0]) for text in texts(browser, ".fold"))
    arrows = len(texts(browser, ".is-arrow"))
    assert hidden
    while folds := browser.find_elements(By.CLASS_NAME, "fold"):
        folds[0].send_keys(Keys.ENTER)
    assert len(texts(browser, ".is-arrow")) == arrows + hidden

    rows = texts(browser)
    at, value = next((at, match[1]) for at, text in enumerate(rows) if (match := re.match(r"sees value (\d) ", text)))
    browser.find_elements(By.CSS_SELECTOR, ".step")[at].click()
    cells, _ = browser.execute_script(TABLE)
    assert sum(cells[f"n{node} accepted"].endswith(f": {value}") for node in range(1, 4)) >= 2, "a majority of three"


def test_click_on_an_operation_of_the_first_diagram_draws_it_alone(open_page, simulated):
    browser = open_page(simulated("paxos/duel"))
    assert "propose 3" in texts(browser)
    rows = draw(browser, ".link .words")
    assert (rows[0], rows[-1]) == ("propose 1", "ok: value 3")
    assert "propose 3" not in rows


def test_crash_keeps_only_the_disk_and_a_new_entry_replaces_the_end_of_a_log(open_page, store):
    cells = {"voted": {"term": "{term}"}, "appended": {"log": LOG_ENTRY}, "committed": {"commit": "{index}"}}
    builder = RunBuilder(pattern="raft", event_cells=cells).call(1, 1).event(2, "n1", "voted", term=1, candidate="n2")
    for index in (1, 2, 3):
        builder.event(2 + index, "n1", "appended", index=index, term=1, before=1)
    builder.event(6, "n1", "committed", index=1).call(7, 1)
    builder.fault(10, 20, targets=["n1"]).event(10, "n1", "killed", role="runner")
    builder.event(30, "n1", "appended", index=2, term=4, before=1).call(40, 1)
    builder.fault(50, 60, targets=["n1"]).event(60, "n1", "started", role="runner", wiped=True)
    for row in builder.recording.events:
        row.durable = row.event != "committed"
    browser = open_page(store(builder))
    draw(browser, "[data-time]")
    seen = [
        tuple(cells[f"n1 {name}"] for name in ("status", "term", "log", "commit")) for cells, _ in step_through(browser)
    ]
    nothing = "\N{EN DASH}"
    # A log shows the term of each entry, and then its length.
    assert seen.index(("running", "1", "111 3", "1")) < seen.index(("down", "1", "111 3", nothing))
    assert ("running", "1", "14 2", nothing) in seen
    assert seen[-1] == ("running", nothing, nothing, nothing)


def with_many_writes(count):
    """Write the value N at N * 10 ms. n2 crashes between the writes 100 and 101."""
    builder = RunBuilder()
    for number in range(count):
        builder.call(10 * number, 5, f="write", value=number)
    return builder.fault(1006, 1008, targets=["n2"])


def test_a_line_of_the_timeline_or_an_operation_draws_its_part(open_page, store):
    browser = open_page(store(with_many_writes(200)))
    rows = draw(browser, "[data-time='1006000000']")
    assert rows.index("write 100") < rows.index("crash") < rows.index("write 101")
    while folds := browser.find_elements(By.CLASS_NAME, "fold"):
        folds[0].send_keys(Keys.ENTER)
    assert [text for text in texts(browser) if text.startswith("write")] == [f"write {n}" for n in range(200)]

    request, _answer = draw(browser, "#operations [data-operation^='398 ']")
    assert request == "write 199"


def test_beyond_its_bound_a_page_names_a_command_that_shows_the_rest(open_page, store, monkeypatch):
    monkeypatch.setattr(log, "MAX_ROWS", 40)
    run = store(with_many_writes(200))
    browser = open_page(run)

    def written_in(fold):
        output = CliRunner().invoke(app, shlex.split(fold.partition(": chaosctl ")[2])).stdout
        return {int(value) for value in re.findall(r"invoked +write (\d+)", output)}

    draw(browser, "[data-time='1006000000']")
    while folds := browser.find_elements(By.CSS_SELECTOR, ".fold[role]"):
        folds[0].send_keys(Keys.ENTER)
    drawn = {int(text.split()[1]) for text in texts(browser) if text.startswith("write")}
    before, after = map(written_in, texts(browser, ".fold"))
    assert 100 in drawn
    assert len(drawn) <= 20
    assert before | drawn | after == set(range(200))

    zoom(browser, {"fromNs": 1_500_000_000, "toNs": 1_519_000_000})
    assert not texts(browser)
    assert list(map(written_in, texts(browser, ".fold"))) == [{150, 151}]

    points = browser.find_elements(By.CSS_SELECTOR, "#operations [data-operation]")
    assert 0 < len(points) < 200
    for point in points:
        number = int(point.get_attribute("data-operation").split()[0]) // 2
        browser.execute_script("arguments[0].dispatchEvent(new MouseEvent('click', {bubbles: true}))", point)
        wait_until(lambda number=number: texts(browser, ".is-arrow, .fold") == [f"write {number}", f"ok: {number}"])


def zoom(browser, detail):
    title = browser.find_element(By.CLASS_NAME, "title")
    before = title.text
    browser.execute_script("document.dispatchEvent(new CustomEvent('zoom', {detail: arguments[0]}))", detail)
    wait_until(lambda: title.text != before)


def test_the_diagram_follows_a_zoom_there_and_back(open_page, store):
    browser = open_page(store(with_many_writes(200)))
    first = texts(browser)
    zoom(browser, {"fromNs": 500_000_000, "toNs": 519_000_000})
    assert texts(browser) == ["write 50", "ok: 50", "write 51", "ok: 51"]
    zoom(browser, None)
    assert texts(browser) == first


def test_keys_act_only_on_a_diagram_with_the_focus_and_no_redraw_loses_it(open_page, store):
    browser = open_page(store(with_many_writes(200)))

    def press(key):
        webdriver.ActionChains(browser, duration=0).send_keys(key).perform()

    def has_focus(selector):
        return browser.execute_script("return document.activeElement.matches(arguments[0])", selector)

    browser.execute_script("document.querySelector('.stepper').scrollIntoView()")
    press(Keys.ARROW_RIGHT)
    assert not texts(browser, ".current")

    draw(browser, "[data-time='1006000000']")
    browser.execute_script("document.querySelector('.fold[role]').focus()")
    with screen(browser, 640):
        assert has_focus(".fold")
    press(Keys.ENTER)
    press(Keys.ARROW_DOWN)
    assert texts(browser, ".current")
    for action in ("operation", "first"):  # Each hides its own button.
        browser.find_element(By.CSS_SELECTOR, f"[data-action={action}]").send_keys(Keys.ENTER)
        wait_until(lambda: has_focus(".stepper .wide"))


@pytest.mark.conformance
def test_hiding_heartbeats_keeps_replication_and_showing_them_keeps_open_folds(open_page, simulated):
    browser = open_page(simulated("raft/crash"))
    lines = browser.find_elements(By.CSS_SELECTOR, "[data-time]")
    elected_ns = [line.get_attribute("data-time") for line in lines if "becomes leader" in line.text][-1]
    draw(browser, f"[data-time='{elected_ns}']")
    after_election = texts(browser, ".asked ~ .step")
    first_commit = next(at for at, text in enumerate(after_election) if "commit" in text)
    assert any(text.startswith("append entries") for text in after_election[:first_commit])

    browser.find_elements(By.CSS_SELECTOR, ".fold[role]")[0].send_keys(Keys.ENTER)
    without = texts(browser)
    checkbox = browser.find_element(By.CSS_SELECTOR, ".heartbeats input")
    checkbox.click()
    assert Counter(texts(browser)) > Counter(without)
    checkbox.click()
    assert texts(browser) == without


@pytest.mark.conformance
@pytest.mark.parametrize("theme", ["dark", "light"])
@pytest.mark.parametrize("width", WIDTHS)
@pytest.mark.parametrize("name", ["split-brain/no-quorum", "raft/crash"])
def test_the_page_stays_legible_while_the_reader_steps(open_page, shipped, width, theme):
    browser = open_page(shipped)
    with screen(browser, width, theme):
        draw(browser, "[data-time]")
        assert flaws(browser) == []
        browser.find_element(By.CSS_SELECTOR, "[data-action=step]").click()
        assert flaws(browser, ignore=["faint"]) == [], "the rows after the current one fade on purpose"


def test_a_phone_scrolls_the_diagram_and_not_the_page(open_page, store):
    browser = open_page(store(RunBuilder(nodes=7).call(0, 5).fault(10, 20, targets=["n7"])))
    browser.execute_cdp_cmd(
        "Emulation.setDeviceMetricsOverride", {"width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": False}
    )
    browser.refresh()
    page_fits, scrolled = browser.execute_script(
        "const page = document.documentElement, frame = document.querySelector('.stepper .wide');"
        "frame.scrollLeft = 1000; return [page.scrollWidth <= page.clientWidth, frame.scrollLeft]"
    )
    browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})
    assert page_fits
    assert scrolled > 200


def test_tab_leads_through_a_whole_report_that_has_a_fold_and_back(open_page, simulated):
    browser = open_page(simulated("split-brain/no-quorum"))
    assert browser.find_elements(By.CSS_SELECTOR, ".fold[tabindex]")
    count = browser.execute_script(WATCH_FOCUS)
    forwards = webdriver.ActionChains(browser, duration=0).send_keys(Keys.TAB * count)
    forwards.key_down(Keys.SHIFT).send_keys(Keys.TAB * (count - 1)).key_up(Keys.SHIFT).perform()
    visited = browser.execute_script("return visited.map((each) => stops.indexOf(each))")
    assert visited == [*range(count), *reversed(range(count - 1))]


@pytest.mark.conformance
@pytest.mark.parametrize(("name", "leader"), [("split-brain/no-quorum", "n5"), ("raft/disk-loss", "n3")])
def test_the_last_leader_still_leads_during_the_final_reads(open_page, simulated, name, leader):
    browser = open_page(simulated(name))
    cells, _ = browser.execute_script(TABLE)
    assert [cell for cell, value in cells.items() if value == "leader"] == [f"{leader} status"]

    end_ns = simulated(name).recording.info.end_ns
    zoom(browser, {"fromNs": end_ns + 1, "toNs": 2 * end_ns})
    cells, _ = browser.execute_script(TABLE)
    assert cells[f"{leader} status"] == "leader"


@pytest.mark.conformance
def test_each_line_of_the_timeline_marks_a_row_of_its_own_which_a_phone_shows(open_page, simulated):
    browser = open_page(simulated("split-brain/no-quorum"))
    lines = browser.find_elements(By.CSS_SELECTOR, ".facts button")
    times = [line.get_attribute("data-time") for line in lines]
    assert max(Counter(times).values()) >= 3
    rows = []
    with screen(browser, 390):
        for number in range(1, len(lines) + 1):
            draw(browser, f".facts button:nth-child({number})")
            row, is_seen = browser.execute_script(ASKED_ROW)
            assert is_seen, row
            rows.append(row)
    assert len(set(rows)) == len(lines)


@pytest.mark.conformance
def test_hiding_the_operations_of_clients_leaves_the_election(open_page, simulated):
    browser = open_page(simulated("split-brain/no-quorum"))
    all_rows = draw(browser, "[data-kind=leads][data-nodes*=n4]")
    assert texts(browser, ".link")
    checkbox = browser.find_element(By.CSS_SELECTOR, ".operations input")
    checkbox.send_keys(Keys.SPACE)
    assert not texts(browser, ".link")
    assert "becomes leader" in texts(browser, ".asked")[0]
    assert any(text.startswith("announce leader") for text in texts(browser))
    checkbox.send_keys(Keys.SPACE)
    assert texts(browser) == all_rows

    checkbox.send_keys(Keys.SPACE)
    draw(browser, "#lost-writes button")
    assert texts(browser, ".link"), "the reader has asked for this operation"

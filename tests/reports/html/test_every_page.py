"""Each kind of page can be read on any screen, and used with the keyboard alone. The pages show stored results."""

import shlex
from contextlib import chdir
from pathlib import Path

import pytest
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.common.by import By
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.recording.migration import FORMAT_VERSION
from tests.cli.commands import chaosctl, stdout_of
from tests.legibility import THEMES, WIDTHS, flaws, screen
from tests.recording.stored.archives import unpack
from tests.waiting import wait_until

pytestmark = [pytest.mark.thorough, pytest.mark.xdist_group("browser")]

PAGES = {
    "raft": "raft/latest/report.html",
    "shrunk": "lost-writes/latest/report.html",
    "counterexample": "verified/latest/report.html",
    "processes": "processes/latest/report.html",
    "service": "service/latest/report.html",
    "application": "application/latest/report.html",
    "sweep": "swept/sweep/sweep.html",
    "failed sweep": "swept-failed/sweep/sweep.html",
    "explore": "explored/explore/explore.html",
    "verify": "verified/verify/verify.html",
    "compare": "compare/latest/compare.html",
    "review": "reviewed/latest/review.html",
    "index": "index.html",
}

UNFOLD = "for (const fold of document.querySelectorAll('details')) fold.open = true"
SCROLLS_WITHOUT_FOCUS = """
const scrolls = (box) => /auto|scroll/.test(getComputedStyle(box).overflow)
  && (box.scrollWidth > box.clientWidth + 1 || box.scrollHeight > box.clientHeight + 1);
const boxes = [...document.querySelectorAll("main *")].filter(scrolls);
return boxes.filter((box) => box.tabIndex < 0 && !box.querySelector("button, a[href]")).map((box) => box.className);
"""


@pytest.fixture(scope="module")
def all_pages(tmp_path_factory):
    """Return a results folder with a page of each kind. Its index also has a history, and an error of several lines."""
    with chdir(tmp_path_factory.mktemp("pages")):
        unpack(FORMAT_VERSION)
        Path("bad.toml").write_text("nonsense = 1\n")
        chaosctl("run --simulate bad.toml --html")
        return Path("results").resolve()


@pytest.fixture
def open_search(browser, tmp_path, monkeypatch):
    """Return a function that writes the page of a stored search, and opens it."""
    monkeypatch.chdir(tmp_path)
    unpack(FORMAT_VERSION)
    for folder in Path("results").glob("*/"):
        if folder.name not in ("explored", "verified"):
            folder.rename(folder.name)  # The index would read it.

    def load(folder):
        page = Path(stdout_of(f"report {folder} --html").split()[0])
        browser.get_log("browser")
        browser.get(page.resolve().as_uri())
        return browser

    return load


def follow_by_keyboard(browser, link):
    """Press Tab until a link has the focus, and then Enter."""
    target = link.get_attribute("href")
    for _ in browser.find_elements(By.CSS_SELECTOR, "a, summary, [tabindex]"):
        if browser.switch_to.active_element != link:
            ActionChains(browser).send_keys(Keys.TAB).perform()
    ActionChains(browser).send_keys(Keys.ENTER).perform()
    wait_until(lambda: browser.current_url == target)


@pytest.mark.conformance
@pytest.mark.parametrize("width", WIDTHS)
@pytest.mark.parametrize("kind", PAGES)
def test_a_page_is_legible_and_what_scrolls_takes_the_focus(browser, all_pages, kind, width):
    browser.get_log("browser")
    browser.get((all_pages / PAGES[kind]).as_uri())
    browser.execute_script(UNFOLD)
    for theme in THEMES:
        with screen(browser, width, theme):
            assert flaws(browser) == []
            assert browser.execute_script(SCROLLS_WITHOUT_FOCUS) == []
    assert browser.get_log("browser") == []


@pytest.mark.conformance
def test_the_lines_of_an_error_stay_apart_in_the_index(browser, all_pages):
    browser.get((all_pages / "index.html").as_uri())
    assert "1 | nonsense = 1" in map(str.strip, browser.find_element(By.CLASS_NAME, "entry").text.splitlines())


@pytest.mark.conformance
@pytest.mark.parametrize(("folder", "run_count"), [("results/explored/explore", 2), ("results/verified/verify", 1)])
def test_a_search_leads_to_each_of_its_runs_and_back(open_search, folder, run_count):
    browser = open_search(folder)
    search_url = browser.current_url
    violated = browser.find_element(By.CSS_SELECTOR, ".gate .fail th").text.split()[-1]
    assert browser.find_elements(By.CSS_SELECTOR, ".steps tr")
    assert len({item.text for item in browser.find_elements(By.CSS_SELECTOR, "main li")}) == run_count
    with screen(browser, 390, "dark"):
        assert flaws(browser) == []

    for number in range(run_count):
        follow_by_keyboard(browser, browser.find_elements(By.CSS_SELECTOR, "main li a")[number])
        assert violated in browser.find_element(By.CLASS_NAME, "gate").text
        assert browser.find_elements(By.CSS_SELECTOR, ".sequence .step")
        follow_by_keyboard(browser, browser.find_elements(By.CSS_SELECTOR, "nav a")[1])
        assert browser.current_url == search_url

    follow_by_keyboard(browser, browser.find_element(By.CSS_SELECTOR, "nav a"))
    assert search_url in [link.get_attribute("href") for link in browser.find_elements(By.CSS_SELECTOR, ".entry a")]
    assert browser.get_log("browser") == []


@pytest.mark.conformance
@pytest.mark.parametrize(
    "command",
    [
        "explore paxos/no-fault --seeds 2",
        "verify paxos/no-fault --set verify.operations=1 --set verify.timers=0 --set verify.crashes=0",
        "verify raft/crash --time 1s",
        "compare cap/multi-paxos cap/eventual --seeds 2",
        "compare raft/crash --seeds 1 --vary system.nodes=1,3,5 --vary workload.rate=10,20,30",
        "sweep split-brain/no-quorum --seeds 7",
    ],
)
def test_the_page_of_a_new_search_is_legible(browser, tmp_path, command):
    result = CliRunner().invoke(app, [*shlex.split(command), "--html", "--workers", "1", "--results", str(tmp_path)])
    browser.get(Path(result.stderr.splitlines()[-1]).as_uri())
    browser.execute_script(UNFOLD)
    assert browser.find_element(By.CSS_SELECTOR, "nav a").get_attribute("href") == (tmp_path / "index.html").as_uri()
    for width in WIDTHS:
        with screen(browser, width):
            assert flaws(browser) == []
            assert browser.execute_script(SCROLLS_WITHOUT_FOCUS) == []

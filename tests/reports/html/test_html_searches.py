"""The HTML pages of `compare`, `sweep` and `explore`, in a real browser."""

import json
import re
from pathlib import Path

import pytest
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.reports.html.compare_page import compare_page
from chaosctl.search.compare.document import as_document
from tests.cli.commands import chaosctl
from tests.conftest import SHORT_PAXOS
from tests.legibility import flaws, screen
from tests.reports.conftest import CUT_OFF
from tests.search.compare.comparisons import comparison_of, make_result

pytestmark = [pytest.mark.thorough, pytest.mark.xdist_group("browser")]

MISSES_THRESHOLD = f"""{SHORT_PAXOS}[[expect.thresholds]]
metric = "latency-p99"
max = 0.000001
"""

REVIEW = """
workload = { rate = 10, timeout = "500ms" }
faults = [{ name = "n1-crash", kind = "crash", target = "n1", duration = "30m", per_year = 4 }]
designs.one.system.pattern = "single"
designs.three.system.pattern = "quorum-register"
"""

FAILOVER = """
system = { pattern = "primary-backup", options = { mode = "synchronous", failover = "automatic" } }
faults = [{ kind = "crash", target = "primary", at = "1s", duration = "1s" }]
expect.thresholds = ["downtime < 500ms"]
"""

ALL_METRICS = """
const rows = [...document.querySelectorAll("#all-metrics tr")];
return rows.map((row) => [...row.cells].map((cell) => (cell.querySelector("b") ?? cell).textContent));
"""

HIDDEN_AT_LAST_VALUE = """
const table = document.querySelector("#all-metrics table");
const row = [...table.rows].at(-1);
row.lastElementChild.scrollIntoView({ block: "end", inline: "end" });
const isSeen = (cell) => {
  const { x, y, width, height } = cell.getBoundingClientRect();
  return cell.contains(document.elementFromPoint(x + width / 2, y + height / 2));
};
const cells = [row.lastElementChild, row.firstElementChild, table.rows[0].lastElementChild];
return cells.filter((cell) => !isSeen(cell)).map((cell) => cell.textContent);
"""


@pytest.fixture
def open_page_of(browser, tmp_path):
    """Return a function that runs a command with --html, and opens its page."""

    def invoke(command, *options, experiment=MISSES_THRESHOLD):
        file = tmp_path / "ask.toml"
        file.write_text(experiment)
        arguments = [command, str(file), "--html", "--json", "--results", str(tmp_path / "results"), *options]
        result = CliRunner().invoke(app, arguments)
        assert json.loads(result.stdout), "the page's path is on stderr, and stdout is the document alone"
        page_path = result.stderr.strip().splitlines()[-1]

        browser.get_log("browser")  # Reading the console's log clears it.
        browser.get(f"file://{page_path}")
        assert browser.get_log("browser") == [], "the page loads without errors"
        assert browser.execute_script(CUT_OFF) == []
        return browser

    return invoke


def test_comparison_has_table_and_plots(open_page_of):
    browser = open_page_of("compare", "--vary", "system.nodes=3,5,1", "--seeds", "6")
    assert any("nodes=5" in line.text for line in browser.find_elements(By.CSS_SELECTOR, ".gate .fail"))
    assert len(browser.find_elements(By.CSS_SELECTOR, ".lines .median")) >= 2
    headings, *rows = browser.execute_script(ALL_METRICS)
    assert headings == ["", "nodes=3", "nodes=5", "nodes=1"]
    [messages] = [row[1:] for row in rows if row[0] == "messages-per-operation"]
    assert float(messages[2]) < float(messages[0]) < float(messages[1])
    with screen(browser, 390, "dark"):
        assert flaws(browser) == []
        assert browser.execute_script(CUT_OFF) == []

    browser.find_elements(By.PARTIAL_LINK_TEXT, "seed")[1].click()
    assert "5 nodes" in browser.find_element(By.CLASS_NAME, "subtitle").text


def test_sixteen_variants_fit_1280_pixels(browser, tmp_path):
    comparison = comparison_of(*([make_result(0, throughput__all=100_000 + number)] for number in range(16)))
    file = tmp_path / "compare.html"
    file.write_text(compare_page(as_document(comparison), tmp_path), encoding="utf-8")
    browser.get(file.as_uri())
    assert flaws(browser) == []
    cells = browser.find_elements(By.CSS_SELECTOR, ".screen .numbers tbody td")
    assert [cell.text for cell in cells] == [f"{100_000 + number}/s" for number in range(16)]


def test_the_last_of_all_metrics_is_seen_with_the_names_of_its_metric_and_its_variant(browser, tmp_path):
    metrics = {f"throughput__{phase}": 100_000 for phase in ("before", "faults", "after", "all")}
    metrics |= {f"availability__{phase}": 1 for phase in ("before", "faults", "after", "all")}
    comparison = comparison_of(*([make_result(0, **metrics)] for _ in range(8)))
    file = tmp_path / "compare.html"
    file.write_text(compare_page(as_document(comparison), tmp_path), encoding="utf-8")
    browser.get(file.as_uri())
    for width in (390, 640):
        with screen(browser, width, height=180):
            assert browser.execute_script(HIDDEN_AT_LAST_VALUE) == []


def test_sweep_shows_failures_and_metrics(open_page_of):
    browser = open_page_of("sweep", "--seeds", "4", "--workers", "1")
    assert "4 of 4" in browser.find_element(By.CLASS_NAME, "sentence").text
    assert "latency-p99" in browser.find_element(By.CSS_SELECTOR, "table.gate").text
    assert "availability" in browser.find_element(By.CSS_SELECTOR, "table.numbers").text
    browser.find_element(By.LINK_TEXT, "seed 0").click()
    assert browser.find_elements(By.ID, "operations")


def test_exploration_says_what_it_has_tried(open_page_of):
    browser = open_page_of("explore", "--seeds", "2", "--workers", "1")
    assert "single fault" in browser.find_element(By.CSS_SELECTOR, "table.gate").text


@pytest.mark.conformance
def test_each_cell_of_a_review_opens_its_run_even_on_a_phone(open_page_of):
    browser = open_page_of("compare", experiment=REVIEW)
    phone = {"width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": False}
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", phone)
    right_edges = [cell.rect["x"] + cell.rect["width"] for cell in browser.find_elements(By.CSS_SELECTOR, "tbody td")]
    browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})
    assert max(right_edges) <= phone["width"]

    review_url = browser.current_url
    links = [link.get_attribute("href") for link in browser.find_elements(By.CSS_SELECTOR, "tbody td a")]
    for link, pattern in zip(links, ("single", "quorum-register"), strict=True):
        browser.get(link)
        assert browser.find_element(By.CLASS_NAME, "subtitle").text.startswith(pattern)
        assert browser.find_elements(By.CSS_SELECTOR, "nav a")[1].get_attribute("href") == review_url


@pytest.mark.conformance
def test_a_cell_without_a_recorded_run_leads_to_the_command_that_writes_its_page(browser):
    Path("review.toml").write_text(REVIEW)
    chaosctl("compare review.toml --workers 1")
    chaosctl("report --html")
    browser.get(Path("results/review/latest/review.html").resolve().as_uri())
    browser.find_elements(By.CSS_SELECTOR, "tbody td a")[1].send_keys(Keys.ENTER)
    command = browser.find_element(By.CSS_SELECTOR, ":target code").text
    chaosctl(f"{command.removeprefix('chaosctl ')} --html --results cell")
    [page] = Path("cell").glob("*/latest/report.html")
    assert "quorum-register" in page.read_text(encoding="utf-8")


@pytest.mark.conformance
def test_a_sweep_has_one_worst_run_although_its_ranges_overlap(open_page_of):
    options = ("--seeds", "8", "--workers", "1", "--set", "system.options.failure_timeout=420ms")
    browser = open_page_of("sweep", *options, experiment=FAILOVER)
    kept = browser.find_element(By.CSS_SELECTOR, "main li a").text
    assert re.findall(r"(seed \d+) for downtime", browser.find_element(By.TAG_NAME, "main").text) == [kept]
    assert browser.find_element(By.CSS_SELECTOR, "#failed-seeds a").text == kept


@pytest.mark.conformance
def test_close_values_and_long_names_of_variants_stay_legible(open_page_of):
    values = "system.options.failure_timeout=100ms,110ms,150ms,200ms,250ms,300ms,900ms"
    browser = open_page_of("compare", "--vary", values, "--seeds", "1", "--workers", "1", experiment=FAILOVER)
    for width in (390, 701, 1280):
        with screen(browser, width):
            assert flaws(browser) == []

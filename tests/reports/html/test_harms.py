"""A page lists each lost write and stale read, and leads from each to its messages."""

import html
import re
import shlex

import pytest
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.recording.semantics import Semantics
from chaosctl.reports.details.anomalies import found_anomalies
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.html import harms, log, page
from tests.analysis.metrics.run_builder import RunBuilder
from tests.reports.html.steps import texts
from tests.waiting import wait_until

pytestmark = [pytest.mark.thorough, pytest.mark.xdist_group("browser")]


def entries(text, metric):
    return re.findall(rf'<li id="{metric}-\d+".*?</li>', text, re.DOTALL)


def with_lost_additions(count, **info):
    """Add the value N to a set at N * 10 ms. The final read has none of them."""
    builder = RunBuilder(workload="g-set", semantics=Semantics.with_usual_names("set", is_keyed=False), **info)
    for number in range(count):
        builder.call(10 * number, 5, f="add", value=number)
    builder.fault(1006, 1008, targets=["n2"])
    for node in builder.recording.info.nodes:
        builder.call(9000, 5, node=node, value=[], final=True)
    return builder


@pytest.mark.conformance
@pytest.mark.parametrize(
    "name",
    [
        "split-brain/no-quorum",
        "primary-backup/asynchronous",
        "eventual/partition",
        "eventual/set-partition",
        "eventual/counter-partition",
        "eventual/no-tombstones",
        "quorum-register/r1-w1",
        "txn-store/stale-replica",
        "base/replicated",
    ],
)
def test_a_list_is_as_long_as_its_figure_which_links_to_it(shipped):
    text = page.render(shipped)
    lost, stale = overall_value(shipped, "lost-writes"), overall_value(shipped, "stale-reads")
    counts = {"lost-writes": lost.value if lost else 0, "stale-reads": round(stale.value * stale.samples)}
    assert any(counts.values())
    for metric, count in counts.items():
        listed = entries(text, metric)
        assert len(listed) == count
        assert all("<button" in entry for entry in listed[:100])
        assert all("--transcript" in entry for entry in listed[100:])
        assert (f'href="#{metric}"' in text) == (f'id="{metric}"' in text) == bool(count)
    gate = re.search(r'<table class="gate">.*?</table>', text, re.DOTALL)[0]
    if any(each.check and each.counted_as == "lost-writes" for each in found_anomalies(shipped)):
        assert 'href="#lost-writes"' in gate


def test_the_messages_that_a_broker_lost_are_named(store):
    builder = RunBuilder().call(0, 5).fault(25, 26, targets=["n3"])
    for number in (1, 2, 3):
        builder.event(10 * number, "n1", "message_acknowledged", message=f"c1-{number}", consumer="n2")
    builder.event(40, "n2", "absorbed", message="c1-3")
    listed = entries(page.render(store(builder)), "lost-writes")
    assert [re.search(r"c1-\d", entry)[0] for entry in listed] == ["c1-1", "c1-2"]


def test_an_entry_beyond_the_first_hundred_has_a_command_that_prints_its_write(store):
    listed = entries(page.render(store(with_lost_additions(150))), "lost-writes")
    assert len(listed) == 150
    for number in (100, 149):
        command = html.unescape(re.search(r"<code>chaosctl (.*)</code>", listed[number])[1])
        assert re.search(rf"invoked +add {number}\b", CliRunner().invoke(app, shlex.split(command)).stdout)


@pytest.mark.parametrize("subject_kind", ["pattern", "service"])
def test_the_first_entries_are_drawn_even_if_the_page_has_no_room_for_their_time(
    open_page, store, monkeypatch, subject_kind
):
    monkeypatch.setattr(log, "MAX_ROWS", 40)
    browser = open_page(store(with_lost_additions(150, subject_kind=subject_kind, paging="none")))
    for number in (0, 99):
        button = browser.find_element(By.CSS_SELECTOR, f"#lost-writes-{number + 1} button")
        button.send_keys(Keys.ENTER)
        wait_until(lambda number=number: texts(browser, ".is-arrow, .fold") == [f"add {number}", f"ok: {number}"])


@pytest.mark.conformance
def test_an_entry_outside_the_log_has_the_same_messages_as_within_it(open_page, simulated, monkeypatch):
    monkeypatch.setattr(harms, "MAX_DRAWN", 5)
    drawings = []
    for max_rows in (100_000, 100):
        monkeypatch.setattr(log, "MAX_ROWS", max_rows)
        browser = open_page(simulated("split-brain/no-quorum"))
        browser.find_element(By.CSS_SELECTOR, "#lost-writes-5 button").click()
        wait_until(lambda browser=browser: browser.find_element(By.CLASS_NAME, "title").text)
        drawings.append(texts(browser))
    assert drawings[0] == drawings[1]
    assert any(text.startswith("append") for text in drawings[0])

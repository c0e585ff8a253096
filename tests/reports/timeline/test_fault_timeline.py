"""The timeline of a service has one entry for each step, in every format. Times are in milliseconds."""

import re
from html import unescape

import pytest
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

from chaosctl.analysis.findings.result import Rank
from chaosctl.reports.html import page
from chaosctl.reports.sequence.of_run import diagram_of
from chaosctl.reports.timeline.by_fault import MAX_ENTRIES, fault_timeline_of
from tests.analysis.metrics.run_builder import MS, RunBuilder
from tests.legibility import WIDTHS, flaws, screen
from tests.reports.samples import HOSTILE_TEXT
from tests.waiting import wait_until

SERVICE = {"pattern": "", "workload": "key-value", "subject_kind": "service", "recovery_timeout_ns": 5000 * MS}
PASS = {"verdict": "pass", "expected": "pass", "as_expected": True, "exit_code": 0, "why": "", "checks": {}}


def failure(name, **check):
    checks = {name: {"result": "fail", "why": "n2 is wrong. Some advice."} | check}
    return PASS | {"verdict": "fail", "as_expected": False, "exit_code": 1, "checks": checks}


def plan(*, recovers=True):
    """Return five steps, of which the third is a pair and the last a repetition. Half of all reads in the pair fail."""
    run = RunBuilder(waits_for_recovery=True, **SERVICE)
    run.fault(1000, 1500, "pause", name="pause-n1", targets=["n1"])
    run.fault(2000, 2500, "pause", name=HOSTILE_TEXT, targets=["n2"])
    run.fault(3000, 4500, "partition", name="isolate", groups=[["n1"], ["n2", "n3"]])
    run.fault(3100, 3300, name="restart", targets=["n2"])
    run.fault(5000, 5500, "pause", name="pause-n3", targets=["n3"])
    run.fault(6000, 6500, "pause", name="pause-n3", targets=["n3"])
    run.recording.faults.sort(key=lambda row: row.time)
    for at_ms, name in ((1900, "pause-n1"), (2900, HOSTILE_TEXT), (4900, "restart"), (5900, "pause-n3")):
        run.event(at_ms, "", "step_ended", "runner", fault=name, has_recovered=True)
    run.event(6900, "", "step_ended", "runner", fault="pause-n3", has_recovered=recovers)
    for at_ms in range(10, 8000, 50):
        run.call(at_ms, 5, "fail:crash" if 3000 < at_ms < 4500 and at_ms % 100 == 10 else "ok", value=[0, None])
    return run


def blaming_the_restart():
    return failure("linearizable", evidence=[{"text": "c1 read 7", "faults": [3], "time_ns": 3400 * MS}])


def entries(run):
    """Return the opening tag and the words of each entry of the page."""
    found = re.findall(r'(?s)(<details class="fault-summary.*?>)(.*?)</details>', page.render(run))
    return [(tag, " ".join(unescape(re.sub(r"<[^>]*>", " ", body)).split())) for tag, body in found]


def drawn(run):
    return [row.step.text for row in diagram_of(run).rows()]


@pytest.mark.thorough
def test_each_step_has_one_entry_and_only_the_blamed_one_is_open(store):
    run = store(plan(), blaming_the_restart())
    tags, texts = zip(*entries(run), strict=True)
    assert [re.search(r'data-time-ns="(\d+)000000"', tag)[1] for tag in tags] == [
        "1000",
        "2000",
        "3000",
        "5000",
        "6000",
    ]
    assert (
        [" open" in tag for tag in tags] == ["blamed" in text for text in texts] == [False, False, True, False, False]
    )
    for words in ("isolates n1", "n2 crashes", "23 ok, 15 failed", "0.40 s"):
        assert words in texts[2]
    assert "<script>|" not in page.render(run)


@pytest.mark.thorough
def test_the_plot_names_each_step_and_marks_only_the_blamed_one(store):
    labels = re.findall(r'<span class="slanted">(.*?)</span>', page.render(store(plan(), blaming_the_restart())))
    assert len(labels) == 5
    assert [label for label in labels if "★" in label] == ["restart ★"]


@pytest.mark.thorough
@pytest.mark.xdist_group("browser")
def test_the_longest_name_of_a_step_stays_below_the_controls_of_the_plot(browser, store, tmp_path):
    file = tmp_path / "report.html"
    file.write_text(page.render(store(plan(), blaming_the_restart())), encoding="utf-8")
    browser.get(file.as_uri())
    label = browser.find_element(By.CSS_SELECTOR, ".blamed .slanted")
    controls = browser.find_element(By.CLASS_NAME, "zoom")
    browser.execute_script("arguments[0].textContent = 'power-cut-before-sync ★'", label)
    measure = "return arguments[0].getBoundingClientRect()"
    for width in WIDTHS:
        with screen(browser, width):
            assert browser.execute_script(measure, label)["top"] >= browser.execute_script(measure, controls)["bottom"]


@pytest.mark.thorough
def test_diagram_of_a_long_plan_has_both_faults_of_the_blamed_step_and_no_other(store):
    texts = drawn(store(plan(), blaming_the_restart()))
    assert {"A partition isolates n1", "crash"} <= set(texts)
    assert not any("pause" in text for text in texts)


def test_step_without_recovery_is_blamed_and_its_diagram_has_the_programs_error(store):
    builder = plan(recovers=False).call(6700, 5, "fail:crash", node="n3", value=[0, None])
    next(row for row in builder.recording.operations if row.time == 6705 * MS).error = ["crash", "status 500"]
    unserved = [{"node": "n3", "kind": "read", "error": "crash"}]
    times = {"since_ns": 6500 * MS, "until_ns": 6900 * MS}
    builder.event(6900, "", "not_recovered", "runner", timeout_ns=1, unserved=unserved, **times)
    run = store(builder, failure("progress", overdue=times | {"waits_for": []}))
    assert [entry.number for entry in fault_timeline_of(run).shown if entry.is_blamed] == [5]
    assert "read: status 500" in drawn(run)


def test_lost_write_is_drawn_and_counted_in_its_step(store):
    builder = RunBuilder(**SERVICE).fault(1000, 1500, targets=["n1"]).fault(3000, 3500, targets=["n2"])
    builder.call(100, 5, f="write", value=[0, 1]).call(3100, 5, f="write", value=[0, 2]).call(3600, 5, value=[0, 1])
    for node in ("n1", "n2", "n3"):
        builder.call(9000, 5, node=node, value=[0, 1], final=True)
    run = store(builder, failure("durability", evidence=[{"text": "", "operations": [3, 5], "time_ns": 3605 * MS}]))
    assert [entry.lost_count for entry in fault_timeline_of(run).shown] == [0, 1]
    texts = drawn(run)
    assert texts[texts.index("write key 0: 2") + 1] == "ok"
    assert texts[-2] == "ok: value 1"


@pytest.mark.parametrize(("sent_ms", "count"), [(1498, 1), (1502, 0)])
def test_a_lost_write_stands_beside_a_fault_only_if_it_began_before_the_healing(store, sent_ms, count):
    builder = RunBuilder(**SERVICE).fault(1000, 1500, targets=["n1"])
    builder.call(100, 5, f="write", value=[0, 1]).call(sent_ms, 5, f="write", value=[0, 2])
    for node in ("n1", "n2", "n3"):
        builder.call(9000, 5, node=node, value=[0, 1], final=True)
    [entry] = fault_timeline_of(store(builder, failure("durability"))).shown
    assert entry.lost_count == count


def test_timed_faults_claim_no_recovery_and_say_what_was_served_afterwards(store):
    builder = RunBuilder(**SERVICE).fault(1000, 2000, targets=["n1"]).fault(4000, 5000, "pause", targets=["n1"])
    for at_ms in range(0, 6000, 100):
        builder.call(at_ms, 5, "fail:crash" if 1000 <= at_ms <= 2500 else "ok", value=[0, None])
    crash, pause = (" ".join(entry.cells[2:]) for entry in fault_timeline_of(store(builder, PASS)).shown)
    assert re.findall(r"[0-9]+", crash)[-4:] == ["14", "16", "14", "20"]
    assert re.findall(r"[0-9]+", pause) == ["20", "10", "10"]
    assert "recovered" not in crash + pause


@pytest.mark.thorough
def test_blamed_fault_is_kept_among_too_many(store):
    builder = RunBuilder(**SERVICE)
    for number in range(150):
        builder.fault(50 * number, 50 * number + 10, "pause", targets=["n1"])
    fault_timeline = fault_timeline_of(
        store(builder, failure("progress", rank=Rank.PROGRESS, evidence=[{"text": "", "faults": [140]}]))
    )
    assert [entry.number for entry in fault_timeline.opened] == [141]
    assert (len(fault_timeline.shown), fault_timeline.left_out) == (MAX_ENTRIES + 1, 49)


@pytest.mark.thorough
@pytest.mark.xdist_group("browser")
def test_on_a_phone_the_diagram_scrolls_alone_and_a_time_draws_its_moment(browser, store, tmp_path):
    file = tmp_path / "page.html"
    file.write_text(page.render(store(plan(), blaming_the_restart())), encoding="utf-8")
    phone = {"width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": False}
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", phone)
    try:
        browser.get(file.as_uri())
        assert browser.execute_script("return document.documentElement.scrollWidth") <= 390
        browser.find_element(By.CSS_SELECTOR, ".blamed button").click()
        wait_until(lambda: "3.000 s: a partition isolates n1" in browser.find_element(By.CSS_SELECTOR, ".title").text)
        scroll = "const frame = document.querySelector('.stepper .wide'); frame.scrollLeft = 9; return frame.scrollLeft"
        assert browser.execute_script(scroll) == 9
        assert browser.find_element(By.CSS_SELECTOR, ".sideways").is_displayed()
    finally:
        browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})


@pytest.mark.thorough
@pytest.mark.xdist_group("browser")
@pytest.mark.parametrize(("width", "theme"), [(390, "dark"), (640, "light"), (1280, "dark")])
def test_the_timeline_is_whole_and_legible_and_works_by_keyboard(browser, store, tmp_path, width, theme):
    run = store(plan(), blaming_the_restart())
    file = tmp_path / "page.html"
    file.write_text(page.render(run), encoding="utf-8")
    with screen(browser, width, theme):
        browser.get(file.as_uri())
        summaries = browser.find_elements(By.CSS_SELECTOR, ".fault-summary > summary")
        for summary, entry in zip(summaries, fault_timeline_of(run).shown, strict=True):
            assert all(cell in summary.text for cell in (*entry.cells, entry.length_text))

        summaries[0].send_keys(Keys.ENTER, Keys.TAB, Keys.ENTER)
        wait_until(lambda: "1.000 s" in browser.find_element(By.CSS_SELECTOR, ".stepper .title").text)
        assert browser.switch_to.active_element.tag_name != "body"

        browser.execute_script(
            "document.querySelector('main').replaceChildren(arguments[0])",
            browser.find_element(By.CLASS_NAME, "fault-timeline"),
        )
        assert flaws(browser) == []

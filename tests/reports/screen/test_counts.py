"""A count on the screen covers what its words say, and an outage names its fault. Times are in ms."""

import re

import pytest

from chaosctl.reports.screen.of_run import screen_of
from tests.analysis.metrics.run_builder import END_MS, RunBuilder
from tests.reports.printed import cell_of, first_screen
from tests.reports.steady_load import PASS, REFUSED, add_workload


def service():
    return RunBuilder(1, pattern="", subject_kind="service", workload="register")


def note_of(run, label):
    [text] = [note.text for note in screen_of(run).notes if note.label == label]
    return text


def numbers_in(text):
    return [int(number) for number in re.findall(r"\d+", text)]


@pytest.mark.parametrize(("bodies", "numbers"), [("abb", [3, 500, 2]), ("bbb", [3, 500])])
def test_a_server_error_has_the_most_common_body_and_its_count(store, bodies, numbers):
    builder = add_workload(service().fault(1000, 2000, targets=["n1"]))
    for key, body in enumerate(bodies):
        builder.call(1501 + key, 1, "info:crash", status=500)
        failure = [row for row in builder.recording.operations if row.error][-1]
        failure.error = ["crash", f"GET /{key}: status 500 '{body}'"]
    note = note_of(store(builder, PASS), "Trouble")
    assert note.endswith("'b'")
    assert numbers_in(note) == numbers


def test_failures_before_a_fault_come_with_the_count_of_all_failures(store):
    builder = service().fault(2000, 2100, targets=["n1"])
    for at_ms in range(0, END_MS, 100):
        builder.call(at_ms, 2, "ok" if at_ms < 1000 else "fail:connection-refused")
    assert numbers_in(note_of(store(builder, PASS), "Trouble")) == [90, 10]


def test_the_grace_period_does_not_dilute_the_ratio_of_failures(store):
    builder = RunBuilder().fault(7000, 8000, targets=["n1"])
    for at_ms in range(0, END_MS, 100):
        builder.call(at_ms, 2, REFUSED if 7000 <= at_ms < 8300 else "ok")
    assert re.findall(r"(\d+) of (\d+)", screen_of(store(builder, PASS)).answer) == [("10", "80"), ("3", "20")]


@pytest.mark.parametrize(("pause_ms", "named"), [((5000, 6000), ["crash of n1"]), ((900, 6000), [])])
def test_an_outage_names_its_fault_only_if_no_other_was_active(store, pause_ms, named):
    builder = RunBuilder().fault(1000, 2000, targets=["n1"]).fault(*pause_ms, "pause", targets=["n2"])
    answer = screen_of(store(add_workload(builder, range(1000, 1500)), PASS)).answer
    assert re.findall(r"\w+ of n\d", answer) == named


def test_the_screen_tells_how_requests_count_that_waited_out_a_fault(store):
    builder = RunBuilder(1, timeout=5).fault(2000, 3000, "pause", targets=["n1"])
    for at_ms in range(0, END_MS, 100):
        builder.call(at_ms, 3002 - at_ms if 2000 <= at_ms < 3000 else 2)
    run = store(builder, PASS)
    assert (cell_of(run, "availability", "during faults"), cell_of(run, "availability")) == ("0 %", "100 %")
    assert "Counted" in first_screen(run)

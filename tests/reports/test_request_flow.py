"""The failing request of an application, as text and as a sequence diagram.

The application is a shop: a client orders at the API, and a worker pays in the database. "A" and "B" are the
IDs of requests. An exchange is a group of messages on one connection, here a transaction.

Times are in milliseconds.
"""

import json
import re

import pytest

from chaosctl.analysis.facts.requests.request_flow import request_flow
from chaosctl.reports.html import page
from chaosctl.reports.sequence.diagram import ROWS
from chaosctl.reports.sequence.request import diagram_of_request
from chaosctl.reports.sequence.steps import Arrow
from chaosctl.reports.sequence.text import diagram_lines
from chaosctl.reports.wording.symbols import ASCII
from tests.reports.printed import report_of
from tests.reports.samples import HOSTILE_TEXT
from tests.reports.shop_runs import FAILED_VERDICT, add_payment, paid_twice, shop


def lines_of(run, request="A"):
    """Return each row of the diagram as "sender -> receiver: words", or as the words of a note."""
    steps = [row.step for row in diagram_of_request(request_flow(run.recording, request)).rows()]
    routes = [f"{step.senders[0]} -> {step.receivers[0]}: " if isinstance(step, Arrow) else "" for step in steps]
    return [route + step.text for route, step in zip(routes, steps, strict=True)]


def test_text_shows_the_transactions_of_one_request_with_the_fault_and_what_was_repeated():
    assert lines_of(paid_twice()) == [
        "client -> api: order",
        "worker -> db: UPDATE accounts",
        "worker -> db: INSERT payments",
        "worker -> db: COMMIT",
        "db -> worker: answer to COMMIT (connection reset)",
        "worker -> db: UPDATE accounts (again)",
        "worker -> db: INSERT payments (again)",
        "worker -> db: COMMIT (again)",
    ]


def test_crash_between_two_messages_has_its_own_line():
    run = shop().fault(10, 20, "pause", targets=["db"]).fault(115, 118, targets=["worker-1"])
    add_payment(run, 110)
    add_payment(run, 130)
    assert lines_of(run)[4] == "worker-1 crashes at 0.115 s"


@pytest.mark.parametrize("request_id", ["A", "chosen"])
def test_id_from_the_answer_belongs_to_the_same_request(request_id):
    run = shop()
    run.recording.operations[1].value = "chosen"
    add_payment(run, 110, request="chosen")
    assert len(lines_of(run, request_id)) == 4


def test_unknown_request_has_no_lines():
    assert lines_of(paid_twice(), "C") == []


@pytest.mark.thorough
def test_endless_retries_with_hostile_labels_stay_short_and_escaped(store):
    run = paid_twice(insert=HOSTILE_TEXT * 20)
    for at_ms in range(200, 400):
        add_payment(run, at_ms)

    lines = diagram_lines(diagram_of_request(request_flow(run.recording, "A")), ASCII, width=80)
    html = page.render(store(run, FAILED_VERDICT))

    assert len(lines) <= 2 * ROWS
    assert all(len(line) <= 80 and line.isprintable() and line.isascii() for line in lines)
    assert any("reset)" in line for line in lines)
    assert 0 < len(json.loads(re.search("data-diagram='(.*?)'", html)[1])["rows"]) <= ROWS
    assert html.count("<script>") == 1  # The page's own.


def test_every_report_of_a_failed_run_shows_the_request(store):
    run = store(paid_twice(), FAILED_VERDICT)
    for report in (report_of(run), page.render(run)):
        assert "(connection reset)" in report
        assert "INSERT others" not in report

"""A failed assertion counts, unless work is still under way, or the request is not meant to be sent twice."""

from pathlib import Path

import pytest

from chaosctl import api
from chaosctl.applications.execution.follow_up.scenario_check import reports_unfinished_work
from chaosctl.applications.records.trials import Answer, ReferenceRun
from chaosctl.applications.reference.redaction import Redactor
from tests.applications.oracle.recordings import PAY
from tests.applications.oracle.trips import trip
from tests.services.requests.experiments import with_program
from tests.services.servers.installed import require


@pytest.mark.parametrize(
    ("usual", "actual", "is_unfinished"),
    [
        ("booked", "started", True),
        ("booked", "booked", False),
        ("booked", "failed", False),
        ("booked", "", False),
        ("started", "started", False),
        ("started booked", "started booked", False),
    ],
)
def test_only_an_earlier_status_in_place_of_the_final_one_means_unfinished(usual, actual, is_unfinished):
    redactor = Redactor()

    def answer(words):
        return Answer(status="201", texts=tuple(map(redactor.digest, words.split())))

    runs = [ReferenceRun(requests=[PAY], answers=[answer(usual)], changes=[trip("booked", "started")])]
    assert reports_unfinished_work(answer(actual), runs, redactor) == is_unfinished


WALLET = """name = "wallet"
settle = "1s"
workload.scenario = ["sh", "-c", "curl -fsX POST {url}/{id} && curl -fs {url}/{id} | grep -x 30"]
[system]
environment = { STORE = "{store:6379}", HABIT = "%s" }
services.store = { kind = "redis" }
services.api = { start = [PROGRAM, "{port:80}"], ready = "http://{listen:80}/" }
[[trials]]
request = "POST /*"
kind = "reset"
when = { from = "api", to = "store", message = "%s" }
"""


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize(
    ("habit", "message", "verdict"),
    [("bug", "SET seen:*", "fail"), ("plain", "SET seen:*", "pass")],
)
def test_an_assertion_after_a_retry_blames_only_what_the_fault_has_caused(habit, message, verdict):
    require("redis")
    accept = '[expect.accept]\n"POST /*, needs a retry: seen:{id}" = "Only the assertion is under test."\n'
    Path("wallet.toml").write_text(
        with_program(Path(__file__).with_name("planted_wallet.py"), WALLET % (habit, message)) + accept
    )
    result = api.run("wallet.toml")
    assert (result.verdict, "The scenario fails" in result.why) == (verdict, verdict == "fail"), result


@pytest.mark.processes
@pytest.mark.conformance
def test_an_assertion_counts_although_the_second_click_gets_a_server_error():
    require("redis")
    text = (WALLET % ("locked", "SET seen:*")).replace('kind = "reset"', 'kind = "race"\nagainst = "itself"')
    Path("wallet.toml").write_text(with_program(Path(__file__).with_name("planted_wallet.py"), text))
    result = api.run("wallet.toml")
    assert (result.verdict, "The scenario fails" in result.why) == ("fail", True), result


@pytest.mark.processes
@pytest.mark.conformance
def test_an_assertion_counts_although_the_wait_for_lost_work_outlasts_its_client():
    require("redis")
    text = (WALLET % ("slow", "INCRBY paid:*")).replace("curl", "curl -m 10").replace('"1s"', '"4s"')
    Path("wallet.toml").write_text(with_program(Path(__file__).with_name("planted_wallet.py"), text))
    result = api.run("wallet.toml")
    assert (result.verdict, "The scenario fails" in result.why) == ("fail", True), result


@pytest.mark.processes
@pytest.mark.conformance
def test_a_scenario_that_pauses_before_it_looks_too_early_is_still_held_until_the_work_is_done():
    require("redis")
    text = (WALLET % ("slow", "INCRBY calls:*")).replace("&&", "&& sleep 0.7 &&")
    Path("wallet.toml").write_text(with_program(Path(__file__).with_name("planted_wallet.py"), text))
    assert (result := api.run("wallet.toml")).verdict == "pass", result

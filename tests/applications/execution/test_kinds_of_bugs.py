"""Each kind of bug that docs/your-application.md promises is found from a plain test, and its correct twin passes."""

import json
import re
from pathlib import Path
from typing import NamedTuple

import pytest

from chaosctl.support.errors import ExitCode
from tests.applications.execution.runs import explore, run_chaosctl
from tests.services.requests.experiments import with_program
from tests.services.servers.installed import require

DOCS = Path(__file__).parents[3] / "docs" / "your-application.md"

SERVICES = {
    "CACHE_URL": ("redis://{cache:6379}", 'cache = { kind = "redis" }'),
    "BANK": ("{bank:80}", 'bank = { start = [PROGRAM, "bank", "{port:80}"], stub = true }'),
    "MAIL": ("{mail:25}", 'mail = { start = [PROGRAM, "mail", "{port:25}"], stub = true }'),
    "WORKER": ("yes", 'worker = { start = [PROGRAM, "worker"] }'),
}


class Kind(NamedTuple):
    """The words of its row in the docs, the requests after `create`, and the end of its cause."""

    words: str
    requests: str
    cause: str
    service: str = ""


KINDS = [
    Kind("racing with a payment", "POST pay/ID; POST cancel/ID", "and POST /pay/*, race: answers"),
    # No request of this scenario is rejected, unless a race skips the one in the middle.
    Kind("last item", "POST pay/ID; POST reopen/ID; POST cancel/ID", "and POST /pay/*, race: answers"),
    Kind("link that works twice", "GET login/ID", "race: records"),
    Kind("deadlock", "POST transfer/ID/ann; POST transfer/ID/ben", "deadlock"),
    Kind("stale cache", "GET show/ID; POST close/ID; GET show/ID | grep closed", "after a race", "CACHE_URL"),
    Kind("without a timeout", "POST quote/ID", "no timeout: bank", "BANK"),
    Kind("lost email", "POST invite/ID", "missing: mail", "MAIL"),
    Kind("acknowledged before", "POST export/ID", "missing: things", "WORKER"),
]

FOUND_BY_OTHER_TESTS = (
    "lost update of a counter",  # test_scenarios.py
    "partial commit",  # test_two_phase_commit.py
    "retry that duplicates",  # search/test_instances.py
)


def write_application(kind, *, bug):
    requests = re.sub(r"(GET|POST) ", r"curl -s -X \1 $BASE_URL/", f"POST create/ID; {kind.requests}")
    address, service = SERVICES.get(kind.service, ("", ""))
    text = f"""name = "bugs"
settle = "2s"
recovery_timeout = "12s"
expect.matters = ["*"]
workload.scenario = ["sh", "-c", {json.dumps(requests.replace("/ID", "/$CHAOSCTL_ID"))}]
[system.environment]
BUG = "{int(bug)}"
DATABASE_URL = "postgresql://app@{{db:5432}}/app"
{kind.service or "UNUSED"} = "{address}"
[system.services]
db = {{ kind = "postgresql" }}
migrate = {{ start = [PROGRAM, "migrate"], once = true }}
api = {{ start = [PROGRAM, "api", "{{port:80}}"], ready = "http://{{listen:80}}/" }}
{service}
"""
    Path("bugs.toml").write_text(with_program(Path(__file__).with_name("planted_bugs.py"), text))


def test_each_kind_that_the_docs_promise_is_planted():
    rows = re.findall(r"^\| (.+) \| yes.* \|$", DOCS.read_text(), flags=re.MULTILINE)
    assert len(rows) >= 8
    planted = [*(kind.words for kind in KINDS), *FOUND_BY_OTHER_TESTS]
    assert [row for row in rows if not any(words in row for words in planted)] == []
    assert [words for words in planted if not any(words in row for row in rows)] == []


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.words)
def test_the_bug_is_found_and_its_twin_passes_the_regression_test(kind):
    require("postgresql", "redis")
    only = [f"--only={action}" for action in re.findall(r" (\w+)/ID", kind.requests)]
    write_application(kind, bug=True)
    result = explore("bugs.toml", "--workers=1", *only)
    assert result["verdict"] == "fail", result["why"]
    finding = next((each for each in result["findings"] if each["cause"].endswith(kind.cause)), None)
    assert finding, [each["cause"] for each in result["findings"]]

    write_application(kind, bug=False)
    # A fix may change the message at which the fault waits. The test must then not fail, but need not pass.
    assert run_chaosctl("run", finding["file"]).returncode in (ExitCode.PASSED, ExitCode.UNKNOWN)


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize(("bug", "verdict"), [(True, "unknown"), (False, "pass")])
def test_a_retry_that_is_told_that_undone_work_is_done_prevents_a_pass(bug, verdict):
    require("postgresql", "redis")
    write_application(Kind("", "POST order/ID", ""), bug=bug)
    result = explore("bugs.toml", "--workers=1", "--only=order")
    assert result["verdict"] == verdict, result["why"]
    assert any("claims work" in each["cause"] for each in result["findings"]) == bug


@pytest.mark.conformance
@pytest.mark.processes
def test_a_request_with_fixed_data_prevents_a_pass():
    require("postgresql", "redis")
    write_application(Kind("", "POST announce/sale", ""), bug=True)
    result = explore("bugs.toml", "--workers=1")
    assert result["verdict"] == "unknown"
    assert "POST /announce/sale changed records only in the first run" in result["why"]


@pytest.mark.conformance
@pytest.mark.processes
def test_a_job_whose_only_result_is_a_key_that_expires_does_not_pass():
    require("postgresql", "redis")
    write_application(Kind("", "POST convert/ID", "", "CACHE_URL"), bug=True)
    worker = with_program(Path(__file__).with_name("planted_bugs.py"), 'worker = { start = [PROGRAM, "converter"] }')
    Path("bugs.toml").write_text(Path("bugs.toml").read_text() + worker)
    result = explore("bugs.toml", "--workers=1")
    assert result["verdict"] == "unknown"
    assert "POST /convert/* changes job:*, which chaosctl cannot tell from a queue" in result["why"]


@pytest.mark.conformance
@pytest.mark.processes
def test_a_scenario_that_expects_to_come_first_is_not_blamed_when_its_double_click_overtakes_it():
    require("postgresql", "redis")
    write_application(Kind("", "POST number/ID | grep 2", ""), bug=False)
    result = explore("bugs.toml", "--workers=1", "--only=number")
    assert result["verdict"] == "pass", result["why"]

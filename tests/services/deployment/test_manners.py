"""Whole runs on a service with unusual responses: the correct one passes, and its broken twin fails."""

import json
import sys
from pathlib import Path

import pytest

from chaosctl.support.errors import RunError
from tests.conftest import ends_as
from tests.logs import read_log

pytestmark = [pytest.mark.thorough, pytest.mark.processes]

STORE = """
[system.service.operations]
read = { get = "/{key}", missing = 404 }
write = { post = "/{key}", body = { to = "{value}" }, SUCCESS }
cas = { post = "/{key}", body = { from = "{from}", to = "{to}" }, SUCCESS }
"""

LOCK = """
[system.service.operations]
acquire = { post = "/lock", body = '{"from": null, "to": "{owner}"}', SUCCESS }
release = { post = "/lock", body = { from = "{owner}" }, SUCCESS }
"""

IN_BODY = "success = { succeeded = true }"
BY_STATUS = "headers = {}"

STOPS = """[
  { name = "first", kind = "crash", signal = "TERM", target = "n1", at = "700ms", restart_after = "100ms" },
  { name = "second", kind = "crash", signal = "TERM", target = "n1", at = "2500ms", restart_after = "100ms" },
]"""


def experiment(*arguments, operations=STORE, success=IN_BODY, faults="[]", keys=""):
    start = [sys.executable, str(Path(__file__).with_name("manners.py")), "{port:80}", "{data}", *arguments]
    options = "{ keys = 2, cas = 0.2 }" if operations is STORE else "{}"
    return f"""
name = "manners"
duration = "{2 if faults == "[]" else 4}s"
grace = "1s"
faults = {faults}
workload = {{ rate = 100, timeout = "10s", options = {options} }}
system.nodes = 1
[system.service]
start = {json.dumps(start)}
ready = "http://{{listen:80}}/"
{keys}
{operations.replace("SUCCESS", success)}
"""


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("manner", "keys"),
    [("gateway", {}), ("form", {"success": BY_STATUS}), ("no-length", {"faults": STOPS})],
)
def test_the_correct_store_passes_with_definite_refusals(on_processes, manner, keys):
    run = on_processes(experiment(manner, **keys))
    assert ends_as(run.finished.verdict, "pass"), run.why
    assert {"ok", "info"} <= set(run.outcomes("write"))
    assert run.outcomes("cas").count("fail") > 2, "more than those that the preflight provokes"


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("manner", "keys"),
    [("gateway", {}), ("form", {"success": BY_STATUS}), ("no-length", {"faults": STOPS})],
)
def test_the_forgetful_store_fails(on_processes, manner, keys):
    assert on_processes(experiment(manner, "forgetful", **keys)).verdict == "fail"


@pytest.mark.conformance
def test_a_lock_that_omits_a_false_field_has_definite_refusals(on_processes):
    run = on_processes(experiment("gateway", operations=LOCK))
    assert run.verdict != "fail", run.why
    assert run.outcomes("acquire").count("fail") > 2, "more than those that the preflight provokes"


@pytest.mark.conformance
def test_a_redirect_to_a_login_page_is_no_success(on_processes):
    with pytest.raises(RunError, match="'/login'"):
        on_processes(experiment("logged-out", success=BY_STATUS))


@pytest.mark.conformance
def test_the_token_of_a_login_is_in_no_log(on_processes, tmp_path):
    keys = 'login = { post = "/login", body = {}, extract = "token" }\nheaders = { Authorization = "Bearer {token}" }'
    on_processes(experiment("gateway", keys=keys).replace('"2s"', '"200ms"'))
    contents = {path.name: read_log(path) for path in tmp_path.rglob("*") if path.is_file()}
    assert b"issued ****" in contents["stderr.log"]
    assert b"Bearer ****" in contents["stderr.log"]
    assert not [name for name, content in contents.items() if b"made-up" in content]

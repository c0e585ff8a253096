"""The warm-up names each store that it cannot read, for the requests that use it, and reads all others."""

import json
from pathlib import Path

import pytest

from chaosctl.applications.records.events import ReferenceRunEnded, WarmedUp
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import read_run
from tests.applications.execution.runs import explore, run_chaosctl
from tests.services.requests.experiments import with_program
from tests.services.servers.installed import require

pytestmark = [pytest.mark.processes, pytest.mark.timeout(900)]

STORES = with_program(
    Path(__file__).with_name("planted_stores.py"),
    """name = "stores"
settle = "1s"
expect.matters = ["*"]
workload.scenario = [PROGRAM, "scenario", "{url}"]
[system.services]
db = { kind = "postgresql" }
vault = { start = [PROGRAM, "server", "{port:7}"] }
notes = { start = [PROGRAM, "server", "{port:7}"], environment.DATABASE = "postgresql://app@{db:5432}/app" }
[system.services.api]
start = [PROGRAM, "api", "{port:80}", "{data}/points"]
ready = "http://{listen:80}/"
environment = { VAULT = "{vault:7}", NOTES = "{notes:7}" }
""",
)

TWO_SERVERS = with_program(
    Path(__file__).with_name("planted_stores.py"),
    """name = "stores"
settle = "1s"
expect.effects.note = { sql = "SELECT notes::text FROM notes", service = "db" }
workload.scenario = ["curl", "-fsX", "POST", "{url}/file"]
[system.services]
db = { kind = "postgresql" }
archive = { kind = "postgresql" }
[system.services.api]
start = [PROGRAM, "api", "{port:80}", "{data}/points"]
ready = "http://{listen:80}/"
environment.DATABASE = "postgresql://app@{db:5432}/app"
""",
)


@pytest.mark.conformance
def test_validate_warns_of_a_server_that_passes_nothing_on():
    Path("stores.toml").write_text(STORES)
    (note,) = json.loads(run_chaosctl("validate", "stores.toml", "--json").stdout)["notes"]
    assert 'add "vault" to expect.ignore' in note


@pytest.mark.conformance
def test_each_request_has_its_own_unread_stores():
    require("postgresql")
    Path("stores.toml").write_text(STORES)
    result = explore("stores.toml", "--limit=1")

    run = read_run(Path(result["folder"]))
    (event,) = events_of(run.recording, WarmedUp)
    assert [list(request.unread_stores) for request in event.warm_up.requests] == [["points"], ["vault"], []]
    assert {
        change.table for each in events_of(run.recording, ReferenceRunEnded) for change in each.reference_run.changes
    } == {"notes"}
    assert "WebSocket" in str(result["not_tested"])
    assert run.verdict.why == result["why"]


@pytest.mark.conformance
def test_a_url_that_requires_tls_gets_it_and_is_still_read():
    require("postgresql")
    Path("stores.toml").write_text(STORES.replace('}/app"', '}/app?sslmode=require"'))
    (event,) = events_of(read_run(Path(explore("stores.toml", "--limit=1")["folder"])).recording, WarmedUp)
    assert "notes" in event.warm_up.requests[-1].writes


@pytest.mark.conformance
def test_a_program_that_requires_tls_is_told_why_it_gets_none():
    require("postgresql")
    Path("stores.toml").write_text(f'system.environment.PGSSLMODE = "require"\n{STORES}')
    assert "offered no TLS" in run_chaosctl("explore", "stores.toml", "--workers=1").stderr


@pytest.mark.conformance
def test_an_effect_has_its_table_as_a_source_even_with_two_sql_servers():
    require("postgresql")
    Path("stores.toml").write_text(TWO_SERVERS)
    result = explore("stores.toml", "--limit=1", "--workers=1")
    (event,) = events_of(read_run(Path(result["folder"])).recording, WarmedUp)
    assert event.warm_up.effects["note"].tables == ["db/notes"]

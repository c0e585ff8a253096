"""Game days on three nodes that share one store. A node fails while a file with its name exists."""

import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from chaosctl.cli.running import run_one
from chaosctl.runner.planning import load_plan
from chaosctl.support.errors import RunError

NODES = ("n1", "n2", "n3")


def handler_for(marker: Path, store: dict[str, bytes]) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.respond(200 if self.path in store else 404, store.get(self.path, b""))

        def do_PUT(self) -> None:
            value = self.rfile.read(int(self.headers["Content-Length"]))
            if not marker.exists():
                store[self.path] = value
            self.respond(200, b"")

        def respond(self, status: int, body: bytes) -> None:
            if marker.exists() and self.path != "/":
                status, body = 503, b"no leader"
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_arguments) -> None:
            pass

    return Handler


@pytest.fixture
def game_day(tmp_path):
    """Return a function that runs these faults, with further top-level keys."""
    store: dict[str, bytes] = {}
    with ExitStack() as stack:
        endpoints = []
        for node in NODES:
            server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), handler_for(tmp_path / node, store)))
            threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
            stack.callback(server.shutdown)
            endpoints.append(f"http://127.0.0.1:{server.server_port}")

        def run(*faults: str, keys: str = ""):
            file = tmp_path / "day.toml"
            file.write_text(
                f"""duration = "20s"
grace = "300ms"
recovery_timeout = "1s"
faults = [{", ".join(faults).replace("DIR", str(tmp_path))}]
{keys}
[system.service]
endpoints = {endpoints}
start_timeout = "30s"
operations.read = {{ get = "/kv/{{key}}", missing = 404 }}
operations.write = {{ put = "/kv/{{key}}", body = "{{value}}" }}
"""
            )
            return run_one(load_plan(file, seed=1, overrides=(), simulate=False), tmp_path, simulate=False)

        yield run


def fault(name: str, target: str, *, at: float, duration: float, also: str = "", is_undone: bool = True) -> str:
    """Return a fault that breaks its target, and `also` another node."""
    files = ["DIR/{name}", *(f"DIR/{node}" for node in also.split())]
    end = ["rm", "-f", *files] if is_undone else ["true"]
    times = f'at = "{at}s", duration = "{duration}s"'
    return (
        f'{{ kind = "command", name = "{name}", target = {target}, start = {["touch", *files]}, end = {end}, {times} }}'
    )


def applied(result) -> list[str]:
    return [row.name for row in result.recording.faults if row.phase == "applied"]


LATER = fault("later", '"n2"', at=19, duration=0.5)


@pytest.mark.thorough
def test_no_fault_hits_a_cluster_that_is_sick_from_the_start(game_day, tmp_path):
    (tmp_path / "n3").touch()
    with pytest.raises(RunError, match="n3 did not serve"):
        game_day(fault("first", '"n1"', at=0.1, duration=1))
    assert not (tmp_path / "n1").exists()


@pytest.mark.conformance
@pytest.mark.parametrize("keys", ["", "whole_plan = true", "wait_for_recovery = true"])
def test_a_node_that_stays_sick_fails_its_fault_and_gets_no_further_one(game_day, keys):
    first = fault("first", '"n1"', at=1, duration=0.5, is_undone=False)
    result = game_day(first, fault("second", '"n2"', at=2, duration=0.5), keys=keys)
    assert (result.verdict.verdict, applied(result)) == ("fail", ["first"])
    assert "n1" in result.verdict.why
    assert "after first" in result.verdict.why


@pytest.mark.conformance
def test_a_run_stops_at_its_limit_and_reads_the_data(game_day):
    outage = fault("outage", '"all"', at=1, duration=15)
    result = game_day(outage, LATER, keys='expect.thresholds = ["downtime < 300ms"]')
    assert applied(result) == ["outage"]
    assert result.verdict.verdict != "pass"
    assert any(row.is_cut_short for row in result.recording.faults)
    assert any(row.final and row.type == "ok" for row in result.recording.operations)


@pytest.mark.conformance
@pytest.mark.parametrize("keys", ["", "wait_for_recovery = true"])
def test_a_run_stops_if_a_node_that_no_fault_targets_stays_sick(game_day, keys):
    result = game_day(fault("wide", '"n1"', also="n3", at=1, duration=15), LATER, keys=keys)
    assert (result.verdict.verdict, applied(result)) == ("unknown", ["wide"])
    assert "n3, which no fault targeted" in result.verdict.why


@pytest.mark.conformance
def test_whole_plan_shows_the_whole_outage_and_faults_still_overlap(game_day):
    faults = fault("two", '["n1", "n2"]', at=1, duration=3), fault("third", '"n3"', at=1.5, duration=2), LATER
    result = game_day(*faults, keys='whole_plan = true\nexpect.thresholds = ["downtime < 300ms"]')
    assert applied(result) == ["two", "third", "later"]
    assert result.verdict.thresholds[0].value > 1.5

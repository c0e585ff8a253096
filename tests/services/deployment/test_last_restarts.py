"""A promise that allows loss at a stop still demands a start after it, and all data after a milder stop."""

import pytest

from chaosctl.analysis.facts.run.steps import fatal_last_restart
from chaosctl.cli.running import run_one
from chaosctl.runner.planning import load_plan
from chaosctl.services.experiment.watched_files import last_stops
from chaosctl.support.errors import BadInput
from tests.conftest import ends_as

STORE = """
import http.server, json, os, pathlib, signal, sys
port, folder, mode = sys.argv[1:]
snapshot, lock = pathlib.Path(folder, "snapshot"), pathlib.Path(folder, "lock")
lock.touch(exist_ok=mode != "stale-lock")
values = json.loads(snapshot.read_text()) if snapshot.exists() else {}

def stop(*_):
    if mode != "saves-nothing":
        snapshot.write_text(json.dumps({"table": "1"} if mode == "saves-only-its-table" else values))
    lock.unlink()
    os._exit(0)

class Store(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        key, *change = self.path.split("/")[1:]
        is_valid = not key or (key == "table") != ("table" in values)  # The table must be created first, and once.
        if is_valid and change:
            values[key] = change[0]
        self.send_response(200 if is_valid else 500)
        self.end_headers()
        self.wfile.write(values.get(key, "null").encode())

signal.signal(signal.SIGTERM, stop)
http.server.HTTPServer.request_queue_size = 128
http.server.HTTPServer(("127.0.0.1", int(port)), Store).serve_forever()
"""

EXPERIMENT = """
system.nodes = 1
workload = { rate = 10, timeout = "3s" }
[system.service]
start = ["python3", "store.py", "{port:80}", "{data}", "MODE"]
ready = "http://{listen:80}/"
setup = [{ get = "/table/1" }]
operations.read = { get = "/{key}" }
operations.write = { get = "/{key}/{value}" }
"""


def plan_store(folder, promises, mode="saves"):
    (folder / "store.py").write_text(STORE)
    (folder / "store.toml").write_text(f"expect.promise = {promises}" + EXPERIMENT.replace("MODE", mode))
    return load_plan(folder / "store.toml", seed=1, overrides=(), simulate=False)


@pytest.mark.rows(quick=4)
@pytest.mark.parametrize(
    ("promises", "with_data", "only_start"),
    [
        ([], {"graceful shutdown", "crash", "power cut"}, []),
        (["no-fsync"], {"graceful shutdown", "crash"}, ["power cut"]),
        (["no-power-safety"], {"graceful shutdown", "crash"}, []),
        (["saves-at-stop"], {"graceful shutdown"}, ["crash", "power cut"]),
        (["no-durability"], set(), ["graceful shutdown", "crash", "power cut"]),
        (["no-durability", "no-power-safety"], set(), ["graceful shutdown", "crash"]),
    ],
)
def test_a_promise_moves_its_stops_behind_the_final_reads(tmp_path, promises, with_data, only_start):
    experiment = plan_store(tmp_path, promises).experiment
    assert {fault.stop_kind for fault in experiment.faults if fault.kind == "crash"} == with_data
    assert last_stops(experiment) == only_start


def test_a_graceful_shutdown_cannot_both_save_and_lose(tmp_path):
    with pytest.raises(BadInput, match="contradicts"):
        plan_store(tmp_path, ["saves-at-stop", "no-durability"])


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize(
    ("promise", "mode", "failed_check"),
    [
        ("saves-at-stop", "saves", None),  # It rejects the repeated setup.
        ("no-durability", "saves-nothing", None),  # It needs the repeated setup.
        ("saves-at-stop", "saves-only-its-table", "linearizable"),
        ("no-durability", "stale-lock", "progress"),
    ],
)
def test_a_store_fails_only_for_what_its_promise_does_not_allow(tmp_path, promise, mode, failed_check):
    run = run_one(plan_store(tmp_path, [promise, "no-power-safety"], mode), tmp_path, simulate=False)
    if failed_check is None:
        assert ends_as(run.verdict, "pass"), run.verdict.why
    else:
        assert run.verdict.checks[failed_check].result == "fail"
    if mode == "stale-lock":
        assert fatal_last_restart(run.recording).stop == "crash"


BOARDS = """
import http.server, pathlib, sys, uuid
root = pathlib.Path(sys.argv[2])

class Boards(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        board, key, value = [*self.path.split("/")[1:], "", ""][:3]
        file, new = root / f"{board}-{key}", root / uuid.uuid4().hex
        if value:
            new.write_text(value)
            new.rename(file)
        self.send_response(200 if file.exists() or not key else 404)
        self.end_headers()
        self.wfile.write(file.read_bytes() if file.exists() else f'"{new.name}"'.encode())

http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Boards).serve_forever()
"""

TWO_REPLICAS = """
duration = "4s"
expect.promise = "no-durability"
system.nodes = 2
workload = { rate = 20, timeout = "3s" }
faults = [{ kind = "crash", target = "n1", at = "500ms", duration = "300ms" }]
[system.service]
start = ["python3", "boards.py", "{port:80}", "SHARED"]
ready = "http://{listen:80}/"
setup = [{ get = "/boards", extract = "$", as = "board" }]
operations.read = { get = "/{board}/{key}", missing = 404 }
operations.write = { get = "/{board}/{key}/{value}" }
"""


@pytest.mark.conformance
@pytest.mark.processes
def test_the_values_of_the_setup_stay_while_another_replica_serves_with_them(tmp_path):
    shared = tmp_path / "shared"
    shared.mkdir()
    (tmp_path / "boards.py").write_text(BOARDS)
    (tmp_path / "boards.toml").write_text(TWO_REPLICAS.replace("SHARED", str(shared)))
    run = run_one(load_plan(tmp_path / "boards.toml", seed=1, overrides=(), simulate=False), tmp_path, simulate=False)
    assert ends_as(run.verdict, "pass"), run.verdict.why
    assert len({file.name.partition("-")[0] for file in shared.glob("*-*")}) == 1

"""`chaosctl play` as a process: who may play, and how a game ends."""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
import tomllib
import uuid
from contextlib import ExitStack
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlsplit

import psutil
import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.play import server
from chaosctl.play.game import Game
from chaosctl.play.simulated import Simulated
from chaosctl.support.errors import BadInput
from tests import machine
from tests.play.player import EXAMPLES, playing, wait_for
from tests.runner.runtimes.leftovers import MARK_VARIABLE, marked_processes, wait_for_leftovers

pytestmark = pytest.mark.processes

CRASH = {"action": "crash", "nodes": ["n1"]}


def status_of(player, *request):
    try:
        player.request(*request)
    except HTTPError as error:
        return error.code
    return 200


@pytest.mark.conformance
def test_nobody_else_can_play():
    with playing("raft", "--set", "workload.rate=10") as player:
        player.wait_until_served()
        place = urlsplit(player.address)
        listening = [each.laddr for each in psutil.Process(player.process.pid).net_connections() if not each.raddr]
        assert listening == [("127.0.0.1", place.port)]

        rebound = {"Host": f"evil.example:{place.port}", "Origin": f"http://evil.example:{place.port}"}
        assert status_of(player, "frame", None, rebound) == 403
        for headers in (rebound, {"Origin": "http://evil.example"}, {"Origin": "null"}, {}):
            assert status_of(player, "move", CRASH, headers) == 403
        assert status_of(player, "finish") == status_of(player, "../server.py") == 404
        assert status_of(player, "move", {"action": "format"}) == 400
        assert status_of(player, "move", CRASH | {"name": "x" * 10_000}) == 413

        address, player.address = player.address, f"http://{place.netloc}/guess/"
        assert status_of(player, "") == status_of(player, "move", CRASH) == 403
        player.address = address
        assert (player.frame()["faults"], player.frame()["is_over"]) == ([], False)

        through_tunnel = {"Host": "localhost:9000", "Origin": "http://localhost:9000"}
        assert status_of(player, "move", CRASH, through_tunnel) == 200
        assert player.frame()["faults"]


@pytest.mark.conformance
def test_ctrl_c_heals_judges_and_saves_a_game_on_processes(monkeypatch):
    monkeypatch.setenv(MARK_VARIABLE, mark := uuid.uuid4().hex)
    with playing("two-phase-commit", "--processes") as player:
        player.wait_until_served()
        assert "real time" in player.post("time", action="undo")
        assert not player.post("move", action="arm", nodes=["n2"], name="message recover")  # It will never come.
        assert not player.post("move", action="arm", nodes=["n1"], name="message vote")
        wait_for(lambda: player.picture()["nodes"][0]["status"] == "down")
        player.process.send_signal(signal.SIGINT)
        code, report = player.result()
    assert code == 0 or (code == 4 and machine.was_busy()), report
    assert "did not start" not in report
    for file in ("two-phase-commit-played.toml", "results/two-phase-commit-played/latest/experiment.toml"):
        assert [fault["name"] for fault in tomllib.loads(Path(file).read_text())["faults"]] == ["crash-n1"]
    assert not wait_for_leftovers(mark)


@pytest.mark.conformance
def test_kill_9_leaves_no_process_behind(monkeypatch):
    monkeypatch.setenv(MARK_VARIABLE, mark := uuid.uuid4().hex)
    with playing("raft", "--processes", "--set", "system.nodes=3") as player:
        player.wait_until_served()
        assert not player.post("move", action="pause", nodes=["n1"])
        wait_for(lambda: player.picture()["nodes"][0]["status"] == "paused")
        assert len(marked_processes(mark)) > 4
    assert not wait_for_leftovers(mark)


@pytest.mark.conformance
def test_idle_connections_do_not_lock_the_player_out():
    with playing("single") as player, ExitStack() as stack:
        for _ in range(2 * server.MAX_CONNECTIONS):
            stack.enter_context(socket.create_connection(("127.0.0.1", urlsplit(player.address).port))).send(b"G")
        assert status_of(player, "frame") == 200


@pytest.mark.conformance
def test_closing_the_terminal_saves_the_game(monkeypatch):
    monkeypatch.setenv("BROWSER", "true")
    terminal, output = os.openpty()
    with subprocess.Popen([sys.executable, "-m", "chaosctl", "play", "single"], stdout=output, stderr=output) as game:
        os.close(output)
        with open(terminal, "rb", buffering=0) as lines:
            next(line for line in lines if b"Ctrl-C" in line)
        game.send_signal(signal.SIGHUP)
    assert Path("single-played.toml").exists()


@pytest.mark.thorough
def test_an_abandoned_game_ends_by_itself(monkeypatch):
    monkeypatch.setenv("BROWSER", "true")
    monkeypatch.setattr(server, "MAX_UNWATCHED_S", 0.2)
    result = CliRunner().invoke(app, ["play", "single"])
    assert "Saved the game in single-played.toml" in result.output


@pytest.mark.thorough
def test_a_game_has_a_maximum_length(monkeypatch):
    monkeypatch.setattr(Simulated, "max_length_ns", 2_200_000_000)
    engine = Simulated(Game("single", [], on_processes=False), Path("results"))
    threading.Thread(target=wait_for, args=[lambda: engine.advance() or engine.is_over]).start()
    engine.speed = 1
    engine.play()
    assert 2_200_000_000 <= engine.now_ns < 2_500_000_000


def test_a_taken_port_is_an_input_error():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        result = CliRunner().invoke(app, ["play", "raft", "--port", str(taken.getsockname()[1])])
    assert isinstance(result.exception, BadInput)
    assert "--port: cannot listen" in str(result.exception)


@pytest.mark.conformance
def test_a_threshold_of_a_service_is_judged_once_a_move_gives_it_a_fault():
    shutil.copytree(EXAMPLES / "standby", "standby")
    threshold = 'expect.thresholds=[{ metric = "failover-time", max = "1ms" }]'
    with playing("standby/asynchronous.toml", "--set", threshold) as player:
        [leader] = wait_for(lambda: [node["name"] for node in player.picture()["nodes"] if node["is_leader"]])
        player.wait_until_served()
        assert not player.post("move", action="crash", nodes=[leader])
        player.post("finish")
        code, report = player.result()
    assert code == 1 or (code == 4 and machine.was_busy()), report
    assert re.search(r"[✗?] failover-time <= 0.001s +≥? ?\d", report), report


def test_without_a_name_each_challenge_is_listed():
    listed = CliRunner().invoke(app, ["play"]).stdout
    assert re.search(r"chaosctl play split-brain +Overdraw the account", listed)
    assert listed.count("chaosctl play ") == 10

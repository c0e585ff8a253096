"""Trials of Compose projects on a real engine."""

import json
import os
import re
import select
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from chaosctl.support.errors import ExitCode
from tests.services.containers.conftest import (
    CHAOSCTL,
    SHOP,
    chaosctl,
    copy_project,
    text_of_results,
    things_of_chaosctl,
    verdict_of,
)

# One at a time, because each test looks at all that the engine has.
pytestmark = [pytest.mark.linux, pytest.mark.processes, pytest.mark.xdist_group("containers"), pytest.mark.timeout(900)]


LOST_ANSWER = """
name = "lost-answer"
application = "compose.toml"
settle = "1s"
workload.timeout = "20s"

[[trials]]
request = "order"
kind = "reset"
when = { from = "db", to = "api", message = "answer to COMMIT (WRITES)", with_id = true }
"""


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("bug", "profiles", "writes", "verdict"),
    [("dual-write", "", "INSERT orders", "fail"), ("none", "outbox", "INSERT orders, INSERT outbox", "pass")],
)
def test_a_lost_answer_to_a_commit_fails_only_the_shop_with_a_dual_write(bug, profiles, writes, verdict, monkeypatch):
    shutil.copytree(SHOP, Path.cwd(), dirs_exist_ok=True)
    Path("lost-answer.toml").write_text(LOST_ANSWER.replace("WRITES", writes))
    monkeypatch.setenv("BUG", bug)
    monkeypatch.setenv("COMPOSE_PROFILES", profiles)

    result = verdict_of("lost-answer.toml")

    assert result["verdict"] == verdict, result["why"]
    assert "only-for-development" not in text_of_results()
    assert not things_of_chaosctl()


ALL_MATTERS = '--set=expect.matters=["*"]'


@pytest.mark.conformance
def test_a_compose_file_and_a_command_find_that_redis_forgets():
    copy_project("blog")
    command = [ALL_MATTERS, "--only=POST", "--", "python3", "scenario.py"]

    (finding,) = json.loads(chaosctl("explore", "compose.yaml", "--json", *command).stdout)["findings"]

    assert finding["cause"] == "lost in a crash of job-queue"
    assert "without `appendonly yes`" in finding["details"][0]
    assert chaosctl("run", finding["file"]).returncode == ExitCode.REGRESSED


MIGRATE = '--set=system.services.api.before_start=["migrate"]'

REDEEM = ["--", "curl", "--fail", "--silent", "--request", "POST", "{url}/redeem/{id}"]


@pytest.mark.conformance
def test_a_database_without_a_kind_is_named():
    copy_project("vouchers")

    no_kind = '--set=system.services.store.kind=""'
    unseen = chaosctl("explore", "compose.yaml", "--json", "--limit=1", MIGRATE, no_kind, *REDEEM)
    assert any("uses store, which may keep data" in gap for gap in json.loads(unseen.stdout)["gaps"])


@pytest.mark.conformance
def test_the_instances_of_a_search_share_one_build(monkeypatch, tmp_path_factory):
    copy_project("vouchers")
    spy = tmp_path_factory.mktemp("spy") / "docker"
    spy.write_text(f'#!/bin/sh\necho "$@" >>{spy}.log\nexec {shutil.which("docker")} "$@"\n')
    spy.chmod(0o755)
    monkeypatch.setenv("PATH", str(spy.parent), prepend=os.pathsep)

    process = chaosctl("explore", "compose.yaml", "--json", "--workers=2", "--limit=6", MIGRATE, ALL_MATTERS, *REDEEM)

    result = json.loads(process.stdout)
    assert (result["verdict"], bool(result["findings"][0]["file"])) == ("fail", True)
    assert "instance" not in process.stderr
    assert len(re.findall(r" build$", spy.with_suffix(".log").read_text(), re.MULTILINE)) == 1


@pytest.fixture
def real_stack(monkeypatch):
    """Listen at the ports that the vouchers publish, and return the two sockets."""
    with socket.create_server(("", 0)) as http, socket.create_server(("127.0.0.1", 0)) as database:
        monkeypatch.setenv("HTTP_PORT", str(http.getsockname()[1]))
        monkeypatch.setenv("DATABASE_PORT", str(database.getsockname()[1]))
        yield http, database


@pytest.mark.conformance
def test_a_scenario_with_fixed_ports_reaches_the_run_and_not_the_real_stack(real_stack):
    copy_project("vouchers")

    process = chaosctl("explore", "compose.yaml", MIGRATE, ALL_MATTERS, "--", sys.executable, "scenario.py")

    assert process.returncode == ExitCode.REGRESSED, process.stdout + process.stderr
    assert select.select(real_stack, [], [], 0)[0] == []


@pytest.mark.conformance
@pytest.mark.parametrize("is_chosen", [True, False])
def test_without_a_network_of_its_own_no_scenario_starts_beside_the_real_stack(real_stack, is_chosen):
    copy_project("vouchers")
    real_stack[0].close()
    forbid_namespaces = 'echo 0 > /proc/sys/user/max_net_namespaces; exec "$@"'
    prefix = [] if is_chosen else ["unshare", "--map-root-user", "sh", "-c", forbid_namespaces, "-"]
    options = ["--set=system.scenario_network=shared"] * is_chosen

    command = [*prefix, *CHAOSCTL, "explore", "compose.yaml", *options, "--", "touch", "started"]
    process = subprocess.run(command, capture_output=True, text=True, check=False)

    assert process.returncode == ExitCode.RUN_ERROR
    assert f"publishes port {os.environ['DATABASE_PORT']}, and something is listening" in process.stderr
    assert ("remove system.scenario_network" if is_chosen else "user.max_net_namespaces") in process.stderr
    assert not Path("started").exists()

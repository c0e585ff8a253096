"""A search that is frozen, killed and resumed finds what an undisturbed one does, and keeps its finished trials."""

import json
import os
import random
import shlex
import signal
import time
from contextlib import suppress
from pathlib import Path

import pytest

from chaosctl.applications.records.exploration import read_search
from chaosctl.recording.files.folder import EVENTS_FILE, HISTORY_FILE
from chaosctl.support.errors import ExitCode
from chaosctl.support.process_tree import descendants, signal_tree
from tests.applications.search.till import (
    assert_is_whole,
    chaosctl,
    explore,
    exploring,
    instances,
    processes,
    result_of,
    wait_for_line,
    write_till,
)
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.conformance, pytest.mark.timeout(900)]

LATEST = Path("results/till/latest")


def finished_trials():
    search = read_search(LATEST.resolve())
    return {(*run.path, name) for run in search.runs for name in run.trials} if search else set()


def freeze_for_a_while(pid):
    os.kill(pid, signal.SIGSTOP)
    time.sleep(5)  # The api gives up a call before that.
    os.kill(pid, signal.SIGCONT)


def harm_an_instance(chance):
    harms = [
        lambda pid: os.kill(pid, signal.SIGKILL),
        lambda pid: os.kill(pid, signal.SIGSTOP),
        freeze_for_a_while,
        lambda pid: signal_tree(pid, signal.SIGSTOP),
        lambda pid: os.kill(descendants(pid)[0], signal.SIGSTOP),  # Its supervisor.
    ]
    harm = chance.choice(harms)
    with suppress(IndexError, ProcessLookupError):  # It has ended.
        harm(chance.choice([pid for pid in instances() if descendants(pid)]))


def test_a_search_that_is_frozen_killed_and_resumed_finds_the_same():
    write_till()
    chance, finished = random.Random(0), set()
    for number in [*chance.sample([signal.SIGKILL, signal.SIGINT], 2), None]:
        with exploring("--resume", f"--workers={chance.choice([1, 2])}") as process:
            wait_for_line(process, "Running")
            time.sleep(chance.uniform(0, 3))
            harm_an_instance(chance)
            time.sleep(chance.uniform(0, 2))
            if number:
                process.send_signal(number)
            if number != signal.SIGKILL:
                result = result_of(process)
        assert finished <= finished_trials()
        finished = finished_trials()
    assert_is_whole(result)
    assert not result["resume_command"]
    wait_until(lambda: not processes())


def test_the_printed_command_goes_on_after_torn_lines_unless_something_has_changed():
    write_till()
    process = chaosctl("explore", "till.toml", "--workers=1", "--only=pay", "--limit=2", "--json")
    _, *command = shlex.split(json.loads(process.stdout)["resume_command"])
    finished = finished_trials()

    def refusal(*arguments):
        process = chaosctl(*command, *arguments)
        assert process.returncode == ExitCode.BAD_INPUT, process.stderr
        return process.stderr

    assert "settle differs" in refusal("--set=settle=1s")
    Path("planted_till.py").write_text("")
    assert "planted_till.py differs" in refusal()
    write_till()
    Path("migration.sql").write_text("DROP INDEX one_payment;")
    assert "migration.sql differs" in refusal()
    Path("migration.sql").unlink()

    for log in (LATEST / EVENTS_FILE, LATEST / HISTORY_FILE):
        log.write_bytes(log.read_bytes()[:-12])
    assert_is_whole(json.loads(chaosctl(*command, "--json").stdout))
    assert finished & finished_trials()  # The torn line may be that of the second trial.


def test_a_search_is_not_resumed_while_it_runs_or_for_other_requests_and_passes_after_a_kill(monkeypatch):
    write_till()
    options = ["--workers=1", "--resume", "--", "sh", "-c", "curl -fsS -X POST $BASE_URL/$ACTION/$CHAOSCTL_ID"]
    monkeypatch.setenv("ACTION", "ship")
    with exploring(*options) as process:
        wait_until(finished_trials)
        process.send_signal(signal.SIGSTOP)
        assert "is still running" in chaosctl("explore", "till.toml", *options).stderr
        os.kill(instances()[0], signal.SIGKILL)
    assert "now has POST /send/*" in chaosctl("explore", "till.toml", *options, ACTION="send").stderr
    assert explore(*options)["verdict"] == "pass"
    assert (
        chaosctl("check").returncode
        == chaosctl("report", "--html", "--junit", "junit.xml").returncode
        == ExitCode.PASSED
    )

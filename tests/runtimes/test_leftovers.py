"""No process outlives the runner, whichever signal ends it.

The runner is victim.py, whose nodes are hard to clean up. leftovers.py finds its processes by their mark.
"""

import os
import random
import signal
import subprocess
import sys
import time
import uuid
from pathlib import Path

import pytest

from tests.conftest import HANG_TIMEOUT_S, every_third
from tests.runtimes.leftovers import MARK, left_after, marked

pytestmark = pytest.mark.processes

VICTIM = [sys.executable, str(Path(__file__).with_name("victim.py"))]
SIGNALS = [signal.SIGKILL] * 20 + [signal.SIGTERM] * 5 + [signal.SIGINT] * 5
STARTUP_RANGE_S = (0.05, 0.9)
"""Roughly from the runner's first imports to its first restarts."""

TRIO_IDLE_THREAD_TIMEOUT_S = 10


def signals_with_delays():
    """Return (signal, seconds until it is sent) pairs, the same in every test session."""
    rng = random.Random(2024)
    return [(number, round(rng.uniform(*STARTUP_RANGE_S), 3)) for number in SIGNALS]


@pytest.fixture
def victim(tmp_path):
    """Return a function that starts victim.py in a new session, and returns the process and its mark."""
    started = []

    def start():
        mark = uuid.uuid4().hex
        environment = os.environ | {MARK: mark}
        process = subprocess.Popen(
            [*VICTIM, str(tmp_path)], env=environment, stdout=subprocess.PIPE, start_new_session=True
        )
        started.append(process)
        return process, mark

    yield start
    for process in started:
        process.kill()
        process.wait()
        process.stdout.close()


@pytest.mark.thorough
@pytest.mark.parametrize(("number", "delay"), every_third(signals_with_delays()))
def test_a_signal_at_a_random_time_leaves_no_process(victim, number, delay):
    process, mark = victim()
    time.sleep(delay)
    os.killpg(process.pid, number)  # The whole foreground group, as a terminal does.
    process.wait(timeout=HANG_TIMEOUT_S)
    assert left_after(mark) == []


def test_ctrl_c_cleans_up_before_the_runner_exits(victim):
    process, mark = victim()
    assert process.stdout.readline() == b"up\n"
    assert len(marked(mark)) > 5
    process.send_signal(signal.SIGINT)
    process.wait(timeout=HANG_TIMEOUT_S)
    assert left_after(mark, timeout_s=0) == []  # The runner must wait for its supervisor before it exits.


@pytest.mark.conformance
def test_nodes_survive_the_exit_of_idle_worker_threads(victim):
    """Linux sends the parent-death signal when the spawning thread exits, even if its process continues."""
    process, mark = victim()
    assert process.stdout.readline() == b"up\n"
    before = {line.split(":")[0] for line in marked(mark)}
    time.sleep(1.5 * TRIO_IDLE_THREAD_TIMEOUT_S)
    assert process.poll() is None
    stayed = [line for line in marked(mark) if line.split(":")[0] in before]
    assert any("cat" in line for line in stayed)
    assert any("yes" in line for line in stayed)
    process.kill()
    process.wait()
    assert left_after(mark) == []

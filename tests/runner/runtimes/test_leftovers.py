"""No process outlives the runner, whichever signal ends it.

The runner is runner_to_kill.py, whose nodes are hard to clean up. leftovers.py finds its processes by their mark.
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

from tests.conftest import HANG_TIMEOUT_S
from tests.runner.runtimes.leftovers import MARK_VARIABLE, marked_processes, wait_for_leftovers
from tests.runner.runtimes.runner_to_kill import COMMANDS

pytestmark = pytest.mark.processes

RUNNER_COMMAND = [sys.executable, str(Path(__file__).with_name("runner_to_kill.py"))]
SIGNALS = [signal.SIGKILL] * 7 + [signal.SIGTERM] * 2 + [signal.SIGINT]
STARTUP_RANGE_S = (0.05, 0.9)
"""Roughly from the runner's first imports to its first restarts."""

REPEAT_SIGNAL_AFTER_S = 30

TRIO_IDLE_THREAD_TIMEOUT_S = 10


def signals_with_delays():
    """Return (signal, seconds until it is sent) pairs, the same in every test session."""
    generator = random.Random(2024)
    return [(signal_number, round(generator.uniform(*STARTUP_RANGE_S), 3)) for signal_number in SIGNALS]


@pytest.fixture
def start_runner(tmp_path):
    """Return a function that starts runner_to_kill.py in a new session, and returns the process and its mark."""
    processes = []

    def start():
        mark = uuid.uuid4().hex
        environment = os.environ | {MARK_VARIABLE: mark}
        process = subprocess.Popen(
            [*RUNNER_COMMAND, str(tmp_path)], env=environment, stdout=subprocess.PIPE, start_new_session=True
        )
        processes.append(process)
        return process, mark

    yield start
    for process in processes:
        process.kill()
        process.wait()
        process.stdout.close()


@pytest.mark.thorough
@pytest.mark.parametrize(("signal_number", "delay_s"), signals_with_delays())
def test_a_signal_at_a_random_time_leaves_no_process(start_runner, signal_number, delay_s):
    process, mark = start_runner()
    time.sleep(delay_s)
    os.killpg(process.pid, signal_number)  # The whole foreground group, as a terminal does.
    try:
        process.wait(timeout=REPEAT_SIGNAL_AFTER_S)
    except subprocess.TimeoutExpired:
        # Python drops a KeyboardInterrupt that hits a callback of its import system. A user would press Ctrl-C again.
        os.killpg(process.pid, signal_number)
        process.wait(timeout=HANG_TIMEOUT_S)
    assert wait_for_leftovers(mark) == []


@pytest.mark.thorough
def test_ctrl_c_cleans_up_before_the_runner_exits(start_runner):
    process, mark = start_runner()
    assert process.stdout.readline() == b"up\n"
    assert len(marked_processes(mark)) > len(COMMANDS)
    process.send_signal(signal.SIGINT)
    process.wait(timeout=HANG_TIMEOUT_S)
    assert wait_for_leftovers(mark, timeout_s=0) == []  # The runner must wait for its supervisor before it exits.


@pytest.mark.conformance
def test_nodes_survive_the_exit_of_idle_worker_threads(start_runner):
    """Linux sends the parent-death signal when the spawning thread exits, even if its process continues."""
    process, mark = start_runner()
    assert process.stdout.readline() == b"up\n"
    pids_before = {line.split(":")[0] for line in marked_processes(mark)}

    time.sleep(1.5 * TRIO_IDLE_THREAD_TIMEOUT_S)
    assert process.poll() is None
    survivors = [line for line in marked_processes(mark) if line.split(":")[0] in pids_before]
    assert any("cat" in line for line in survivors)
    assert any("yes" in line for line in survivors)
    process.kill()
    process.wait()
    assert wait_for_leftovers(mark) == []

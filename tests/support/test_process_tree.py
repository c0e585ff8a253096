"""Finding and signalling the descendants of a process."""

import signal
import subprocess

import pytest

from chaosctl.support.process_tree import descendants, is_waiting, signal_tree
from tests.conftest import HANG_TIMEOUT_S
from tests.waiting import wait_until

SHORT_LIVED_CHILDREN = "for round in $(seq 300); do (sleep 0 & sleep 0 & wait) & sleep 0; wait; done"


@pytest.mark.conformance
def test_reading_a_tree_tolerates_exiting_processes():
    """Processes vanish from /proc between any two reads, which must never raise."""
    with subprocess.Popen(["sh", "-c", SHORT_LIVED_CHILDREN]) as shell:
        while shell.poll() is None:
            descendants(shell.pid)
            is_waiting(shell.pid)


def test_a_signal_reaches_every_descendant():
    script = "(sleep 1000 & sleep 1000 & wait) & wait"
    descendant_count = 3  # A subshell with two children.
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE) as shell:
        wait_until(lambda: len(descendants(shell.pid)) >= descendant_count)

        signal_tree(shell.pid, signal.SIGKILL)

        shell.communicate(timeout=HANG_TIMEOUT_S)  # A surviving descendant would keep stdout open.
        assert shell.returncode == -signal.SIGKILL

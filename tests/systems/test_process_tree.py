"""Which processes belong to a node, while they come and go."""

import subprocess

from chaosctl.linux.process_tree import descendants, is_waiting, signal_tree

BUSY = "for round in $(seq 300); do (/bin/true & /bin/true & wait) & /bin/true; wait; done"


def test_a_tree_is_read_while_its_processes_end():
    with subprocess.Popen(["sh", "-c", BUSY]) as shell:
        while shell.poll() is None:
            descendants(shell.pid)
            is_waiting(shell.pid)


def test_a_signal_reaches_every_descendant():
    with subprocess.Popen(["sh", "-c", "(sleep 1000 & sleep 1000 & wait) & wait"]) as shell:
        while len(descendants(shell.pid)) < 3:
            pass
        signal_tree(shell.pid, 9)
        assert shell.wait() == -9

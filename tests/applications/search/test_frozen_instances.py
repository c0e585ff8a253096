"""A search whose instances are frozen or killed finds what an undisturbed one does."""

import os
import random
import signal
import time
from contextlib import suppress

import pytest

from chaosctl.support.process_tree import descendants, signal_tree
from tests.applications.search.till import (
    assert_is_whole,
    exploring,
    instances,
    processes,
    result_of,
    wait_for_line,
    write_till,
)
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.conformance, pytest.mark.timeout(900)]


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


@pytest.mark.parametrize("seed", range(3))
def test_a_search_finds_the_same_if_an_instance_is_frozen_or_killed(seed):
    write_till()
    chance = random.Random(seed)
    with exploring(f"--workers={chance.choice([1, 2])}") as process:
        wait_for_line(process, "Running")
        time.sleep(chance.uniform(0, 3))
        harm_an_instance(chance)
        assert_is_whole(result_of(process))
    wait_until(lambda: not processes())

"""An adapter's threads share one CPU under a high load, and are left alone under an ordinary one."""

import os
import threading
from types import SimpleNamespace

import pytest

from chaosctl.services.adapter import workers


@pytest.mark.parametrize(("operations_per_s", "is_pinned"), [(500, False), (2000, True)])
@pytest.mark.linux
def test_threads_are_pinned_only_under_a_high_load(monkeypatch, operations_per_s, is_pinned):
    now_s = 0.0
    cpus_by_thread = {}
    monkeypatch.setattr(workers, "time", SimpleNamespace(monotonic=lambda: now_s))
    monkeypatch.setattr(os, "sched_setaffinity", cpus_by_thread.__setitem__)
    monkeypatch.setattr(os, "sched_setscheduler", lambda *_arguments: None)
    pinning = workers.PinningUnderLoad()

    for _ in range(operations_per_s):
        now_s += 1 / operations_per_s
        pinning.count_operation()

    assert (threading.get_native_id() in cpus_by_thread) == is_pinned
    assert len(set().union(*cpus_by_thread.values())) == int(is_pinned)

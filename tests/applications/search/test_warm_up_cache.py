"""A further instance shortens its warm-up with the lessons of the first, but only if it behaves like that one."""

from pathlib import Path
from queue import SimpleQueue

import pytest

from chaosctl.applications.execution.warm_up.warm_up import WarmUpCache
from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.search.local_instance import LocalInstance
from chaosctl.applications.search.protocol import Finish, InstanceEnded, ReadyForTrials, UseWarmUpCache, job_for
from chaosctl.recording.files.stored_run import read_run
from tests.applications.search.till import write_till

pytestmark = [pytest.mark.processes, pytest.mark.conformance, pytest.mark.timeout(900)]


def warm_up(known, poll):
    """Return the judge of a new instance, and its lessons."""
    write_till(POLL=poll)
    reports = SimpleQueue()
    instance = LocalInstance(job_for(Path("till.toml"), [], name="till", results="results"), reports.put)
    instance.send(UseWarmUpCache(known))
    instance.send(Finish())
    while not isinstance(report := reports.get(), InstanceEnded):
        if isinstance(report, ReadyForTrials):
            cache = report.cache
    assert not report.failure
    return judge_trials(read_run(Path(report.folder)).recording, [])[0], cache


def test_the_cache_replaces_no_reference_run_and_counts_only_where_the_idle_application_does_the_same():
    first, cache = warm_up(WarmUpCache(), "/rates")
    cache.idle.polled.append("only-in-the-lessons")

    for poll, polled in {"/rates": ["only-in-the-lessons"], "/news": []}.items():
        other, _ = warm_up(cache, poll)
        assert other.warm_up.polled == polled
        assert other.warm_up.polls == first.warm_up.polls
        assert other.warm_up.requests == first.warm_up.requests
        assert [each.requests for each in other.runs] == [each.requests for each in first.runs]

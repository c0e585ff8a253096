"""Runs with Redis as the broker: acknowledged messages survive a crash, or a check fails.

tests/patterns/test_conformance.py compares the verdicts of all these experiments.
"""

import pytest

from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput, ExitCode, MissingRequirement
from tests.conftest import fails_given_time, skip_at_end, text_of
from tests.services.backends.conftest import need

pytestmark = [pytest.mark.processes, pytest.mark.thorough]


@pytest.mark.conformance
def test_reconciliation_repairs_messages_lost_by_an_in_memory_broker(on_processes):
    need("redis")
    run = on_processes("outbox/redis-snapshots", overrides=["grace=5s"])  # A busy machine restarts Redis late.
    assert run.as_expected, run.why
    assert run.violated <= {"durability", "no-lost-messages"}
    assert fails_given_time("no-lost-messages", run.finished.recording)
    assert 0 < run.metric("lost-writes") <= len(run.events("repaired"))


@pytest.mark.conformance
def test_a_dead_letter_does_not_count_as_lost(on_processes):
    need("redis")
    overrides = [
        'system.options.broker="redis"',
        'system.options.broker_sync="everysec"',
        'expect.checks=["no-lost-messages"]',
        "workload.rate=20",  # Few orders and much time, so that a slow machine gets to the last redelivery too.
        "system.options.customers=2",
        "workload.options.customers=2",
        "grace=10s",
    ]

    run = on_processes("transactional-message/order-unpaid", overrides=overrides)

    verdict = run.finished.verdict
    assert run.as_expected or (verdict.why_cites_disturbance and skip_at_end(verdict.disturbance)), run.why
    assert run.events("dead_lettered")
    assert verdict.checks["no-lost-messages"].result == "unknown"


@pytest.mark.usefixtures("nothing_installed")
def test_a_missing_broker_names_its_package(on_processes):
    with pytest.raises(
        MissingRequirement, match=r"unknown, not run: redis is not installed\. Run: (apt-get|brew) install redis"
    ) as missing:
        on_processes("outbox/redis-append-only")
    assert missing.value.exit_code == ExitCode.UNKNOWN


def test_a_misspelt_broker_gets_one_error_with_a_suggestion():
    with pytest.raises(BadInput, match=r'not "rediss"\. Did you mean "redis"') as raised:
        load(text_of("outbox/redis-append-only"), catalogue(), overrides=["system.options.broker=rediss"])
    assert len(raised.value.diagnostics) == 1

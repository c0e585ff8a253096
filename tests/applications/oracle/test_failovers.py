"""The verdict on a trial in which one replica fails, and what the report says about the failover."""

from dataclasses import replace

import msgspec
import pytest

from chaosctl.applications.oracle.verdict.causes import suspect_of
from chaosctl.applications.oracle.wording.failovers import failover_remarks, untested_failovers
from chaosctl.applications.records.trials import Absence
from chaosctl.applications.records.warm_up import KnownService
from tests.applications.oracle.recordings import (
    FAILOVER,
    OWN_ID,
    app,
    changed,
    mail,
    new,
)

INVOICE = new("invoices", owner=OWN_ID)
NEW_HOLDER = changed("leases", holder=("a", "b"))


def with_leader(changes):
    run = app(changes)
    services = run.warm_up.services | {"worker": KnownService(role="worker", replicas=2, leases=["leases"])}
    return replace(run, warm_up=msgspec.structs.replace(run.warm_up, services=services))


BILLING = with_leader([INVOICE])


def failover(changes, by="pause", failover_s=3.0, run=BILLING, **fields):
    absence = Absence(node="worker-1", length_s=30, failover_s=failover_s)
    return run.fault(changes, fault=FAILOVER | {"by": by}, absence=absence, **fields)


def test_a_lease_may_change_its_holder_and_other_data_may_not():
    assert failover([INVOICE, NEW_HOLDER]).verdict() == "pass"
    assert failover([INVOICE, NEW_HOLDER], run=app([INVOICE])).verdict() != "pass"
    assert failover([INVOICE, new("leases", owner=OWN_ID)]).verdict() != "pass"


def test_a_stale_leader_and_two_lasting_leaders_are_two_findings():
    stale, lasting = (failover([INVOICE, INVOICE], is_follow_up=each).judgement() for each in (False, True))
    assert "paused for 30.0 s" in stale.symptom.details[0]
    assert "fencing token" in suspect_of(stale.trial, stale.symptom, BILLING.warm_up).remedy
    assert "active at once" in lasting.symptom.details[-1]
    assert len({suspect_of(each.trial, each.symptom, BILLING.warm_up).key for each in (stale, lasting)}) == 2


def test_a_crash_excuses_a_second_mail_only_for_the_request_that_it_hit():
    mails = [mail()]
    assert failover(mails * 2, "crash", run=with_leader(mails)).verdict() == "remark"
    assert failover(mails * 2, "crash", run=with_leader(mails), is_follow_up=True).verdict().startswith("doubled")


@pytest.mark.parametrize(
    ("failover_s", "text"), [(3.0, "became active 3.0 s after"), (None, "for 30 s. A lease in leases did not expire")]
)
def test_a_failover_or_its_lack_is_only_a_remark(failover_s, text):
    run = failover([INVOICE], failover_s=failover_s)
    assert run.verdict() == "pass"
    assert text in next(failover_remarks(run.trials, run.warm_up))


def test_a_leader_that_never_failed_is_named():
    assert "A failover of worker" in next(untested_failovers([], BILLING.warm_up))
    assert not list(untested_failovers(failover([INVOICE]).trials, BILLING.warm_up))

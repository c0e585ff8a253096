"""The verdict on a trial in which one replica fails, and what the report says about the failover."""

from dataclasses import replace

import msgspec

from chaosctl.applications.oracle.verdict.causes import suspect_of
from chaosctl.applications.records.warm_up import KnownService
from tests.applications.oracle.judging import explore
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


def failover(changes, by="pause", run=BILLING, **fields):
    return run.fault(changes, fault=FAILOVER | {"by": by}, **fields)


def test_a_lease_may_change_its_holder_and_other_data_may_not():
    assert failover([INVOICE, NEW_HOLDER]).verdict() == "pass"
    assert failover([INVOICE, NEW_HOLDER], run=app([INVOICE])).verdict() != "pass"
    assert failover([INVOICE, new("leases", owner=OWN_ID)]).verdict() != "pass"


def test_a_stale_leader_and_a_second_leader_are_two_findings():
    judgements = [failover([INVOICE, INVOICE], by).judgement() for by in ("pause", "isolation")]
    assert len({suspect_of(each.trial, each.symptom, BILLING.warm_up).key for each in judgements}) == 2


def test_a_failover_loses_no_response_and_so_excuses_no_second_mail():
    assert failover([mail()] * 2, run=with_leader([mail()])).verdict() == "doubled: smtp"


def test_a_leader_that_never_failed_is_named():
    assert any("failover of worker" in note for note in explore(BILLING.fault([INVOICE])).not_tested)
    assert not any("failover" in note for note in explore(failover([INVOICE])).not_tested)

"""A key that a fault leaves without an expiry is a bug if a later request fails, even if the file declares nothing."""

import pytest
from msgspec.structs import replace

from chaosctl.applications.records.trials import Outage, RecoveryResult
from tests.applications.oracle.judging import explore
from tests.applications.oracle.recordings import CONFLICT, ERROR, NOW_S, OK, app, key, message, new

EXPORT = new("exports", state="done")
LOCK, OWN_LOCK = key("lock:export", None, "token"), key("lock:{id}", None, "token")
EXPIRING_LOCK = key("lock:export", None, "token", expires=True)
REJECTED = Outage(what="It answers 409.", did_restart_help=False, is_proven=False, has_failed_request=True)


def locking(changes=(EXPORT,), name="lock:export", **warm_up):
    """Return an application whose request writes this key, and makes these changes without a fault."""
    write = message(dest="broker", label=f"SETNX {name}", writes=[name], commits=True)
    return app(list(changes), request={"messages": [write]}, **warm_up).declaring()


def after_fault(application, left=(LOCK,), outage=REJECTED, **recovery):
    return application.fault(list(left), ERROR, CONFLICT, recovery=RecoveryResult(outage=outage, **recovery))


PER_REQUEST = locking(name="lock:*")
ONLY_ONCE = PER_REQUEST.twice([EXPORT], OK, CONFLICT)

BUGS = {
    "the request deletes it": (after_fault(locking()), "lock:export"),
    "it usually expires": (after_fault(locking([EXPORT, EXPIRING_LOCK])), "lock:export"),
    "later requests get errors": (after_fault(locking(), outage=replace(REJECTED, is_proven=True)), "lock:export"),
    "only its release is lost": (locking().fault([EXPORT, LOCK], outage=REJECTED), "lock:export"),
    "it locks the retry out": (after_fault(PER_REQUEST, [OWN_LOCK], None), "lock:{id}"),
    "as if the work were done": (after_fault(ONLY_ONCE, [OWN_LOCK], None), "lock:{id}"),
}

NO_PROOF = {
    "it expires": after_fault(locking(), [EXPIRING_LOCK]),
    "no later request fails": locking().fault([EXPORT, LOCK]),
    "only the first retry came too early": after_fault(locking(), outage=None),
    "it stays without a fault too": after_fault(locking([EXPORT, LOCK])),
    "only a fault writes it": after_fault(locking(name="other")),
    "it is a queue": after_fault(locking(polled=["lock:export"])),
    "only background work is late": after_fault(locking(), outage=replace(REJECTED, has_failed_request=False)),
    "a restart helps although it stays": after_fault(locking(), outage=replace(REJECTED, did_restart_help=True)),
    "the wait was short": after_fault(locking(), is_cut_short=True),
    "new requests have other keys": PER_REQUEST.fault([EXPORT, OWN_LOCK], outage=REJECTED),
    "the retry is rejected because the work is done": after_fault(ONLY_ONCE, [EXPORT, OWN_LOCK], None),
    "its value is its deadline": after_fault(PER_REQUEST, [key("lock:{id}", None, NOW_S + 5)], None),
}


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(("run", "name"), BUGS.values(), ids=BUGS)
def test_an_abandoned_key_that_makes_a_later_request_fail_is_a_bug(run, name):
    assert run.verdict() == f"stays locked: {name}"
    exploration = explore(run, again=run)
    assert exploration.verdict == "fail"
    assert name in exploration.findings[0].title


@pytest.mark.parametrize("run", NO_PROOF.values(), ids=NO_PROOF)
def test_a_key_is_not_blamed_without_proof(run):
    assert not any(symptom.is_proven for symptom in run.judgement().symptoms)


def test_the_twin_whose_lock_expires_passes():
    assert after_fault(locking(), [EXPIRING_LOCK], None).verdict() in ("pass", "remark")

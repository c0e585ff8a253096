"""What a lease with fencing tokens promises, of a grantor, a holder, and of all together.

A holder leads while a majority of the five grantors have granted its token. `requested` is the token that it last
asked for. A grantor's `lease` is (token, holder).

Tests of one role call its handlers directly. `calls` stands in for its node, and logs what the role does.
"""

import pytest

from chaosctl.node.messages import ErrorCode
from chaosctl.patterns.elections.leadership import WhoLeads, WhoLeadsOk
from chaosctl.patterns.elections.lease import LEASE, Ask, Granted, Grantor, Holder, LeaseOptions, Rejected, Release
from tests.patterns.fake_calls import FakeCalls, FakeStore
from tests.patterns.runs import sent_messages, with_faults

LEASE_S = 0.4  # Both are the defaults of their options.
DRIFT = 0.1
GRANTOR_WAITS_S = LEASE_S * (1 + DRIFT)
HOLDER_LEADS_S = LEASE_S * (1 - DRIFT)
NODES = ["n1", "n2", "n3", "n4", "n5", "n6"]


async def start_role(kind: type, name: str = "n1") -> tuple:
    calls = FakeCalls(name, NODES, LeaseOptions(), [])
    calls.placement = {role: tuple(nodes) for role, nodes in LEASE.place(NODES, {}).items()}
    role = kind(calls)
    await role.start()
    calls.log.clear()
    return role, calls


async def start_leading_holder() -> tuple[Holder, FakeCalls]:
    """Return a holder that got the lease at time 0, and its fake node with an empty log."""
    role, calls = await start_role(Holder)
    await role.request_lease()
    for grantor in ("n1", "n2", "n3"):
        await role.on_granted(Granted(src=grantor, token=role.request.token))
    assert role.is_leading
    calls.log.clear()
    return role, calls


# Single roles.


@pytest.mark.trio
async def test_grantor_syncs_before_it_grants():
    role, calls = await start_role(Grantor)
    await role.on_ask(Ask(src="n2", token=6))
    assert calls.position("put", "highest") < calls.position("sync", "grant") < calls.position("reply", "n2")


@pytest.mark.trio
async def test_grantor_renews_only_for_the_holder_with_a_higher_token():
    role, calls = await start_role(Grantor)
    for source, token in (("n2", 6), ("n3", 7), ("n2", 11), ("n2", 11), ("n2", 6)):
        await role.on_ask(Ask(src=source, token=token))
    assert [type(answer) for answer in calls.replied] == [Granted, Rejected, Granted, Rejected, Rejected]
    assert calls.replied[1] == Rejected(requested=7, token=6, holder="n2")


@pytest.mark.trio
async def test_expiry_of_an_old_grant_keeps_its_renewal():
    role, calls = await start_role(Grantor)
    await role.on_ask(Ask(src="n2", token=6))
    await role.on_ask(Ask(src="n2", token=11))
    await role.expire(6)
    await role.on_release(Release(src="n2", token=6))
    assert role.grant == (11, "n2")
    await role.expire(11)
    assert role.grant is None
    assert calls.first_arguments("sleep") == [pytest.approx(GRANTOR_WAITS_S)] * 2


@pytest.mark.trio
async def test_restarted_grantor_refuses_until_old_grants_expire():
    role, calls = await start_role(Grantor)
    await role.on_ask(Ask(src="n2", token=6))
    restarted = Grantor(calls)
    await restarted.start()
    await restarted.on_ask(Ask(src="n3", token=12))
    assert calls.replied[-1] == Rejected(requested=12, token=6, holder="")
    await restarted.end_recovery()
    await restarted.on_ask(Ask(src="n3", token=12))
    assert calls.replied[-1] == Granted(token=12)


@pytest.mark.trio
async def test_holder_needs_a_majority_of_distinct_grantors_for_one_token():
    role, _calls = await start_role(Holder)
    await role.request_lease()
    for grantor, token in (
        ("n1", role.request.token),
        ("n1", role.request.token),
        ("n2", role.request.token),
        ("n3", role.request.token - 5),
    ):
        await role.on_granted(Granted(src=grantor, token=token))
    assert not role.is_leading
    await role.on_granted(Granted(src="n3", token=role.request.token))
    assert role.is_leading


@pytest.mark.trio
async def test_concurrent_asks_use_distinct_tokens():
    role, calls = await start_role(Holder)

    async def ask_during_sync(_point: str) -> None:
        calls.store.sync = FakeStore(calls.log).sync
        await role.on_operator("ask", {})

    calls.store.sync = ask_during_sync
    await role.request_lease()
    tokens = [body.token for _, body in calls.sent if isinstance(body, Ask)]
    assert len(set(tokens)) == 2


@pytest.mark.trio
async def test_lease_counts_from_the_request_minus_drift():
    role, calls = await start_role(Holder)
    calls.time = 1.0
    await role.request_lease()
    calls.time = 1.2
    for grantor in ("n1", "n2", "n3"):
        await role.on_granted(Granted(src=grantor, token=role.request.token))
    assert role.expires_at == pytest.approx(1.0 + HOLDER_LEADS_S)


@pytest.mark.trio
async def test_expired_holder_refuses_before_its_timer_fires():
    role, calls = await start_leading_holder()
    calls.time = HOLDER_LEADS_S - 0.01
    await role.on_who_leads(WhoLeads(src="n1", forwarded=True))
    calls.time = HOLDER_LEADS_S + 0.01
    await role.on_who_leads(WhoLeads(src="n1", forwarded=True))
    assert calls.replied[0] == WhoLeadsOk(leader="n1", term=role.token)
    assert calls.replied[1].code == ErrorCode.TEMPORARILY_UNAVAILABLE


@pytest.mark.trio
async def test_holder_releases_the_grants_of_a_minority():
    role, calls = await start_role(Holder)
    await role.request_lease()
    await role.on_granted(Granted(src="n1", token=role.request.token))
    for grantor in ("n2", "n3", "n4"):
        await role.on_rejected(Rejected(src=grantor, requested=role.request.token, token=3, holder="n4"))
    assert calls.sent_of_type(Release) == [Release(token=role.request.token)] * 5


@pytest.mark.trio
async def test_leading_holder_releases_nothing_when_its_renewal_is_refused():
    role, calls = await start_leading_holder()
    await role.request_lease()
    for grantor in ("n2", "n3", "n4"):
        await role.on_rejected(Rejected(src=grantor, requested=role.request.token, token=3, holder="n4"))
    assert not calls.sent_of_type(Release)


# Whole runs.

ISOLATED_HOLDER = """
duration = "3s"
grace = "1s"
seed = 1
system = { pattern = "lease" }
workload.rate = 10
"""


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("target", "drift", "is_paused", "overlaps"),
    [
        ("n1", -0.8, False, True),
        (["n2", "n3"], 4.0, False, True),
        ("n1", -0.15, False, False),  # 360 ms take 424 ms, and the grantors wait for 440 ms.
        (["n1", "n2", "n3"], 4.0, True, False),  # Only the ratio of the rates matters.
        (["n1", "n2", "n3"], -0.5, True, False),
    ],
)
def test_leases_overlap_if_the_holder_is_too_slow_for_its_grantors(simulate, target, drift, is_paused, overlaps):
    """The drift begins with the isolation, so it must reach the timers of the last renewal."""
    clock = {"kind": "clock", "target": target, "drift": drift, "at": "1s"}
    absence = {"kind": "pause"} if is_paused else {"kind": "partition", "shape": "isolate"}
    run = simulate(ISOLATED_HOLDER, overrides=[with_faults(clock, absence | {"target": "n1", "at": "1s"})])
    assert len(run.events("became_leader")) > 1
    assert ("no-overlapping-leases" in run.violated) == overlaps


@pytest.mark.thorough
def test_fencing_token_rejects_the_write_of_a_crashed_holder(simulate):
    run = simulate("lease/late-write", seed=2)
    assert run.verdict == "pass"
    refusals = [row for row in sent_messages(run) if row.type == "error" and row.process == "n6"]
    assert refusals
    assert all(b"token" in bytes(row.body) for row in refusals)


@pytest.mark.thorough
def test_successor_waits_for_the_lease_of_a_crashed_holder_to_run_out(simulate):
    run = simulate("lease/holder-crash", seed=2, overrides=["workload.rate=20"])
    assert run.metric("failover-time") > 0.3

"""Clients abandon locks under a random load, which finds a lease that does not end and passes one that does."""

import pytest

from chaosctl import ErrorCode, Message, Pattern, Role, RpcError
from chaosctl.recording.calls import calls_of, successful_calls
from chaosctl.reports.details.limits import not_tried
from chaosctl.support.errors import BadInput

LEASE_S = 0.5
NEVER = 1e9


class Acquire(Message):
    owner: str


class AcquireOk(Message):
    token: int


class Release(Message):
    owner: str


class ReleaseOk(Message):
    pass


class Lock(Role):
    """The first node keeps the lock, with the end of its lease on disk. The others forward requests to it."""

    async def start(self) -> None:
        self.store.put("until", self.end_after_start(self.store.get("until", float, 0.0)))
        self.has_restarted = self.store.get("token", int, 0) > 0

    def end_after_start(self, until: float) -> float:
        return until

    def end_of_new_lease(self) -> float:
        return self.now() + LEASE_S

    async def on_acquire(self, acquire: Acquire) -> None:
        if self.node_id != self.nodes[0]:
            await self.reply(acquire, await self.rpc(self.nodes[0], acquire, 0.5, AcquireOk))
            return
        if self.store.get("owner", str, "") and self.now() < self.store.get("until", float, 0.0):
            raise RpcError(ErrorCode.PRECONDITION_FAILED, "held")
        token = self.store.get("token", int, 0) + 1
        self.store.put("owner", acquire.owner)
        self.store.put("token", token)
        self.store.put("until", self.end_of_new_lease())
        await self.store.sync()
        await self.reply(acquire, AcquireOk(token=token))

    async def on_release(self, release: Release) -> None:
        if self.node_id != self.nodes[0]:
            await self.reply(release, await self.rpc(self.nodes[0], release, 0.5, ReleaseOk))
            return
        is_holder = self.store.get("owner", str, "") == release.owner
        if is_holder:
            self.store.put("owner", "")
        await self.store.sync()
        if not is_holder:
            raise RpcError(ErrorCode.PRECONDITION_FAILED, "not the holder")
        await self.reply(release, ReleaseOk())


class Renews(Lock):
    def end_after_start(self, _until: float) -> float:
        return self.now() + LEASE_S


class LosesTimer(Lock):
    def end_after_start(self, _until: float) -> float:
        return NEVER


class NeverExpires(Lock):
    def end_of_new_lease(self) -> float:
        return NEVER


class StartsNoTimers(Lock):
    def end_of_new_lease(self) -> float:
        return NEVER if self.has_restarted else self.now() + LEASE_S


def pattern_of(role: type[Lock]) -> Pattern:
    checks = ("mutual-exclusion", "fencing-tokens", "free-lock-granted")
    return Pattern(name="leased", summary="A lock", roles={"lock": role}, workloads=("lock",), checks=checks)


CORRECT, RENEWS, LOSES_TIMER, NEVER_EXPIRES, STARTS_NO_TIMERS = map(
    pattern_of, (Lock, Renews, LosesTimer, NeverExpires, StartsNoTimers)
)

CRASH = '{ kind = "crash", target = "n1", at = "1s", restart_after = "800ms" }'
PARTITION = '{ kind = "partition", groups = [["n1"], ["n2"]], at = "600ms", duration = "2s" }'
ROUGH = """
{ kind = "delay", from = "n2", to = "n1", amount = "1200ms", at = "700ms", duration = "1500ms" },
{ kind = "pause", target = "n1", at = { random = ["1s", "2s"] }, duration = "700ms" },
{ kind = "crash", target = "random", at = { random = ["2800ms", "3s"] }, restart_after = "300ms" }
"""


@pytest.fixture
def run_lock(install, simulate):
    def run(pattern, faults, *overrides, seed=1, load="rate = 30"):
        install("leased", f"{__name__}:{pattern}")
        text = f"""duration = "3500ms"
grace = "1s"
faults = [{faults}]
system = {{ pattern = "leased", nodes = 2 }}
workload = {{ {load}, options.lease = "500ms" }}
"""
        return simulate(text, seed, list(overrides))

    return run


@pytest.mark.thorough
@pytest.mark.rows(ci=4)
@pytest.mark.parametrize("seed", range(30))
def test_a_lease_that_ends_on_time_passes_with_no_overrun(run_lock, seed):
    run = run_lock("CORRECT", ROUGH, seed=seed)
    assert run.verdict == "pass", run.why
    assert run.metric("lease-overrun") == 0


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("load", ["rate = 30", "clients = 3"])
def test_a_lease_that_a_restart_renews_passes_and_shows_its_overrun(run_lock, load):
    run = run_lock("RENEWS", CRASH, "system.nodes=1", "workload.hang_up=true", load=load)
    assert run.verdict == "pass", run.why
    grant = [call for call in successful_calls(run.finished.recording, "acquire") if call.ended_ns < 1e9][-1]
    renewed_by_s = 1.8 - grant.ended_ns / 1e9
    assert renewed_by_s - 0.2 < run.metric("lease-overrun") < renewed_by_s + 0.05


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("pattern", "faults"),
    [
        ("LOSES_TIMER", CRASH),
        ("LOSES_TIMER", f"{PARTITION}, {CRASH}"),
        ("STARTS_NO_TIMERS", CRASH),
        ("NEVER_EXPIRES", ""),
    ],
)
def test_a_lease_that_never_ends_fails(run_lock, pattern, faults):
    assert run_lock(pattern, faults).violated == {"free-lock-granted"}


@pytest.mark.thorough
@pytest.mark.parametrize("lease", ["0s", "1h"])
def test_no_lock_is_abandoned_without_a_lease_that_the_run_can_wait_for(run_lock, lease):
    run = run_lock("NEVER_EXPIRES", CRASH, f"workload.options.lease={lease}")
    recording = run.finished.recording
    released = {call.invoked.value["owner"] for call in calls_of(recording, "release")}
    assert {call.result["owner"] for call in successful_calls(recording, "acquire")} <= released
    assert run.verdict == "pass"
    assert "lease-overrun" not in run.finished.metrics
    assert ("the end of a lease" in not_tried(recording)) == (lease == "1h")


def test_a_threshold_on_the_overrun_needs_a_lease(run_lock):
    with pytest.raises(BadInput, match=r"workload\.options\.lease"):
        run_lock("CORRECT", "", "workload.options.lease=0s", 'expect.thresholds=["lease-overrun < 1s"]')

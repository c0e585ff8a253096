"""Cells whose designs have long or random timers: eleven fixed ones, and a generator of more.

Each also writes the plain experiment that is its truth: the whole fault at the full rate, with a scripted operator.
Nothing here uses the review's own schedule, so that a mistake in it cannot cancel out.
"""

from copy import deepcopy
from dataclasses import dataclass, replace
from random import Random

from chaosctl.experiment.toml.dump import dump_tables
from chaosctl.experiment.values import parse_duration
from tests.search.review.reviews import crash, isolation, link_cut, pair, shop, store

PROMOTE = {"command": "promote", "target": "standby"}
DROP_BACKUP = {"command": "drop-backup", "target": "n1"}


@dataclass(frozen=True)
class Case:
    """One design under one fault."""

    design: dict
    fault: dict
    budget: tuple[str, ...]
    warm_up_s: float = 5
    """By then the design has a leader, and its lag has built up."""
    settle_s: float = 10
    """How long the design may need to recover after the repair."""
    operator: dict | None = None
    """What a person would do after `operator_delay`."""
    is_random: bool = False
    """Whether the design draws its timeouts."""
    aim: dict | None = None
    """The `when` that catches a transaction halfway, which a review finds by itself."""

    def at_rate(self, rate):
        design = deepcopy(self.design)
        design.setdefault("workload", {}).update(rate=rate, timeout="1s")
        return replace(self, design=design)

    def plain_toml(self, seed):
        """Return the experiment. The seed draws where the fault falls between two heartbeats or renewals."""
        data = deepcopy(self.design)
        start_s = round(self.warm_up_s * (1 + Random(seed).random() / 2), 3)
        data["duration"] = f"{start_s + parse_duration(self.fault['duration']) + self.settle_s:.3f}s"
        data["grace"] = f"{self.settle_s}s"
        data["expect"] = {"thresholds": list(self.budget)}
        data["faults"] = [self.fault | {"at": f"{start_s}s"} | ({"when": self.aim} if self.aim else {})]
        delay = data["system"].pop("operator_delay", None)
        if self.operator:
            data["faults"].append(
                {"kind": "operator", **self.operator, "at": f"{start_s + parse_duration(delay):.3f}s"}
            )
        return dump_tables(data)


def standby(operator_s, lag_s, fault, budget):
    """Return an asynchronous standby, which an operator promotes."""
    design = pair(f"{operator_s}s", mode="asynchronous", lag=f"{lag_s}s", **_heartbeats(1, backup_timeout=5))
    return Case(design, fault, budget, warm_up_s=lag_s + 10, settle_s=lag_s + 15, operator=PROMOTE)


def synchronous(operator_s, fault, budget, operator):
    return Case(pair(f"{operator_s}s", **_heartbeats(1, backup_timeout=5)), fault, budget, operator=operator)


def automatic(timeout_s, fault, budget, **options):
    """Return a pair whose nodes each go on alone after `timeout_s` without a heartbeat."""
    timers = _heartbeats(1, failure_timeout=timeout_s, backup_timeout=timeout_s / 2)
    return Case(pair(failover="automatic", **timers, **options), fault, budget, settle_s=timeout_s + 10)


def elected(pattern, timeout_s, fault, budget):
    """Return three nodes whose election timeout is drawn from `timeout_s` to twice that."""
    options = _heartbeats(1, election_timeout_min=timeout_s, election_timeout_max=2 * timeout_s)
    design = {"system": {"pattern": pattern, "nodes": 3, "options": options}}
    return Case(design, fault, budget, warm_up_s=3 * timeout_s, settle_s=2 * timeout_s + 5, is_random=True)


def leased(lease_s, fault, budget):
    options = {"duration": f"{lease_s}s", "renewal_interval": f"{lease_s / 4}s"}
    design = {"system": {"pattern": "lease", "nodes": 3, "options": options}}
    return Case(design, fault, budget, warm_up_s=2 * lease_s, settle_s=lease_s + 5, is_random=True)


def _heartbeats(interval_s, **timeouts_s):
    return {name: f"{seconds:g}s" for name, seconds in {"heartbeat_interval": interval_s, **timeouts_s}.items()}


def _raft_in_three_regions():
    case = elected("raft", 10, crash("leader", "3m"), ("downtime <= 60s", "lost-writes == 0"))
    design = store("raft", ["n1"], ["n2"], options=case.design["system"]["options"])
    design["system"]["nodes"] = 3
    design["network"]["regions"]["north"] = ["n3"]
    design["network"]["round_trips"] = {"east": {"west": "30ms", "north": "80ms"}, "west": {"north": "70ms"}}
    return replace(case, design=design)


def _cold_start():
    options = {"standby": "cold", "failover": "manual", "startup_time": "60s", "heartbeat_interval": "100ms"}
    design = {"system": {"pattern": "leader-workers", "nodes": 3, "operator_delay": "90s", "options": options}}
    return Case(design, crash("leader", "4m"), ("downtime < 3m",), operator=PROMOTE)


NO_LOSS = ("downtime <= 60s", "lost-writes == 0")

FIXED = {
    "operator-in-5m": standby(300, 2, crash("leader", "7m"), NO_LOSS),
    "synchronous-link-cut": synchronous(180, link_cut("5m"), NO_LOSS, PROMOTE),
    "lag-of-3m": standby(120, 180, crash("leader", "6m"), ("downtime < 5m", "lost-writes <= 100")),
    "lag-of-30s": standby(240, 30, crash("leader", "6m"), ("lost-writes == 0",)),
    "election-in-60s": elected("raft", 60, crash("leader", "5m"), ("downtime < 90s",)),
    "election-in-10s": _raft_in_three_regions(),
    "split-brain": automatic(30, link_cut("5m"), NO_LOSS, mode="asynchronous", lag="2s"),
    "lease-of-80s": leased(80, crash("leader", "5m"), ("downtime < 90s",)),
    "cold-start": _cold_start(),
    "only-disk-wiped": Case(
        {"system": {"pattern": "single", "nodes": 1}},
        crash("n1", "2m") | {"disk": "wipe"},
        ("lost-writes <= 100",),
        warm_up_s=300,  # Long enough for more than 100 writes at 2 requests a second.
    ),
    "coordinator-down": Case(
        shop("two-phase-commit"), crash("hub", "5m"), ("downtime <= 60s",), aim={"event": "prepared"}
    ),
}


def generated(number):
    """Return a design with timers of 5 s to 2 minutes, under a longer fault, and with limits near its timers."""
    random = Random(number)
    timer_s, operator_s = random.randint(5, 40), random.randint(20, 120)
    length = f"{operator_s + 4 * timer_s + random.randint(20, 120)}s"

    def near(metric, seconds):
        return f"{metric} <= {seconds * random.uniform(0.7, 1.6):.0f}s"

    lost_leader = random.choice([crash("leader", length), isolation("leader", length)])
    cases = [
        standby(operator_s, timer_s, crash("leader", length), (near("downtime", operator_s), near("rpo", timer_s))),
        synchronous(operator_s, crash("n2", length), (near("downtime", operator_s),), DROP_BACKUP),
        automatic(timer_s, random.choice([crash("east", length), link_cut(length)]), (near("downtime", timer_s),)),
        elected("raft", timer_s, lost_leader, (near("downtime", 1.5 * timer_s),)),
        elected("multi-paxos", timer_s, lost_leader, (near("downtime", 1.5 * timer_s),)),
        leased(timer_s, crash("leader", length), (near("downtime", 1.5 * timer_s),)),
    ]
    return cases[number % len(cases)]

"""A small fake catalogue, so that the tests of loading do not depend on the built-in patterns and faults.

It has two patterns: "toy-election", which has a leader and options, and "toy-consensus", which has two roles. Nothing
here ever runs. The loader only reads the declarations, such as the handlers of a role to learn its message types.
"""

from typing import Literal

import pytest
from pydantic import Field

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.fault_table import FaultTable, Match
from chaosctl.experiment.model import Latency
from chaosctl.experiment.values import Duration, Range
from chaosctl.faults import link_faults, partition
from chaosctl.node.messages import Message
from chaosctl.node.pattern import Duration as Seconds
from chaosctl.node.pattern import Options, Pattern
from chaosctl.node.role import Role
from chaosctl.runner.subjects import SUBJECTS, load_scope
from chaosctl.runner.workloads.workload import WorkloadOptions

MINIMAL_EXPERIMENT = """\
name = "x"
duration = "10s"
[system]
pattern = "toy-election"
"""
"""A valid file for this catalogue. It ends inside `[system]`."""

# Messages, roles and options of the two patterns.


class RequestVote(Message):
    term: int


class AppendEntries(Message):
    term: int


class Accept(Message):
    ballot: int


class Voter(Role):
    async def on_request_vote(self, request: RequestVote) -> None: ...

    async def on_append_entries(self, append: AppendEntries) -> None: ...


class Proposer(Role): ...


class Acceptor(Role):
    async def on_accept(self, accept: Accept) -> None: ...


class ForgetsVotes(Voter):
    violates = "election-safety"


class ElectionOptions(Options):
    heartbeat_interval: Seconds = 0.05
    pauses: list[Seconds] = []  # noqa: RUF012 - msgspec copies it.
    retries: int = 3
    mode: Literal["fast", "safe"] = "safe"
    prevote: bool = True


class RegisterOptions(WorkloadOptions):
    keys: int = 5


# Faults, with only the keys that the tests need.


class Crash(FaultTable):
    kind: Literal["crash"] = "crash"
    restart_after: Duration | None = None
    disk: Literal["keep", "lose-tail", "wipe"] = "keep"

    def ends_after(self) -> Range | None:
        return None if self.restart_after is None else Range(self.restart_after, self.restart_after)


class Partition(FaultTable):
    cuts_links = property(lambda _self: True)

    kind: Literal["partition"] = "partition"
    groups: list[list[str]] = []  # noqa: RUF012 - pydantic copies it.

    def target_kinds(self) -> tuple[str, ...]:
        return ()

    def has_sides(self) -> bool:
        return True

    def check_names(self, scope, path) -> None:
        partition.Partition.model_construct(groups=self.groups).check_names(scope, path)


class Delay(FaultTable):
    kind: Literal["delay"] = "delay"
    latency: Latency
    match: Match | None = None

    def check_names(self, scope, path) -> None:
        link_faults.Delay.model_construct(match=self.match).check_names(scope, path)


class Loss(FaultTable):
    kind: Literal["loss"] = "loss"
    share: float = Field(ge=0, le=1)

    def target_kinds(self) -> tuple[str, ...]:
        return ()


# The catalogue.

PATTERNS = {
    "toy-election": Pattern(
        name="toy-election",
        summary="An election.",
        roles={"voter": Voter},
        workloads=("leadership",),
        checks=("election-safety",),
        options=ElectionOptions,
        leader_event="became_leader",
        broken={"forgets-votes": ForgetsVotes},
    ),
    "toy-consensus": Pattern(
        name="toy-consensus",
        summary="A consensus.",
        roles={"proposer": Proposer, "acceptor": Acceptor},
        workloads=("register", "leadership"),
        checks=("linearizable",),
    ),
}
FAULTS = {"crash": Crash, "partition": Partition, "delay": Delay, "loss": Loss}
OPERATIONS_BY_WORKLOAD = {"leadership": ("who-leads",), "register": ("read", "write", "cas")}
DIMENSIONS_BY_METRIC = {
    "availability": ("phase", "side", "f", "node"),
    "downtime": ("phase",),
    "leader-changes": (),
}

UNIT_BY_METRIC = {"availability": "share", "downtime": "s", "leader-changes": "elections"}


@pytest.fixture(scope="session")
def catalogue() -> Catalogue:
    return Catalogue(
        load_check=lambda _name: object,
        check_needs=lambda *_: (),
        subjects={name: kind.keys for name, kind in SUBJECTS.items()},
        load_scope=load_scope,
        patterns=tuple(PATTERNS),
        load_pattern=PATTERNS.__getitem__,
        faults=tuple(FAULTS),
        load_fault=FAULTS.__getitem__,
        workloads=tuple(OPERATIONS_BY_WORKLOAD),
        workload_options=lambda name: RegisterOptions if name == "register" else WorkloadOptions,
        workload_operations=OPERATIONS_BY_WORKLOAD.__getitem__,
        checks=("linearizable", "election-safety", "progress"),
        checks_by_pattern={},
        dimensions_by_metric=lambda: DIMENSIONS_BY_METRIC,
        metric_unit=UNIT_BY_METRIC.__getitem__,
        metric_needs=lambda _name: (),
        metric_types=lambda _name: (),
        workload_reads=lambda _name: ("read",),
        workload_sends=lambda *_: True,
    )

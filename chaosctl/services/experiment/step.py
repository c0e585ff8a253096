"""Divides the faults of an experiment with `wait_for_recovery` into its steps.

Most steps are one fault. But many bugs need a crash at a dangerous moment, which is too short to hit by chance. So a
crash forms a *pair* with the fault before it, if both have the same `at` and that fault creates such a moment:

    partition + crash     The nodes restart while others cannot reach them.
    slow disk + crash     The crash comes after the last writes, and before their syncs.
    disk error + crash    The crash comes after writes have met the error, and before a later sync saves them.
    delay + crash         The crash comes after the last writes, and before their replication.
    operator + crash      The crash comes after an administrator's action, and before the next write.
    failover + crash      The second crash hits the new leader, and the old one returns from the election it missed.

An action may be the second fault too:

    partition + operator  The action begins before the nodes have noticed the partition.

A crash may also wait for a *point* in the program's file handling, such as just before a rename. Such a crash forms a
*chain* with the actions and crashes before it that have the same `at` and `target`. A chain may have any length:

    operator + crash at a point      The crash comes in the middle of the action.
    graceful shutdown + crash at a point    The crash comes while the node shuts down after SIGTERM.
    crash + crash at a point         The second crash comes in the recovery from the first.
    crash + graceful shutdown               The node crashes, starts and stops, with no request in between.

The last of these is a chain although it has no point. A crash at a point that stands alone is a chain of one fault.

A wrong recovery often damages a file in a way that only the next start shows. So a chain may go on after its point:

    crash at a point + crash         The node recovers, takes writes, and crashes again, for a *second start*.
"""

from collections.abc import Sequence
from functools import reduce
from itertools import pairwise
from typing import NamedTuple, cast

from chaosctl.experiment.fault_table import FaultTable, When, fault_names
from chaosctl.experiment.validation.scope import FOLLOWER
from chaosctl.faults.link_faults import Delay
from chaosctl.faults.node_faults import Crash, Disk, Operator
from chaosctl.faults.partition import Partition
from chaosctl.node.file_points import describe_point

NEVER = When(failpoint="write *:pre", nth=10**9)
"""A point that never comes. Its step only makes clients write, until the wait for the point times out."""


class FaultStep(NamedTuple):
    """What happens between two recoveries. Each of its faults has a name."""

    fault: FaultTable
    second: Crash | Operator | None = None
    """The second fault of a pair or a chain."""
    later: tuple[Crash, ...] = ()
    """The faults of a chain after the second."""

    @classmethod
    def of(cls, faults: Sequence[FaultTable]) -> "FaultStep":
        """Return the step of faults that are known to belong together."""
        first, *others = faults
        return reduce(cls.followed_by, cast("list[Crash | Operator]", others), cls(first))

    @property
    def faults(self) -> list[FaultTable]:
        return [self.fault, self.second, *self.later] if self.second else [self.fault]

    @property
    def is_chain(self) -> bool:
        """Whether this step has a crash at a point, or ends with a graceful shutdown right after a restart."""
        if any(isinstance(fault, Crash) and fault.file_point and fault.target for fault in self.faults):
            return True
        if self.second and self.faults[-1].is_graceful_shutdown():
            return isinstance(self.fault, Crash) and not self.fault.is_failover()
        return False

    @property
    def parts(self) -> list[list[FaultTable]]:
        """Its faults, divided before each crash for a second start. The system must recover between two parts."""
        parts = [[self.fault]]
        for previous, fault in pairwise(self.faults):
            if previous.file_point and not fault.file_point and not fault.is_graceful_shutdown():
                parts.append([])
            parts[-1].append(fault)
        return parts

    @property
    def main_fault(self) -> FaultTable:
        """The fault that the others lead up to, or follow up on."""
        return self.parts[0][-1]

    def followed_by(self, fault: Crash | Operator) -> "FaultStep":
        if not self.second:
            return self._replace(second=fault)
        return self._replace(later=(*self.later, cast("Crash", fault)))

    @property
    def name(self) -> str:
        """The name of its main fault, which is also the one that a report blames."""
        return self.main_fault.name or ""

    @property
    def title(self) -> str:
        """What the progress display calls it."""
        main = self.main_fault
        if main.when == NEVER:
            return "only writes"
        return f"{self.name} {describe_point(main.file_point)}" if main.file_point else self.name

    @property
    def holds_syncs(self) -> bool:
        """Whether the step begins with a slow disk that only holds back syncs: in a pair, or as an adaptive fault."""
        is_slow_disk = isinstance(self.fault, Disk) and self.fault.mode == "slow"
        return is_slow_disk and (self.second is not None or self.fault.adaptive)

    def with_follower(self, node: str) -> "FaultStep":
        """Return this step with `node` in place of the word "follower". If `node` is "", the step is unchanged."""
        if not node:
            return self
        faults = []
        for fault in self.faults:
            targets = {key: value for key, value in fault if key in ("target", "source", "dest", "groups") and value}
            faults.append(fault.model_copy(update={key: _with_follower(targets[key], node) for key in targets}))
        return FaultStep.of(faults)

    def again(self) -> "FaultStep":
        """Return a copy for a second try of this step, with "-again" after the name of each fault."""
        return FaultStep.of([fault.model_copy(update={"name": f"{fault.name}-again"}) for fault in self.faults])


def _with_follower(names: object, node: str) -> object:
    """Replace "follower" with `node` in a name, in a list of names, or in the nested lists of `groups`."""
    # A list that has "follower" several times means different nodes, so it stays as it is.
    if isinstance(names, list) and names.count(FOLLOWER) <= 1:
        return [_with_follower(name, node) for name in names]
    return node if names == FOLLOWER else names


def steps_of(faults: Sequence[FaultTable]) -> list[FaultStep]:
    """Return the steps in the order of the file."""
    steps: list[FaultStep] = []
    for fault, name in zip(faults, fault_names(faults), strict=True):
        named = fault.model_copy(update={"name": name})
        if steps and isinstance(named, Crash | Operator) and _joins(steps[-1], named):
            steps[-1] = steps[-1].followed_by(named)
        else:
            steps.append(FaultStep(named))
    return steps


def _joins(step: FaultStep, fault: Crash | Operator) -> bool:
    """Return whether a fault forms a pair or a chain with the step before it."""
    if step.followed_by(fault).is_chain:  # This tells only that it would have the shape of a chain.
        return _form_chain(step, fault)
    return not step.second and _form_pair(step.fault, fault)


def _form_chain(step: FaultStep, fault: Crash | Operator) -> bool:
    """Return whether all faults of the step may stand in a chain that ends with `fault`."""
    if fault.at is None or not isinstance(fault, Crash):
        return False
    for member in (*step.faults, fault):
        if not isinstance(member, Crash | Operator) or member.is_failover():
            return False
        if (member.at, member.target) != (fault.at, fault.target):
            return False
        # The only trigger that a fault in a chain may have is a point in the program's file handling.
        if member.when is not None and not FaultStep(member).is_chain:
            return False
    return True


def _form_pair(first: FaultTable, second: Crash | Operator) -> bool:
    """Return whether two faults are one of the pairs that the module's docstring lists."""
    if first.at != second.at or first.when or second.when or not first.length():
        return False
    if isinstance(first, Partition):
        return not (first.is_failover() or second.is_failover())
    if isinstance(first, Crash):
        return first.is_failover() and isinstance(second, Crash) and not second.is_failover()
    return isinstance(second, Crash) and isinstance(first, Delay | Disk | Operator)

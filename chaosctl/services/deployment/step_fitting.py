"""Fits the steps of a stepwise run to this system and this machine.

chaosctl chooses the faults of the default plan before it knows the system, so it marks them as `adaptive`. If a
failover then takes 4 s, an adaptive partition of 3 s is lengthened to 8 s. A fault that the user writes with the same
keys behaves in the same way. What this machine cannot do, such as a power cut, is left out or replaced.
"""

from itertools import product

from chaosctl.experiment.fault_table import POWER_CUT, FaultTable
from chaosctl.experiment.targets import Target, target_names
from chaosctl.experiment.values import Range
from chaosctl.faults.link_faults import LinkFault
from chaosctl.faults.network.link import LinkEnds
from chaosctl.faults.node_faults import Crash, Disk, Pause
from chaosctl.faults.partition import Partition
from chaosctl.recording.event_types.runner import FaultLengthened, NotTried, PowerNotCut
from chaosctl.runner.subjects.deployment import Parts
from chaosctl.services.deployment.leaders import Leaders
from chaosctl.services.experiment.connections import transport_of
from chaosctl.services.experiment.model import ServiceExperiment
from chaosctl.services.experiment.plan_rows import FAILOVER_S
from chaosctl.services.experiment.step import FaultStep, steps_of
from chaosctl.services.process.call_filter import can_filter
from chaosctl.support.units import NS_PER_S, to_ns

MAX_EXTRA_LENGTH_NS = 10 * NS_PER_S
"""The most by which a lengthened fault outlasts the slowest *failover*, the time until another node led.

A fault must outlast the timers of every node. Twice the time of a failover is enough for that, even with Raft's random
timers. Long timers vary less, so they do not need the full doubling.
"""

CANNOT_HOLD_SYNCS = "to delay fsyncs, chaosctl needs seccomp's user notifications"


class StepFitter:
    """Decides just before each step whether it runs, and with which faults.

    `used_links` is the network's growing set of the links that have carried traffic.
    `why_no_power_cut` says why this machine cannot cut the power of a disk, and is empty if it can.
    """

    def __init__(
        self, parts: Parts[ServiceExperiment], leaders: Leaders, used_links: set[LinkEnds], why_no_power_cut: str
    ) -> None:
        self._experiment = parts.experiment
        self._members = parts.members
        self._journal = parts.journal
        self._recovery_timeout_ns = parts.recovery_timeout_ns
        self._leaders = leaders
        self._used_links = used_links
        self._why_no_power_cut = why_no_power_cut

    def why_skipped(self, step: FaultStep) -> str:
        """Return why a step cannot test anything here, or ""."""
        # A step with a second fault, such as a slow disk and then a crash, tests something even without its first.
        if not step.second and step.holds_syncs and not can_filter():
            return CANNOT_HOLD_SYNCS
        if not step.second and step.fault.adaptive and self._hits_only_idle_links(step.fault):
            return "these links carried no traffic, even in a failover"
        return step.fault.why_not_on_this_machine()

    def _hits_only_idle_links(self, fault: FaultTable) -> bool:
        """Return whether the links of this fault are known to carry no traffic.

        Some links are used only in a failover, so one must have happened. The transport must be "streams", because
        only its proxy tells who has connected.
        """
        has_failed_over = bool(self._leaders.slowest_failover_ns)
        knows_links = has_failed_over and transport_of(self._experiment) == "streams"
        if not (knows_links and isinstance(fault, LinkFault | Partition) and fault.source and fault.dest):
            return False
        sources, dests = self._replicas_at(fault.source), self._replicas_at(fault.dest)
        links = {*product(sources, dests), *product(dests, sources)}
        return bool(links) and links.isdisjoint(self._used_links)

    def _replicas_at(self, end: Target) -> list[str]:
        """Return all nodes of the services at one end of a fault, because roles move. Empty if that is not known."""
        system = self._experiment.system
        replicas = {word: nodes for name, nodes in system.replicas().items() for word in (name, *nodes)}
        replicas |= {"leader": system.leader_candidates(), "follower": system.leader_candidates()}
        replicas["rest"] = system.node_names()
        names = target_names(end)
        if any(name not in replicas for name in names):
            return []
        return [node for name in names for node in replicas[name]]

    def fit(self, step: FaultStep) -> FaultStep:
        """Return the step with its faults adapted to this system and machine, and set to begin at once."""
        faults = [self._lengthen(self._replace_useless_power_cut(fault)) for fault in step.faults]
        if step.holds_syncs and not can_filter():  # `why_skipped` has kept this step for its crash.
            slow_disk = faults.pop(0)
            self._journal.event(NotTried, fault=slow_disk.name or "", why=CANNOT_HOLD_SYNCS)
        return FaultStep.of([fault.model_copy(update={"at": None}) for fault in faults])

    def _replace_useless_power_cut(self, fault: FaultTable) -> FaultTable:
        """Return the fault, or a plain crash in place of an adaptive power cut that cannot lose any data."""
        if not (isinstance(fault, Crash) and fault.disk == POWER_CUT and fault.adaptive):
            return fault
        if self._why_no_power_cut:
            why = self._why_no_power_cut
        elif not any(map(self._members.has_files, self._members.names)):
            why = "no node has stored anything in {data}"
        else:
            return fault
        self._journal.event(NotTried, fault=fault.name or "", why=why)
        self._journal.event(PowerNotCut, fault=fault.name or "", why=why)
        # The crash needs a name of its own, because the report lists the power cut as not tried.
        return fault.model_copy(update={"name": f"crash-for-{fault.name}", "disk": "keep"})

    def _lengthen(self, fault: FaultTable) -> FaultTable:
        """Return a fault that is long enough for the other nodes to notice it, unless it is meant to be a quick one."""
        failover_ns = self._leaders.slowest_failover_ns
        length_ns = failover_ns + min(failover_ns, MAX_EXTRA_LENGTH_NS)
        if self._lacks_failover():  # Assume the slowest failover that the file allows.
            length_ns = self._recovery_timeout_ns
        if not (must_be_noticed(fault) and length_ns_of(fault) < length_ns):
            return fault
        self._journal.event(FaultLengthened, fault=fault.name or "", length_ns=length_ns, failover_ns=failover_ns)
        return with_length(fault, Range(length_ns / NS_PER_S, length_ns / NS_PER_S))

    def _lacks_failover(self) -> bool:
        """Return whether the system fails over, but no step measures how long that takes.

        This happens if a user has kept only some steps of a saved plan.
        """
        experiment = self._experiment
        may_fail_over = (
            len(experiment.system.leader_candidates()) > 1 and "no-failover" not in experiment.expect.promises
        )
        return self._leaders.are_tested and may_fail_over and not any(each.is_failover() for each in experiment.faults)


def longest_duration_s(experiment: ServiceExperiment, recovery_timeout_s: float) -> float:
    """Return how long a stepwise run takes if each failover and each recovery needs all of `recovery_timeout`.

    It is no strict bound, because a run may repeat a step or add a crash.
    """
    wait_count = len(steps_of(experiment.faults))
    if len(experiment.system.node_names()) > 1:
        wait_count += sum(must_be_noticed(fault) or fault.awaits_leaders() for fault in experiment.faults)
    return experiment.duration + wait_count * recovery_timeout_s


def must_be_noticed(fault: FaultTable) -> bool:
    """Return whether a fault must last until the other nodes notice it, so that the run may lengthen it.

    This holds for an `adaptive` fault that silences a node. A fault shorter than `FAILOVER_S` is meant to be quick, and
    a fault that lasts until a failover is long enough anyway.
    """
    is_stall = isinstance(fault, Disk) and fault.awaits_leaders()
    is_silencing = (is_stall or isinstance(fault, Partition | Pause | Crash)) and not fault.is_failover()
    return fault.adaptive and is_silencing and length_ns_of(fault) >= to_ns(FAILOVER_S)


def length_ns_of(fault: FaultTable) -> int:
    length = fault.length()
    return to_ns(length.high) if length else 0


def with_length(fault: FaultTable, length: Range | None) -> FaultTable:
    """Return a copy with another length. Without one, the fault lasts until somebody ends it."""
    return fault.model_copy(update={"restart_after" if fault.ends_after() else "duration": length})

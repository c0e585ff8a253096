"""Decides whether a service still has a healthy majority under the faults of one moment.

The *peers* are the replicas of the service. Peers are *healthy* if no fault touches them, their links to each other, or
what they depend on. chaosctl cannot see what they depend on, so it assumes that they need every other service.

A node outside the healthy majority is *away* if it is stopped, or if no path connects it with the majority in either
direction. Otherwise it is *half alive*, and the majority may rightly go on trusting it. With three peers:

    n1 has crashed or is isolated    n2 and n3 are a healthy majority, and n1 is away
    messages of n1 are delayed       n2 and n3 are a healthy majority, and n1 is half alive
    n1 and n2 have crashed           there is no healthy majority

The runner uses this module to keep a fault going while a healthy majority stands still. The check `majority-available`
uses it to judge that standstill, so the two always agree on which nodes should have worked.
"""

from collections.abc import Collection, Iterable, Sequence
from itertools import product

from chaosctl.analysis.facts.consensus.quorums import Quorum
from chaosctl.faults.command import Command
from chaosctl.faults.link_faults import LinkFault
from chaosctl.faults.node_faults import Crash, NodeFault, Operator
from chaosctl.faults.row import FaultRow
from chaosctl.support.units import NS_PER_MS

FAULT_ONSET_NS = 500 * NS_PER_MS
"""The time that a fault may need to take effect. An operation that is sent within this time may still get through.

It is a choice. If a fault takes longer, an early success hides that the store served nothing afterwards.
"""


class ClusterState:
    """The `peers` among all `nodes`, while some faults are `active`, others have `ended`, and some nodes are `down`.

    Who is *away* follows from certain impact alone: `_stopped` nodes and `_cuts`. Who is *healthy* follows from all
    possible impact: the larger sets of `_touched` nodes and `_disturbed_links`. So uncertainty favors the service.
    """

    def __init__(
        self,
        nodes: Sequence[str],
        peers: Sequence[str],
        active: Collection[FaultRow],
        ended: Iterable[FaultRow],
        down: Collection[str],
    ) -> None:
        self._nodes = nodes
        self._peers = peers
        self._dependencies = set(nodes).difference(peers)
        self._stopped = set(down)
        for row in active:
            if row.fault.stops_node_as == "paused":
                self._stopped.update(row.targets)
        self._cuts = {(source, dest) for row in active for source, dest in row.cuts}
        """The links that carry nothing, as (sender, receiver)."""
        self._disturbed_links = set(self._cuts)
        """The links that are cut, or on which a fault may delay, lose or otherwise affect messages."""
        self._touched = set(self._stopped)
        """The nodes that are stopped, or that a fault may affect in another way."""
        for row in (*active, *filter(_may_outlast_its_end, ended)):
            if isinstance(row.fault, LinkFault):
                self._disturbed_links.update(_links_of(row, nodes))
            elif row.port_cuts:
                self._disturbed_links.update((source, dest) for source, dest in row.port_cuts)
            elif not row.fault.cuts_links:  # A partition touches no node, and we have its cuts already.
                # A fault of nodes, or a command, touches its targets. We do not know what any other fault touches, such
                # as a kind that the user wrote, so we assume that it touches all nodes.
                has_known_reach = isinstance(row.fault, NodeFault | Command) and row.targets
                self._touched.update(row.targets if has_known_reach else nodes)

    def leaderless_majority(
        self, leaders: Collection[str], last_leader: str, eligible: Collection[str]
    ) -> frozenset[str] | None:
        """Return a healthy majority that should have a leader and has none. Only `eligible` peers may belong to it.

        `leaders` are the nodes that claim to lead now, and `last_leader` won the latest election. A majority has a
        leader if it is connected with one of the `leaders`.
        """
        majority = self._healthy_majority(eligible, preferred=last_leader)
        connected = self._connected_with(majority)
        if not majority or not connected.isdisjoint(leaders):
            return None

        # Search again among all peers, because the last leader may be healthy without being `eligible`.
        is_last_leader_healthy = last_leader in self._healthy_majority(self._peers, preferred=last_leader)
        if last_leader in connected and not is_last_leader_healthy:
            return None  # It is half alive, so the majority may still trust it.
        if leaders and self._dependencies:
            return None  # A node that claims to lead may hold a lock in another service, which need not expire.
        if any(self._is_deaf(node, towards=majority) for node in connected - majority):
            return None  # Its elections depose each new leader. Textbook Raft allows that (Ongaro, section 9.6).
        return majority

    def absent_minority(self) -> frozenset[str]:
        """Return the peers that are away, if all the others are a healthy majority. Otherwise it is empty."""
        healthy = self._healthy_majority(self._peers)
        others = frozenset(self._peers) - healthy
        if healthy and others.isdisjoint(self._connected_with(healthy)):
            return others
        return frozenset()

    def _healthy_majority(self, among: Collection[str], preferred: str = "") -> frozenset[str]:
        """Return a healthy majority `among` these peers, or an empty set if none is found.

        The search is greedy: it grows a group from each node in turn, beginning with `preferred`. If many links are
        cut, it may miss a majority, but it never returns a wrong one.
        """
        if not all(self._is_undisturbed(node, towards=self._dependencies) for node in self._dependencies):
            return frozenset()  # A fault touches another service, which every peer may need.
        # Nodes with few disturbed links join first, because they keep the fewest others out of the group.
        candidates = sorted(among, key=lambda node: (self._disturbed_link_count(node), node))
        for first in sorted(candidates, key=lambda node: node != preferred):
            group: set[str] = set()
            for node in (first, *candidates):
                if self._is_undisturbed(node, towards=group | self._dependencies):
                    group.add(node)
            if Quorum.more_than_half_of(self._peers).is_met_by(group):
                return frozenset(group)
        return frozenset()

    def _disturbed_link_count(self, node: str) -> int:
        return sum(node in link for link in self._disturbed_links)

    def _is_deaf(self, node: str, towards: frozenset[str]) -> bool:
        """Return whether a node can send to one of these others, but may not hear from it."""
        return any((other, node) in self._disturbed_links and (node, other) not in self._cuts for other in towards)

    def _is_undisturbed(self, node: str, towards: set[str]) -> bool:
        """Return whether no fault touches a node, or its links with these others."""
        links = (link for other in towards - {node} for link in _links_between(node, other))
        return node not in self._touched and self._disturbed_links.isdisjoint(links)

    def _connected_with(self, group: frozenset[str]) -> set[str]:
        """Return the nodes of `group`, plus all running nodes that are connected with it, directly or through others.

        Two nodes are connected unless both directions between them are cut.
        """
        found = list(group)
        for node in found:  # The loop also visits the nodes that it appends.
            others = set(self._nodes).difference(found, self._stopped)
            found += [other for other in others if not self._cuts.issuperset(_links_between(node, other))]
        return set(found)


def _links_between(node: str, other: str) -> list[tuple[str, str]]:
    return [(node, other), (other, node)]


def _may_outlast_its_end(row: FaultRow) -> bool:
    """Return whether the targets of a fault may stay unhealthy after the fault has ended.

    That is so after a crash that destroyed synced data. It is also so if the user may have changed the nodes for good:
    with an operator's action, or with a command that has no `end` to undo it. An `adaptive` action is exempt, which is
    the kind that chaosctl's default plan uses.
    """
    fault = row.fault
    if isinstance(fault, Crash):
        return bool(fault.damage) or fault.disk == "wipe"
    if isinstance(fault, Operator):
        return not fault.adaptive
    return isinstance(fault, Command) and not fault.end


def _links_of(row: FaultRow, nodes: Sequence[str]) -> Iterable[tuple[str, str]]:
    """Return the links that a `LinkFault` may affect, as (sender, receiver).

    If the fault's senders or receivers are not given as a plain list of nodes, we assume that they include all nodes.
    """

    def nodes_at(end: Sequence[str]) -> Sequence[str]:
        if end and set(end) <= set(nodes):
            return end
        return nodes

    if row.fault.target:  # The fault names nodes and no direction, so it affects all links from and to them.
        targets = nodes_at(row.targets)
        return [*product(targets, nodes), *product(nodes, targets)]
    return list(product(nodes_at(row.sources), nodes_at(row.dests)))

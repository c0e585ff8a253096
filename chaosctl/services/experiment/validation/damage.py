"""Rejects a file whose crashes would damage the files of more than a minority of a service's nodes.

Only an unharmed majority is sure to have every acknowledged write. With more damage, a correct system could lose data
or stop, and the run would prove nothing. A target such as "leader" is known only during the run, where
`Members.damage_file` applies the same limit.
"""

from collections.abc import Collection
from itertools import chain

from chaosctl.experiment.targets import TargetEntry, target_entries, target_names
from chaosctl.experiment.validation.scope import Scope
from chaosctl.faults.node_faults import Crash
from chaosctl.node.pattern import majority
from chaosctl.services.experiment.model import ServiceExperiment


def check_damaged_minority(scope: Scope[ServiceExperiment]) -> None:
    """Report the first crash after which more than a minority of a service's nodes is certain to be harmed.

    Harm adds up over the run, and a node whose disk is wiped counts too. For example, with three nodes, two crashes may
    both damage n1, but one crash of n1 and another of n2 are too much.
    """
    experiment = scope.experiment
    crashes = {number: fault for number, fault in enumerate(experiment.faults) if isinstance(fault, Crash)}
    replicas = experiment.system.replicas()
    all_nodes = list(chain.from_iterable(replicas.values()))
    groups = {**experiment.network.regions, **experiment.system.nodes_by_service_role(), "all": all_nodes}

    def nodes_of(names: Collection[TargetEntry]) -> set[str]:
        """Return the nodes that these entries are certain to choose. "leader" or a random draw adds none."""
        nodes: set[str] = set()
        for name in names:
            if isinstance(name, str):
                nodes.update(groups.get(name, [name]))
        return nodes.intersection(all_nodes)

    wiped: set[str] = set()
    for crash in crashes.values():
        if crash.disk == "wipe":
            wiped |= nodes_of(target_entries(crash.target))

    is_only_service = len(replicas) == 1
    for nodes in replicas.values():
        limit = len(nodes) - majority(len(nodes))
        harmed = wiped.intersection(nodes)
        for number, crash in crashes.items():
            if not crash.damage:
                continue
            # With several services, a target such as "random" may choose a node of any service. So a crash counts for
            # this service only if it mentions one of its nodes. Unlike `target_entries`, `target_names` includes the
            # candidates of a draw, such as "one of db-1 and db-2".
            mentioned = nodes_of(target_names(crash.target))
            if not is_only_service and mentioned.isdisjoint(nodes):
                continue
            entries = target_entries(crash.target)
            harmed |= nodes_of(entries).intersection(nodes)
            count = max(len(harmed), 1)  # The crash harms a node even if we cannot tell which, as with "leader".
            if is_only_service:  # Then every node that the target draws belongs to this service.
                count = max(count, _least_count(entries, len(nodes)))
            if count > limit:
                scope.diagnostics.add(("faults", number, "disk"), _problem(crash, count, limit, len(nodes)))
                return


def _least_count(entries: list[TargetEntry], node_count: int) -> int:
    """Return how many different nodes a target is certain to choose.

    An entry such as "random" or "minority" draws nodes that the earlier entries have not chosen, so these draws add up.
    For example, ["leader", "random"] is two nodes, but ["random", "leader"] may be only one.
    """
    draw_sizes: dict[TargetEntry, int] = {
        "majority": majority(node_count),
        "minority": node_count - majority(node_count),
        "follower": 1,
        "random": 1,
    }
    counts = [draw_sizes.get(entry, 0) for entry in entries]
    # Any other entry, such as "leader", may repeat a node that is already chosen. So it counts only if it comes first.
    if counts and counts[0] == 0:
        counts[0] = 1
    return sum(counts)


def _problem(crash: Crash, count: int, limit: int, node_count: int) -> str:
    if not limit:
        return (
            f'"{crash.disk}" needs at least 3 nodes, and this service has {node_count}. Only a minority may be '
            "damaged, because the others must have the data and stay available. Add nodes, or remove `disk`."
        )
    return (
        f"would damage the data of {count} of the {node_count} nodes in this run. Only a minority may be damaged, "
        "because the others must have the data and stay available. Target fewer nodes, or the same ones in each crash."
    )

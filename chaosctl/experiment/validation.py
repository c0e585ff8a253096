"""What the names in one experiment may refer to: nodes, clients, roles, the leader, messages, operations, checks.

Where the file is already wrong about one of these (`nodes = "three"`), names of that sort are not judged: the user
would be told twice.
"""

import re

from chaosctl.experiment.measurable import unmeasurable
from chaosctl.experiment.model import Threshold, is_client
from chaosctl.experiment.options import refuse_dates
from chaosctl.experiment.scope import RESERVED, Known
from chaosctl.experiment.suggestions import listing, unknown
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.experiment.values import duration_text

MAX_NODES = 100
"""A bound on the nodes of one run; more would measure the machine."""

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}")


def check_whole(known: Known) -> None:
    """Note a name that is no folder's name, and durations that are nothing."""
    experiment, diagnostics = known.experiment, known.diagnostics
    if experiment.name is not None and not _NAME.fullmatch(experiment.name):
        slug = re.sub(r"[^a-z0-9]+", "-", experiment.name.lower()).strip("-")[:100]
        hint = f', such as "{slug}"' if slug else ""
        diagnostics.add(("name",), f"must consist of letters, digits and hyphens{hint}.")
    if experiment.duration == 0:
        diagnostics.add(("duration",), "must be more than 0. It is how long the workload runs.")
    if experiment.workload.timeout == 0:
        diagnostics.add(("workload", "timeout"), "must be more than 0.")


REPLACED_PATTERNS = {
    "broadcast": 'the workload "broadcast" with a program of your own',
    "g-set": 'the pattern "eventual" with the workload "set"',
    "pn-counter": 'the pattern "eventual" with the workload "counter"',
}
"""What to use in place of patterns that earlier versions had."""


def check_system(known: Known) -> None:
    """Note what is wrong about the pattern or command, its nodes, roles and broken variant."""
    system, diagnostics, pattern = known.experiment.system, known.diagnostics, known.pattern
    names = known.catalogue.patterns
    given = [key for key in ("pattern", "command", "service") if getattr(system, key) is not None]
    if len(given) > 1:
        what = "a system has a pattern, a command or a service, and only one of them."
        diagnostics.add(("system", given[1]), what, at_key=True)
    elif not given and not diagnostics.touches("system"):
        diagnostics.add(("system",), f"needs a pattern ({listing(names)}), a command or a service.", at_key=True)
    if system.pattern in REPLACED_PATTERNS:
        instead = REPLACED_PATTERNS[system.pattern]
        diagnostics.add(("system", "pattern"), f'"{system.pattern}" is not available any more. Use {instead}.')
    elif system.pattern is not None and system.pattern not in names:
        diagnostics.add(("system", "pattern"), unknown("pattern", system.pattern, names))
    if system.command is not None and not any(system.command):
        diagnostics.add(("system", "command"), 'must name a program, such as ["python", "my_node.py"].')
    _check_nodes(known)
    _check_roles(known)
    _check_placement(known)
    _check_quorums(known)
    _check_copies(known)
    if system.broken is not None and pattern is not None and system.broken not in pattern.broken:
        diagnostics.add(("system", "broken"), unknown("broken variant", system.broken, tuple(pattern.broken)))
    if system.pattern is None and system.is_yours:
        for key in ("broken", "roles", "options"):
            if getattr(system, key):
                diagnostics.add(
                    ("system", key),
                    "only patterns have this key. Pass arguments to your own node instead.",
                    at_key=True,
                )


def check_network(known: Known) -> None:
    """Note unknown names in link rules."""
    for number, rule in enumerate(known.experiment.network.links):
        path: KeyPath = ("network", "links", number)
        for key, word in (("from", rule.source), ("to", rule.dest)):
            if word is not None:
                known.check_endpoint(word, (*path, key), leads=False)
        if rule.message is not None:
            known.check_message(rule.message, (*path, "message"))
        if (
            rule.latency is None
            and rule.loss is None
            and rule.duplicate is None
            and not known.diagnostics.touches(*path)
        ):
            known.diagnostics.add(path, "has no effect. Set latency, loss or duplicate.", at_key=True)


def check_workload(known: Known) -> None:
    """Note a workload that does not exist or is not served, and script steps that can't be taken."""
    workload, diagnostics, pattern = known.experiment.workload, known.diagnostics, known.pattern
    kinds = known.catalogue.workloads
    if workload.kind is None:
        if known.experiment.system.command is not None and not diagnostics.touches("workload", "kind"):
            diagnostics.add(("workload", "kind"), f"is missing. Choose what clients do: {listing(kinds)}.", at_key=True)
    elif workload.kind not in kinds:
        diagnostics.add(("workload", "kind"), unknown("workload", workload.kind, kinds))
    elif pattern is not None and workload.kind not in pattern.workloads:
        served = listing(pattern.workloads)
        diagnostics.add(("workload", "kind"), f'{pattern.name} does not support "{workload.kind}". Valid: {served}.')
    for number, step in enumerate(workload.script):
        path: KeyPath = ("workload", "script", number)
        if (step.at is None) == (step.when is None) and not diagnostics.touches(*path):
            diagnostics.add(path, "needs either `at` or `when`.", at_key=True)
        if step.at is not None and known.experiment.duration is not None and step.at >= known.experiment.duration:
            end = duration_text(known.experiment.duration)
            diagnostics.add((*path, "at"), f"is after the end of the workload, which runs for {end}.")
        if step.node is not None:
            known.check_node(step.node, (*path, "node"))
        if step.f is not None:
            known.check_operation(step.f, (*path, "f"))
        refuse_dates(step.value, (*path, "value"), diagnostics)


REMOVED_CHECKS = {"integrity": "agreement"}
"""Checks of earlier versions, and the one that finds the same."""


def check_expect(known: Known) -> None:
    """Note checks and metrics that do not exist, limits that limit nothing, and runtimes left out without a reason."""
    expect, diagnostics = known.experiment.expect, known.diagnostics
    for key in ("violates", "checks"):
        for number, name in enumerate(getattr(expect, key)):
            if name not in known.catalogue.checks:
                gone = f'check "{name}" was removed. Use "{REMOVED_CHECKS[name]}".' if name in REMOVED_CHECKS else ""
                diagnostics.add(("expect", key, number), gone or unknown("check", name, known.catalogue.checks))
    if expect.violates and expect.verdict != "fail" and not diagnostics.touches("expect", "verdict"):
        diagnostics.add(("expect", "violates"), 'needs verdict = "fail".', at_key=True)
    if not expect.runtimes:
        diagnostics.add(("expect", "runtimes"), 'must contain "processes", "simulation" or both.')
    elif len(set(expect.runtimes)) == 1 and not expect.why.strip():
        diagnostics.add(("expect", "runtimes"), "needs `why`: the reason why the other runtime is excluded.")
    for number, threshold in enumerate(expect.thresholds):
        _check_threshold(known, threshold, ("expect", "thresholds", number))


def _check_nodes(known: Known) -> None:
    diagnostics, nodes = known.diagnostics, known.experiment.system.nodes
    path: KeyPath = ("system", "nodes")
    count = nodes if isinstance(nodes, int) else len(nodes)
    if not 1 <= count <= MAX_NODES:
        diagnostics.add(path, f"must be from 1 to {MAX_NODES} nodes, not {count}.")
    if isinstance(nodes, int):
        return
    for number, name in enumerate(nodes):
        if name in nodes[:number]:
            diagnostics.add((*path, number), f'two nodes have the name "{name}".')
        if name in RESERVED or is_client(name):
            diagnostics.add((*path, number), f'"{name}" is a reserved name. Use another one, such as n{number + 1}.')
        elif known.roles and name in known.roles:
            diagnostics.add(
                (*path, number), f'"{name}" is a role of this pattern. Use another name, such as n{number + 1}.'
            )
        elif not _NAME.fullmatch(name):
            diagnostics.add(
                (*path, number), f'"{name}" is not a valid name. Use letters, digits and hyphens, such as "n1".'
            )


def _check_quorums(known: Known) -> None:
    """Note quorums of the two phases that need not meet (Howard 2016), or that there are not members enough for."""
    system, pattern, nodes = known.experiment.system, known.pattern, known.nodes
    if pattern is None or pattern.quorum is None or nodes is None or known.diagnostics.touches("system"):
        return
    hosts = pattern.place(list(nodes), system.roles)
    members = len(hosts[pattern.quorum_role] if pattern.quorum_role else nodes)
    elect, decide = pattern.options(**system.options).quorums(pattern.quorum(members))
    path: KeyPath = ("system", "options")
    for size in (elect, decide):
        if not 1 <= size <= members:
            known.diagnostics.add(path, f"a quorum must have 1 to {members} nodes, not {size}.", at_key=True)
            return
    if elect + decide <= members:
        known.diagnostics.add(
            path,
            f"quorums of {elect} (phase 1) and {decide} (phase 2) nodes may not overlap. "
            f"Their sum must be more than {members}.",
            at_key=True,
        )


def _check_copies(known: Known) -> None:
    """Note copies `n` of a key, or answers `r` and `w` to wait for, that there are not replicas enough for."""
    system, pattern, nodes = known.experiment.system, known.pattern, known.nodes
    if pattern is None or nodes is None or known.diagnostics.touches("system"):
        return
    if "n" not in pattern.options.__struct_fields__:
        return
    replicas = len(pattern.place(list(nodes), system.roles)["replica"])
    copies = system.options.get("n") or replicas
    for name, most in (("n", replicas), ("r", copies), ("w", copies)):
        if system.options.get(name, 0) > most:
            known.diagnostics.add(("system", "options", name), f"must be at most {most}: there are no more replicas.")


def _check_roles(known: Known) -> None:
    if known.pattern is None:
        return
    for role, nodes in known.experiment.system.roles.items():
        path: KeyPath = ("system", "roles", role)
        if role not in known.pattern.roles:
            known.diagnostics.add(path, unknown("role", role, tuple(known.pattern.roles)), at_key=True)
        if not nodes and not known.diagnostics.touches(*path):
            known.diagnostics.add(path, "must have at least 1 node. Remove the role to use the default.")
        for number, node in enumerate(nodes):
            known.check_node(node, (*path, number))
            if node in nodes[:number]:
                known.diagnostics.add((*path, number), f'"{node}" appears twice.')


def _check_placement(known: Known) -> None:
    """Note roles that can't work where they are: such a system would never serve."""
    system, pattern, nodes = known.experiment.system, known.pattern, known.nodes
    if pattern is None or nodes is None or known.diagnostics.touches("system"):
        return
    for role, why in pattern.misplaced(list(nodes), pattern.place(list(nodes), system.roles)):
        path: KeyPath = ("system", "roles", role) if role in system.roles else ("system", "nodes")
        known.diagnostics.add(path, why, at_key=role not in system.roles)


def _check_threshold(known: Known, threshold: Threshold, path: KeyPath) -> None:
    diagnostics, metrics = known.diagnostics, known.catalogue.metrics()
    if threshold.min is None and threshold.max is None and not diagnostics.touches(*path):
        diagnostics.add(path, "threshold has no bound. Set min, max or both.", at_key=True)
    if threshold.min is not None and threshold.max is not None and threshold.min > threshold.max:
        diagnostics.add((*path, "min"), f"min is above max ({threshold.max:g}).")
    if threshold.metric is None:
        return
    if threshold.metric not in metrics:
        diagnostics.add((*path, "metric"), unknown("metric", threshold.metric, sorted(metrics)))
        return
    if threshold.f is not None and "f" in metrics[threshold.metric]:
        known.check_operation(threshold.f, (*path, "f"))
    for key, reason in unmeasurable(known, threshold):
        diagnostics.add((*path, key), reason)

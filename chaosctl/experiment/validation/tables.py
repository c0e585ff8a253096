"""Semantic checks of an experiment's top-level keys, `[system]`, `[network]`, `[workload]` and `[expect]`.

They find errors in files whose types are correct, such as a role on a node that does not exist. Each check reports to
`scope.diagnostics`. Required fields may be None here, if tables.py has already rejected their values. Many checks first
ask `has_error_at`, so that one mistake gives only one message.
"""

import re

from chaosctl.experiment.model import is_client
from chaosctl.experiment.suggestions import join_names, unknown_name_text
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.options import reject_dates
from chaosctl.experiment.validation.scope import RESERVED_NODE_NAMES, Scope
from chaosctl.experiment.validation.thresholds import check_threshold
from chaosctl.experiment.values import duration_text
from chaosctl.support.user_code import is_user_file

MAX_NODES = 100
"""With more nodes, a run would measure the machine and not the system."""

MAX_NAME_CHARS = 100

NAME_SYNTAX = re.compile(rf"[A-Za-z0-9][A-Za-z0-9._-]{{0,{MAX_NAME_CHARS - 1}}}")
"""The name of an experiment or a node. Both become names of folders."""


def check_top_level(scope: Scope) -> None:
    """Check the name, the duration, the client timeout and the highlighted metrics."""
    experiment = scope.experiment
    diagnostics = scope.diagnostics
    if experiment.name is not None and not NAME_SYNTAX.fullmatch(experiment.name):
        slug = re.sub(r"[^a-z0-9]+", "-", experiment.name.lower()).strip("-")[:MAX_NAME_CHARS]
        hint = f', such as "{slug}"' if slug else ""
        diagnostics.add(("name",), f"must consist of letters, digits and hyphens{hint}.")
    if experiment.duration == 0:
        diagnostics.add(("duration",), "must be more than 0. It is how long the workload runs.")
    if experiment.workload.timeout == 0:
        diagnostics.add(("workload", "timeout"), "must be more than 0.")

    metrics = scope.catalogue.dimensions_by_metric()
    for index, metric in enumerate(experiment.highlight or []):
        if metric not in metrics:
            diagnostics.add(("highlight", index), unknown_name_text("metric", metric, sorted(metrics)))


def check_system(scope: Scope) -> None:
    """Check what is tested: a pattern (a built-in protocol such as Paxos), a command or a service, and its nodes."""
    system = scope.experiment.system
    diagnostics = scope.diagnostics
    pattern = scope.pattern
    _check_system_choice(scope)
    _check_nodes(scope)
    _check_roles(scope)
    _check_placement(scope)
    _check_quorums(scope)
    _check_replication(scope)
    if system.broken and pattern is not None and system.broken not in pattern.broken:
        diagnostics.add(("system", "broken"), unknown_name_text("broken variant", system.broken, tuple(pattern.broken)))
    if system.pattern is None and system.is_external:
        _reject_pattern_keys(scope)


def check_network(scope: Scope) -> None:
    """Check that each link rule uses valid names and has an effect."""
    for number, rule in enumerate(scope.experiment.network.links):
        path: KeyPath = ("network", "links", number)
        for key, word in (("from", rule.source), ("to", rule.dest)):
            if word is not None:
                scope.check_endpoint(word, (*path, key), may_be_leader_or_all=False)
        if rule.message is not None:
            scope.check_message(rule.message, (*path, "message"))
        has_effect = any(setting is not None for setting in (rule.latency, rule.loss, rule.duplicate))
        if not has_effect and not scope.diagnostics.has_error_at(*path):
            scope.diagnostics.add(path, "has no effect. Set latency, loss or duplicate.", at_key=True)


def check_workload(scope: Scope) -> None:
    """Check that the system supports the workload, and that each scripted step can run."""
    workload = scope.experiment.workload
    diagnostics = scope.diagnostics
    pattern = scope.pattern
    known_workloads = scope.catalogue.workloads
    if workload.kind is None:
        if scope.experiment.system.command is not None and not diagnostics.has_error_at("workload", "kind"):
            problem = f"is missing. Choose what clients do: {join_names(known_workloads)}."
            diagnostics.add(("workload", "kind"), problem, at_key=True)
    elif workload.kind not in known_workloads:
        diagnostics.add(("workload", "kind"), unknown_name_text("workload", workload.kind, known_workloads))
    elif pattern is not None and workload.kind not in pattern.workloads and not is_user_file(workload.kind):
        supported = join_names(pattern.workloads)
        diagnostics.add(("workload", "kind"), f'{pattern.name} does not support "{workload.kind}". Valid: {supported}.')
    _check_script(scope)


def check_expect(scope: Scope) -> None:
    """Check the names of checks, the thresholds, and that excluding a runtime comes with a reason."""
    expect = scope.experiment.expect
    diagnostics = scope.diagnostics
    own_checks = scope.catalogue.checks_by_pattern.get(scope.experiment.system.pattern or "", ())
    offered = (*scope.catalogue.checks, *own_checks)
    for key in ("violates", "checks"):
        for number, name in enumerate(getattr(expect, key)):
            if name not in scope.catalogue.all_checks:
                diagnostics.add(("expect", key, number), unknown_name_text("check", name, offered))
    if expect.violates and expect.verdict != "fail" and not diagnostics.has_error_at("expect", "verdict"):
        diagnostics.add(("expect", "violates"), 'needs verdict = "fail".', at_key=True)

    if not expect.runtimes:
        diagnostics.add(("expect", "runtimes"), 'must contain "processes", "simulation" or both.')
    elif len(set(expect.runtimes)) == 1 and not expect.why.strip():
        diagnostics.add(("expect", "runtimes"), "needs `why`: the reason why the other runtime is excluded.")

    for number, threshold in enumerate(expect.thresholds):
        check_threshold(scope, threshold, ("expect", "thresholds", number))


# The parts of `[system]`.


def _check_system_choice(scope: Scope) -> None:
    """Require exactly one of `pattern`, `command` and `services`."""
    system = scope.experiment.system
    diagnostics = scope.diagnostics
    patterns = scope.catalogue.patterns
    given_keys = [key for key in ("pattern", "command") if getattr(system, key) is not None]
    if system.services:
        given_keys.append("services")

    if len(given_keys) > 1:
        problem = "a system has a pattern, a command or a service, and only one of them."
        diagnostics.add(("system", given_keys[1]), problem, at_key=True)
    elif not given_keys and not diagnostics.has_error_at("system"):
        diagnostics.add(("system",), f"needs a pattern ({join_names(patterns)}), a command or a service.", at_key=True)
    if system.pattern is not None and system.pattern not in patterns:
        diagnostics.add(("system", "pattern"), unknown_name_text("pattern", system.pattern, patterns))
    if system.command is not None and not any(system.command):
        diagnostics.add(("system", "command"), 'must name a program, such as ["python", "my_node.py"].')


def _reject_pattern_keys(scope: Scope) -> None:
    """Report the keys of `[system]` that mean nothing for the user's own nodes or services."""
    for key in ("broken", "roles", "options"):
        if getattr(scope.experiment.system, key):
            problem = "only patterns have this key. Pass arguments to your own node instead."
            scope.diagnostics.add(("system", key), problem, at_key=True)


def _check_nodes(scope: Scope) -> None:
    """Check the number of nodes, and their names if the file lists them."""
    diagnostics = scope.diagnostics
    nodes = scope.experiment.system.nodes
    path: KeyPath = ("system", "nodes")
    count = nodes if isinstance(nodes, int) else len(nodes)
    if not 1 <= count <= MAX_NODES:
        diagnostics.add(path, f"must be from 1 to {MAX_NODES} nodes, not {count}.")
    if isinstance(nodes, int):
        return
    for number, name in enumerate(nodes):
        if name in nodes[:number]:
            diagnostics.add((*path, number), f'two nodes have the name "{name}".')
        if problem := _node_name_error(scope, name, example=f"n{number + 1}"):
            diagnostics.add((*path, number), problem)


def _node_name_error(scope: Scope, name: str, example: str) -> str | None:
    """Return why no node can have this name, or None if it is valid."""
    if name in RESERVED_NODE_NAMES or is_client(name):
        return f'"{name}" is a reserved name. Use another one, such as {example}.'
    if scope.roles and name in scope.roles:
        return f'"{name}" is a role of this pattern. Use another name, such as {example}.'
    if not NAME_SYNTAX.fullmatch(name):
        return f'"{name}" is not a valid name. Use letters, digits and hyphens, such as "n1".'
    return None


def _check_quorums(scope: Scope) -> None:
    """Check that the quorums of both phases are possible and intersect (Howard et al., "Flexible Paxos", 2016).

    A quorum of phase 1 elects a leader, and one of phase 2 decides a value. They must share a node, or a new leader may
    miss a decision. Of five voters, quorums of 4 and 2 always share one, but quorums of 3 and 2 need not.
    """
    system = scope.experiment.system
    pattern = scope.pattern
    nodes = scope.nodes
    if pattern is None or pattern.quorum is None or nodes is None or scope.diagnostics.has_error_at("system"):
        return
    nodes_by_role = pattern.place(list(nodes), system.roles)
    voter_count = len(nodes_by_role[pattern.quorum_role] if pattern.quorum_role else nodes)
    phase_1, phase_2 = pattern.options(**system.options).quorums(pattern.quorum(voter_count))

    path: KeyPath = ("system", "options")
    for size in (phase_1, phase_2):
        if not 1 <= size <= voter_count:
            scope.diagnostics.add(path, f"a quorum must have 1 to {voter_count} nodes, not {size}.", at_key=True)
            return
    if phase_1 + phase_2 <= voter_count:
        scope.diagnostics.add(
            path,
            f"quorums of {phase_1} (phase 1) and {phase_2} (phase 2) nodes may not overlap. "
            f"Their sum must be more than {voter_count}.",
            at_key=True,
        )


def _check_replication(scope: Scope) -> None:
    """Check the options of Dynamo-style replication, if the pattern has them.

    Each key is stored on `n` replicas, by default on all. A read waits for `r` of these, and a write for `w`.
    """
    system = scope.experiment.system
    pattern = scope.pattern
    nodes = scope.nodes
    if pattern is None or nodes is None or scope.diagnostics.has_error_at("system"):
        return
    if "n" not in pattern.options.__struct_fields__ or "replica" not in pattern.roles:
        return

    replica_count = len(pattern.place(list(nodes), system.roles)["replica"])
    replication_factor = system.options.get("n") or replica_count
    maximums = {"n": replica_count, "r": replication_factor, "w": replication_factor}
    for name, maximum in maximums.items():
        if system.options.get(name, 0) > maximum:
            problem = f"must be at most {maximum}: there are no more replicas."
            scope.diagnostics.add(("system", "options", name), problem)


def _check_roles(scope: Scope) -> None:
    """Check that `[system.roles]` gives roles of the pattern to existing nodes."""
    if scope.pattern is None:
        return
    for role, nodes in scope.experiment.system.roles.items():
        path: KeyPath = ("system", "roles", role)
        if role not in scope.pattern.roles:
            scope.diagnostics.add(path, unknown_name_text("role", role, tuple(scope.pattern.roles)), at_key=True)
        if not nodes and not scope.diagnostics.has_error_at(*path):
            scope.diagnostics.add(path, "must have at least 1 node. Remove the role to use the default.")
        for number, node in enumerate(nodes):
            scope.check_node(node, (*path, number))
            if node in nodes[:number]:
                scope.diagnostics.add((*path, number), f'"{node}" appears twice.')


def _check_placement(scope: Scope) -> None:
    """Report an assignment of roles to nodes with which the pattern cannot work."""
    system = scope.experiment.system
    pattern = scope.pattern
    nodes = scope.nodes
    if pattern is None or nodes is None or scope.diagnostics.has_error_at("system"):
        return
    nodes_by_role = pattern.place(list(nodes), system.roles)
    for role, reason in pattern.placement_errors(list(nodes), nodes_by_role):
        if role in system.roles:
            scope.diagnostics.add(("system", "roles", role), reason)
        else:  # The default placement follows from the nodes.
            scope.diagnostics.add(("system", "nodes"), reason, at_key=True)


# The parts of `[workload]` and `[expect]`.


def _check_script(scope: Scope) -> None:
    """Check that each scripted step has one start within the run, a known node and a known operation."""
    diagnostics = scope.diagnostics
    for number, step in enumerate(scope.experiment.workload.script):
        path: KeyPath = ("workload", "script", number)
        has_one_start = (step.at is None) != (step.when is None)
        if not has_one_start and not diagnostics.has_error_at(*path):
            diagnostics.add(path, "needs either `at` or `when`.", at_key=True)
        if step.at is not None and scope.experiment.duration is not None and step.at >= scope.experiment.duration:
            end = duration_text(scope.experiment.duration)
            diagnostics.add((*path, "at"), f"is after the end of the workload, which runs for {end}.")
        if step.node is not None:
            scope.check_node(step.node, (*path, "node"))
        if step.f is not None:  # `f` names the operation, as in Jepsen's histories.
            scope.check_operation(step.f, (*path, "f"))
        reject_dates(step.value, (*path, "value"), diagnostics)

"""Writes out the short forms of a parsed file, so that later code knows only the long ones.

    thresholds = ["downtime < 500ms"]    { metric = "downtime", max = "500ms", strict = true }
    roles = { worker = 3 }               nodes = 5, and worker = ["n3", "n4", "n5"]
    target = "coordinator"               target = "transaction-manager"
    target = "stock"                     target = "n3"

A fault writes out its own short forms, such as `jitter`, in `FaultTable.written_out`.
"""

import re
from collections.abc import Mapping
from typing import Any

from chaosctl.experiment.model import DEFAULT_NODES, MAX_NODES
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.values import TomlTable, children
from chaosctl.node.pattern import Pattern, Placement

# Thresholds.

PHASES_BY_WORD = {"before": "before", "during": "faults", "after": "after"}
SIDES_BY_WORD = {"majority": "majority", "minority": "minority", "larger": "majority", "smaller": "minority"}

THRESHOLD_SYNTAX = (
    r"^\s*([^<>≤≥=!\s]+)\s*(<=|>=|==|<|>|≤|≥)\s*(-?[0-9.]+(?:\s*[a-z%/]+)?)"
    r"(?:\s+for\s+(\S+))?"
    rf"(?:\s+on\s+the\s+({'|'.join(SIDES_BY_WORD)})\s+side|\s+on\s+(\S+))?"
    r"(?:\s+in\s+(\S+))?"
    rf"(?:\s+({'|'.join(PHASES_BY_WORD)})\s+faults)?\s*$"
)
"""A comparison, and then its scope in the words of a report. The groups have no names, because JSON Schema uses it."""

YEARLY_SYNTAX = r"^(.*\S)\s+per\s+year\s*$"
"""A threshold of a design review that holds for a whole year. Its group is the comparison."""

ASCII_OPERATORS = str.maketrans({"≤": "<=", "≥": ">="})
"""A file may have the signs that reports print. Later code sees only one spelling."""

KEYS_BY_OPERATOR = {"<": ("max",), "<=": ("max",), ">": ("min",), ">=": ("min",), "==": ("min", "max")}


class BareNumber(float):
    """A bound that a text has without a unit. In k6, "latency < 500" means milliseconds, so we never guess one."""


class _WrittenOutThreshold(dict[str, Any]):
    """The table of a threshold that the file has as a text. It remembers the `parts` of that text."""

    def __init__(self, parts: re.Match[str]) -> None:
        super().__init__(_threshold_table(parts))
        self.parts = parts


def write_out_thresholds(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Replace each threshold that is a valid text by its table. `convert_thresholds` reports the other texts."""
    thresholds = thresholds_in(data)
    for number, text in enumerate(thresholds):
        if isinstance(text, str) and (parts := re.match(THRESHOLD_SYNTAX, text.translate(ASCII_OPERATORS))):
            thresholds[number] = _WrittenOutThreshold(parts)
            path = ("expect", "thresholds", number)
            diagnostics.written_by_path |= {(*path, key): path for key in thresholds[number]}


def threshold_texts(data: TomlTable) -> dict[int, str]:
    """Return the text of each written-out threshold by its position, unless its table has changed, as by `--set`."""
    texts = {}
    for number, table in enumerate(thresholds_in(data)):
        if isinstance(table, _WrittenOutThreshold) and table == _threshold_table(table.parts):
            texts[number] = table.parts.string.strip()
    return texts


def thresholds_in(data: TomlTable) -> list[Any]:
    expect = data.get("expect")
    thresholds = expect.get("thresholds") if isinstance(expect, dict) else None
    return thresholds if isinstance(thresholds, list) else []


def _threshold_table(parts: re.Match[str]) -> TomlTable:
    metric, operator, bound, operation, side, node, region, phase = parts.groups()
    keys = {
        "metric": metric,
        "phase": PHASES_BY_WORD.get(phase),
        "side": SIDES_BY_WORD.get(side, node),
        "region": region,
        "f": operation,
    }
    table: TomlTable = {key: value for key, value in keys.items() if value}
    for key in KEYS_BY_OPERATOR[operator]:
        try:
            table[key] = BareNumber(bound)
        except ValueError:
            table[key] = bound
    if operator in ("<", ">"):
        table["strict"] = True
    return table


# The field's words for targets.

KEYS_WITH_NODES = ("target", "from", "to", "groups", "node", "random")
TABLES_WITH_NODES = ("when", "until", "match")

ROLE_IN_POINT = re.compile(r"(?:^|(?<=/))[a-z0-9-]+(?=\.)")
"""Finds "coordinator" in `n1/coordinator.decision:pre`."""


NODE_IN_POINT = re.compile(r"^[a-z0-9-]+(?=/)")
"""Finds "stock" in `stock/participant.consume:pre`."""


def write_out_data_hosts(system: TomlTable, pattern: Pattern, workload: str | None) -> dict[str, str]:
    """Return the node of each of the pattern's `data_roles`. A node with the name of one gets their `host_role`.

    Of the nodes order, stock and payment, the first would otherwise be only the coordinator, and hold no orders.
    """
    data_roles = pattern.data_roles
    if data_roles is None or data_roles.workload != workload:
        return {}
    nodes = _node_names(system.get("nodes", DEFAULT_NODES))
    roles = system.get("roles", {})
    if not nodes or not isinstance(roles, dict):
        return {}  # The model reports these mistakes.
    listed = {role: list(map(str, hosts)) for role, hosts in roles.items() if isinstance(hosts, list)}
    hosts = pattern.place(nodes, listed)[data_roles.host_role]
    lacking = [node for node in nodes if node in data_roles.names and node not in hosts]
    if lacking and data_roles.host_role not in roles:
        hosts = [node for node in nodes if node in (*hosts, *lacking)]
        system["roles"] = roles | {data_roles.host_role: hosts}
    return data_roles.place(hosts) if hosts else {}


def write_out_targets(data: TomlTable, pattern: Pattern, nodes_by_data_role: Mapping[str, str]) -> None:
    """Replace the `target_words` and `data_roles` in faults and links. A node or a region of that name comes first."""
    system, network = dict(children(data.get("system"))), dict(children(data.get("network")))
    own_names = [name for _, name in children(system.get("nodes"))]
    own_names += [name for name, _ in children(network.get("regions"))]
    words = {word: name for word, name in pattern.target_words.items() if word not in own_names}
    nodes = {word: node for word, node in nodes_by_data_role.items() if word not in own_names}
    for tables in (data.get("faults"), network.get("links")):
        _replace_words(tables, words, ROLE_IN_POINT)
        _replace_words(tables, nodes, NODE_IN_POINT)


def write_out_role_names(system: TomlTable, pattern: Pattern, diagnostics: Diagnostics) -> None:
    """Replace the `target_words` in `roles`, so that one file can place the participants of several patterns."""
    roles = system.get("roles")
    if not isinstance(roles, dict):
        return
    for word, role in pattern.target_words.items():
        if word in roles and role in pattern.roles and role not in roles:
            roles[role] = roles.pop(word)
            diagnostics.written_by_path["system", "roles", role] = ("system", "roles", word)


def _replace_words(value: object, words: Mapping[str, str], word_in_point: re.Pattern[str]) -> object:
    """Return a name with its replacement, and change a list or a table in place."""
    if isinstance(value, str):
        return words.get(value, value)
    if isinstance(value, list):
        value[:] = [_replace_words(item, words, word_in_point) for item in value]
    elif isinstance(value, dict):
        for key in value.keys() & {*KEYS_WITH_NODES, *TABLES_WITH_NODES}:
            value[key] = _replace_words(value[key], words, word_in_point)
        if isinstance(value.get("failpoint"), str):
            value["failpoint"] = word_in_point.sub(lambda word: words.get(word[0], word[0]), value["failpoint"])
    return value


# Counts of roles.


def write_out_role_counts(system: TomlTable, pattern: Pattern, diagnostics: Diagnostics) -> None:
    """Replace each count in `roles` by a list of nodes, and add `nodes` if the file leaves it open."""
    roles = system.get("roles")
    if not isinstance(roles, dict):
        return
    counts = {role: count for role, count in roles.items() if type(count) is int and role in pattern.roles}
    if not counts:
        return
    for role in counts:
        del roles[role]
    listed = {role: list(map(str, hosts)) for role, hosts in roles.items() if isinstance(hosts, list)}

    size = _size_for(pattern, counts, listed)
    nodes = _node_names(system.get("nodes", size))
    if placement := _place_counts(pattern, nodes, counts, listed):
        system.setdefault("nodes", size)
        roles |= placement
    elif roles.keys() - pattern.roles.keys():
        return  # An unknown role has an error of its own, and may be the one that is lacking.
    elif size:
        diagnostics.add(("system", "nodes"), f"does not match the role counts. Write nodes = {size}.")
    else:
        wanted = " and ".join(f"{count} with the role {role}" for role, count in counts.items())
        problem = f"no cluster of {pattern.name} has {wanted}. See: chaosctl list patterns {pattern.name}"
        diagnostics.add(("system", "roles"), problem, at_key=True)


def _size_for(pattern: Pattern, counts: dict[str, int], listed: Placement) -> int:
    """Return the number of nodes that these counts need, or 0. If possible, counted roles do not share a node."""
    preferred = min(max(DEFAULT_NODES, sum(counts.values())), MAX_NODES)
    sizes: list[int] = [*range(preferred, MAX_NODES + 1), *range(preferred - 1, 0, -1)]
    for size in sizes:
        if _place_counts(pattern, _node_names(size), counts, listed):
            return size
    return 0


def _node_names(nodes: object) -> list[str]:
    if type(nodes) is int:
        return [f"n{number + 1}" for number in range(min(nodes, MAX_NODES))]
    return [str(name) for _, name in children(nodes)]


def _place_counts(pattern: Pattern, nodes: list[str], counts: dict[str, int], listed: Placement) -> Placement:
    """Return the lists of nodes that replace the counts, or an empty dict if this cluster cannot have them.

    A role takes its default nodes first. If it needs more, it takes them from the roles that it runs apart from.
    """
    if not nodes:
        return {}
    chosen: Placement = {}
    taken: set[str] = set()
    default = pattern.place(nodes, listed)
    for role in sorted(counts, key=lambda role: len(default.get(role, ()))):  # The role with the least choice first.
        current = pattern.place(nodes, listed | chosen)
        hosts = current.get(role, [])
        candidates = sorted(nodes, key=lambda node: (node not in hosts, node in taken))
        chosen[role] = sorted(candidates[: counts[role]], key=nodes.index)
        taken.update(chosen[role])
        for other, theirs in current.items():
            is_apart = set(theirs).isdisjoint(hosts) and other not in listed
            if is_apart and not set(theirs).isdisjoint(chosen[role]):
                chosen[other] = [node for node in theirs if node not in chosen[role]]
    if _is_usable(pattern, nodes, pattern.place(nodes, listed | chosen), counts, listed):
        return chosen
    return {}


def _is_usable(
    pattern: Pattern, nodes: list[str], placement: Placement, counts: dict[str, int], listed: Placement
) -> bool:
    """Return whether all counts are met, every node has a role, and no other role has had to give up its nodes."""
    if any(len(placement[role]) != count for role, count in counts.items()):
        return False
    if any(pattern.placement_errors(nodes, placement)) or set(nodes) != set().union(*placement.values()):
        return False
    for role, usual in pattern.place(_node_names(DEFAULT_NODES), {}).items():
        is_open = role not in (*counts, *listed, *pattern.colocated_with)
        has_own_nodes = len(usual) < DEFAULT_NODES
        if is_open and has_own_nodes and len(placement[role]) < len(usual):
            return False
    return True

"""What the names in one experiment may refer to: nodes, clients, roles, the leader, messages, operations, checks.

Where the file is already wrong about one of these (`nodes = "three"`), names of that sort are not judged: the user
would be told twice.
"""

import datetime as dt
import re
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, get_type_hints

import msgspec

from chaosctl.experiment.diagnostics import (
    Diagnostics,
    KeyPath,
    element,
    is_duration,
    listing,
    members,
    misspelling,
    nearest,
    unknown,
    wrong_type,
)
from chaosctl.experiment.measurable import unmeasurable
from chaosctl.experiment.model import Catalogue, Experiment, Service, Threshold, is_client, means_clients
from chaosctl.experiment.values import duration_text, parse_duration
from chaosctl.node.messages import RUNNER
from chaosctl.node.pattern import MESSAGE_BROKER, Pattern, server_of
from chaosctl.node.vocabulary import disk_points, event_names, message_types

SERVICES = ("lin-kv", "seq-kv", "lww-kv", "lin-tso")
"""Ids of Maelstrom's services (doc/services.md); no node may have such a name."""

CHOICES = ("random", "minority", "majority", "all")
"""Targets that every system has, resolved when the fault starts."""

LEADERS = ("leader", "leaders")
RESERVED = (RUNNER, *SERVICES, *CHOICES, *LEADERS, "rest", "clients")


class Named(msgspec.Struct, frozen=True):
    """The pattern and the workload that a file names, read before its tables are: nothing waits for a right file.

    A misspelt name counts as the nearest right one, so that what it takes is checked as well.
    """

    pattern: Pattern | None
    workload: str | None
    options: Mapping[str, type[Any]]

    @classmethod
    def of(cls, data: Mapping[str, Any], catalogue: Catalogue) -> "Named":
        """Load the pattern, and the options of both."""
        name = _name(data, "system", "pattern", catalogue.patterns)
        pattern = catalogue.pattern(name) if name else None
        kind = _name(data, "workload", "kind", catalogue.workloads)
        kind = kind or (pattern.workloads[0] if pattern else None)
        options: dict[str, type[Any]] = {"system": pattern.options} if pattern else {}
        if kind:
            options["workload"] = catalogue.workload_options(kind)
        return cls(pattern, kind, options)


class Known(msgspec.Struct, frozen=True):
    """The experiment as far as it could be read, and what its names may be; None where that is in doubt."""

    experiment: Experiment
    catalogue: Catalogue
    diagnostics: Diagnostics
    pattern: Pattern | None
    nodes: tuple[str, ...] | None
    roles: tuple[str, ...] | None
    messages: tuple[str, ...] | None
    workload: str | None
    operations: tuple[str, ...] | None
    has_leader: bool = False
    """Whether the description of a system tells who leads."""

    @classmethod
    def of(cls, experiment: Experiment, catalogue: Catalogue, diagnostics: Diagnostics, named: Named) -> "Known":
        """See what is in doubt."""
        system, pattern, kind = experiment.system, named.pattern, named.workload
        described = described_system(system.service.kind if system.service else None, catalogue)
        nodes_doubted = diagnostics.touches("system", "nodes")
        return cls(
            experiment=experiment,
            catalogue=catalogue,
            diagnostics=diagnostics,
            pattern=pattern,
            nodes=None if nodes_doubted else tuple(dict.fromkeys(name for name in system.node_names() if name)),
            roles=tuple(pattern.roles) if pattern else () if system.is_yours else None,
            messages=_messages(pattern, system.service),
            workload=kind,
            operations=catalogue.workload_operations(kind) if kind else None,
            has_leader=described.has_leader() if described else bool(system.service and system.service.leader),
        )

    def servers(self) -> tuple[str, ...]:
        """Return what this system's servers are called; they come with a backend or a broker that is not embedded."""
        system = self.experiment.system
        if self.diagnostics.touches("system", "options"):  # Nobody knows: any of them.
            return (*(server_of(node) for node in self.nodes or ()), MESSAGE_BROKER)
        if self.pattern is None or self.nodes is None or self.diagnostics.touches("system"):
            return ()
        placement = self.pattern.place(list(self.nodes), system.roles)
        databases = tuple(server_of(node) for node in self.pattern.servers(system.options, placement))
        return (*databases, MESSAGE_BROKER) if self.pattern.broker(system.options) else databases

    def check_target(
        self,
        word: str,
        path: KeyPath,
        *,
        may_be_rest: bool = False,
        may_be_server: bool = False,
        may_be_service: bool = False,
    ) -> None:
        """Note where a fault's target is no node, role, leader or choice."""
        if word in SERVICES:
            if not may_be_service:
                only = "Only partitions and message faults can affect it."
                self.diagnostics.add(path, f'"{word}" is a service. {only}')
            return
        if word in self.servers():
            if not may_be_server:
                only = "Only the faults crash, pause, disconnect and disk (full) can affect it."
                self.diagnostics.add(path, f'"{word}" is a server. {only} A crash needs disk = "keep".')
            return
        if word in CHOICES or (may_be_rest and word == "rest"):
            return
        if word in LEADERS and not (self.roles and word in self.roles):
            self._check_leader(word, path)
        elif word == "rest":
            self.diagnostics.add(path, '"rest" is only valid in `groups`.')
        elif means_clients(word):
            self.diagnostics.add(path, f'"{word}" is a client. Name the node that it is connected to.')
        else:
            self._check_among(word, path, "target", (*CHOICES, *(LEADERS if self.pattern else ())))

    def check_database(self, word: str, path: KeyPath) -> None:
        """Note where a fault's target is no node's database server."""
        databases = [name for name in self.servers() if name != MESSAGE_BROKER]
        none = f'"{word}" is not a database server. To use one, set backend in [system.options].'
        if word not in databases:
            self.diagnostics.add(path, unknown("database server", word, databases) if databases else none)

    def check_endpoint(self, word: str, path: KeyPath, *, leads: bool = True) -> None:
        """Note where a message's `from` or `to` is no node, client, role or (where it may be) the leader."""
        if word in SERVICES or (word == "all" if leads else word == "clients"):
            return
        if word in LEADERS and leads and not (self.roles and word in self.roles):
            self._check_leader(word, path)
        elif is_client(word):
            self._check_client(word, path)
        else:
            self._check_among(word, path, "node, client or role", (*LEADERS, "all") if leads else ())

    def check_node(self, word: str, path: KeyPath) -> None:
        """Note where this is no node's name."""
        if self.nodes is not None and word not in self.nodes:
            self.diagnostics.add(path, unknown("node", word, self.nodes))

    def check_message(self, word: str, path: KeyPath) -> None:
        """Note a message type that nothing in the pattern declares; a user's command may have any."""
        self._check_declared(word, path, "message", self.messages or ())

    def check_event(self, word: str, path: KeyPath) -> None:
        """Note an event that no role of the pattern reports."""
        if self.pattern is not None:
            self._check_declared(word, path, "event", event_names(self.pattern.all_role_classes()))

    def check_point(self, role: str, call: str, path: KeyPath) -> None:
        """Note a point that the role does not have: a write to its disk, or a message that is sent."""
        if self.pattern is None:
            return
        variants = [each for each in self.pattern.all_role_classes() if issubclass(each, self.pattern.roles[role])]
        names = (*disk_points(*variants), *(["acknowledge"] if self.pattern.broker_role else []))
        way, _, message = call.partition(".")
        if way in {"send", "reply", "rpc"} and message:
            self.check_message(message, path)
        elif names and call not in names:
            self.diagnostics.add(path, unknown("point", f"{role}.{call}", [f"{role}.{name}" for name in names]))

    def check_operation(self, word: str, path: KeyPath) -> None:
        """Note an operation (f) that the workload does not have."""
        if self.operations is not None and word not in self.operations:
            self.diagnostics.add(path, unknown("operation", word, self.operations))

    def _check_declared(self, word: str, path: KeyPath, what: str, names: Sequence[str]) -> None:
        if names and word not in names:
            near = nearest(word, names)
            hint = f'Did you mean "{near}"?' if near else f"Valid: {', '.join(names)}."
            owner = self.pattern.name if self.pattern else "chaosctl sees only the requests of clients to a service. It"
            self.diagnostics.add(path, f'{owner} has no {what} "{word}". {hint}')

    def _check_leader(self, word: str, path: KeyPath) -> None:
        if self.has_leader:
            return
        if self.roles == ():
            service = self.experiment.system.service
            advice = 'Name a node, or "random".'
            if service is not None:
                advice += " Or add `term_led`." if service.kind else " Or add a `leader` request to [system.service]."
            self.diagnostics.add(path, f'chaosctl does not know the "{word}" of your own nodes. {advice}')
        elif self.pattern is not None and self.pattern.leader_event is None:
            self.diagnostics.add(path, f'{self.pattern.name} has no leader. Name a node, or "random".')

    def _check_client(self, word: str, path: KeyPath) -> None:
        clients = self.experiment.workload.client_count(nodes=1)
        if not 1 <= int(word[1:]) <= clients and not self.diagnostics.touches("workload", "clients"):
            self.diagnostics.add(path, f"unknown client {word}. Valid: c1 to c{clients}.")

    def _check_among(self, word: str, path: KeyPath, what: str, more: Sequence[str]) -> None:
        if self.nodes is None or self.roles is None:
            return
        if word not in self.nodes and word not in self.roles:
            more = (*more, *SERVICES) if nearest(word, SERVICES) else more
            self.diagnostics.add(path, unknown(what, word, (*self.nodes, *self.roles, *more)))


def is_own_file(kind: Any) -> bool:
    """Return whether a system's kind is a description in a file of the user."""
    return isinstance(kind, str) and kind.endswith(".py")


def described_system(kind: Any, catalogue: Catalogue) -> Any:
    """Return the description of a system (systems/system.py); None where there is none of this name."""
    is_there = Path(kind).is_file() if is_own_file(kind) else kind in catalogue.systems
    return catalogue.system(kind) if is_there else None


def _messages(pattern: Pattern | None, service: Service | None) -> tuple[str, ...] | None:
    """Return the message types that a trigger can wait for; None where they are unknown, as with a user's command."""
    if pattern is not None:
        return message_types(tuple(pattern.roles.values()))
    if service is None or service.operations is None or service.kind is not None:
        return None
    operations = service.operations.given()
    return (*operations, *(f"{name}_ok" for name in operations), "error")


def _name(data: Mapping[str, Any], table: str, key: str, names: Sequence[str]) -> str | None:
    inside = data.get(misspelling(table, data) or table)
    if isinstance(inside, list) and inside:  # [[system]] for [system]: noted elsewhere, and read all the same.
        inside = inside[0]
    word = inside.get(misspelling(key, inside) or key) if isinstance(inside, dict) else None
    if not isinstance(word, str):
        return None
    return word if word in names else nearest(word, names)


# `[system.options]` and `[workload.options]`, checked key by key against the struct that the pattern or workload has.
#
# The structs are msgspec's (a node process reads them without pydantic). A Duration is written "50ms" and becomes
# seconds here; which ones were durations is kept, so that `dump` can write them so again.


def check_options(
    struct: type[Any], options: dict[str, Any], path: KeyPath, diagnostics: Diagnostics
) -> dict[str, Any]:
    """Return the options with durations in seconds; every wrong one is noted and left out."""
    kinds = get_type_hints(struct, include_extras=True)
    kinds = {name: kinds[name] for name in struct.__struct_fields__}
    right = {}
    for key, value in options.items():
        place = (*path, key)
        found = len(diagnostics)
        if key not in kinds:
            diagnostics.add(place, unknown("option", key, sorted(kinds)), at_key=True)
        name = key if key in kinds else nearest(key, kinds)
        if name is None:
            continue
        seconds = _convert(kinds[name], value, place, diagnostics)
        if len(diagnostics) == found:
            right[key] = seconds
    _check_whole(struct, right, path, diagnostics)
    return right


@cache  # Each simulated run asks, and a search has thousands.
def durations(struct: type[Any]) -> frozenset[str]:
    """Return the names of the struct's options that are durations, or lists of them."""
    kinds = get_type_hints(struct, include_extras=True)
    return frozenset(name for name, kind in kinds.items() if _holds_duration(kind))


def refuse_dates(value: Any, path: KeyPath, diagnostics: Diagnostics) -> None:
    """Note TOML's dates and times inside a value of any type: no message can carry one."""
    if isinstance(value, dt.date | dt.time):
        diagnostics.add(path, f'must not be a date or time. Write it in quotes: "{value}".')
    elif isinstance(value, dict | list):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            refuse_dates(each, (*path, key), diagnostics)


def _convert(kind: Any, value: Any, path: KeyPath, diagnostics: Diagnostics) -> Any:
    """Return the value with durations in seconds, noting what is wrong in it."""
    written = value
    if all(is_duration(member) for member in members(kind)):
        try:
            value = parse_duration(value)
        except ValueError as error:
            diagnostics.add(path, str(error))
            return value
    for member in members(kind):
        inside = element(member, 0 if isinstance(value, list) else "")
        if inside is not None and isinstance(value, list):
            return [_convert(inside, each, (*path, number), diagnostics) for number, each in enumerate(value)]
        if inside is not None and isinstance(value, dict):
            return {key: _convert(inside, each, (*path, key), diagnostics) for key, each in value.items()}
    try:
        msgspec.convert(value, kind)
    except msgspec.ValidationError:
        is_zero = value != written
        diagnostics.add(path, "must be more than 0." if is_zero else wrong_type(kind, (), value))
    else:
        if isinstance(value, int | float) and value < 0:
            diagnostics.add(path, f"must not be negative, and is {value}.")
    return value


def _check_whole(struct: type[Any], right: dict[str, Any], path: KeyPath, diagnostics: Diagnostics) -> None:
    """Note options that are missing, and what the struct itself refuses (its __post_init__) where all else is right."""
    required = [field.name for field in msgspec.structs.fields(struct) if field.required]
    for name in required:
        if name not in right and not diagnostics.touches(*path, name):
            diagnostics.add((*path, name), "is missing.", at_key=True)
    if diagnostics.touches(*path):
        return
    try:
        msgspec.convert(right, struct)
    except msgspec.ValidationError as error:
        diagnostics.add(path, re.sub(r" - at `\$.*`$", "", str(error)), at_key=True)


def _holds_duration(kind: Any) -> bool:
    inside = [element(member, 0) for member in members(kind)]
    return is_duration(kind) or any(is_duration(each) for each in (*members(kind), *inside) if each is not None)


# What the tables of an experiment mean together: the system, its network, its workload, and what is expected.
#
# Faults have their own module, fault_validation.py. Every check here is for a file that is well formed and still makes
# no sense.


MOST_NODES = 100
"""A bound on the nodes of one run; more would measure the machine."""

"""The sides of a partition; a threshold may name a node in their place."""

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
    if not 1 <= count <= MOST_NODES:
        diagnostics.add(path, f"must be from 1 to {MOST_NODES} nodes, not {count}.")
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

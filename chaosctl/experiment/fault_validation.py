"""Semantic checks of `[[faults]]`: targets, triggers, order and start times.

A fault that does not start makes the verdict `unknown`. If the file shows that it never can, we reject the file instead
of wasting a run.

A *trigger* is a fault's `when` table: the message, event or point that starts it. A *point* is a named place in the
code of a pattern, such as just before a disk write. A *trial* is a fault that hits one request to an application.
Each kind of fault has keys of its own, and this package cannot import the kinds. So such keys are read with `getattr`.
"""

import re
from collections.abc import Iterator

from chaosctl.experiment.model import FaultTable, Match, Table, When, means_clients
from chaosctl.experiment.scope import LEADERS, SERVICES, Scope
from chaosctl.experiment.suggestions import unknown
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.experiment.values import Range, duration_text
from chaosctl.node.pattern import MESSAGE_BROKER

MAX_OCCURRENCES = 10_000
"""Maximum number of repetitions of one fault in a run."""

POWER_CUT = "lose-unsynced"
"""The value of a crash's `disk` key that simulates a power cut."""

POINT = re.compile(
    r"(?:(?P<node>[^/]+)/)?"
    r"(?P<name>\*|(?P<role>[a-z0-9-]+)\.(?P<call>[A-Za-z0-9._-]+):(?:pre|post))"
    r"(?:#(?P<nth>[1-9][0-9]*))?"
)
"""A named point, such as `n1/transaction-manager.decision:pre#1`.

Node and occurrence are optional. `*` matches any point.
"""


def check_faults(scope: Scope) -> None:
    """Report the errors in each fault and in their order."""
    for number, fault in enumerate(scope.experiment.faults):
        path: KeyPath = ("faults", number)
        _check_target(scope, fault, path)
        _check_supported(scope, fault, path)
        _check_direction(scope, fault, path)
        for table, key_path in _nested_tables(fault, path):
            if isinstance(table, When):
                check_when(scope, table, key_path)
            elif isinstance(table, Match):
                _check_message_filter(scope, table, key_path, may_be_label=fault.can_aim)
        groups = getattr(fault, "groups", None)
        if groups:
            _check_groups(scope, groups, (*path, "groups"))
        _check_repetition(scope, fault, path)
        _check_trial(scope, fault, path)

    _check_order(scope)
    for number, begin in enumerate(start_times(scope.experiment.faults)):
        if begin is not None:
            _check_start(scope, number, begin)


def check_when(scope: Scope, when: When, path: KeyPath) -> None:
    """Check that a trigger waits for exactly one message, event or point, and that this exists."""
    given = [key for key in ("message", "event", "point") if getattr(when, key) is not None]
    if len(given) != 1 and not scope.diagnostics.has_error_at(*path):
        actual = f", not {' and '.join(given)}" if given else ""
        scope.diagnostics.add(path, f"needs exactly one of message, event and point{actual}.", at_key=True)
    if when.message is None and given:
        for key, word in (("from", when.source), ("to", when.dest)):
            if word is not None:
                scope.diagnostics.add((*path, key), f"needs `message`, not `{given[0]}`.", at_key=True)
    if when.with_id and not (when.message and scope.experiment.is_application):
        scope.diagnostics.add((*path, "with_id"), "needs `message` and [system.services].", at_key=True)

    if when.event is not None and scope.experiment.system.is_yours and not scope.has_leader:
        scope.diagnostics.add((*path, "event"), "your own nodes report no events. Wait for a message instead.")
    elif when.event is not None:
        scope.check_event(when.event, (*path, "event"))
    _check_message_filter(scope, when, path, may_be_label=True)
    if when.node is not None and when.node not in LEADERS:
        scope.check_target(when.node, (*path, "node"))
    if when.point is not None:
        _check_point(scope, when, path)


def has_end(scope: Scope, fault: FaultTable) -> bool:
    """Return whether a fault ends by itself, and not only with the workload."""
    return fault.lasts() is not None or (scope.experiment.is_application and fault.selects_only_its_trigger())


def start_times(faults: list[FaultTable]) -> list[Range | None]:
    """Return the earliest and latest first start of each fault in seconds, or None if it cannot be predicted."""
    predecessors = _predecessors(faults)
    starts: dict[int, Range | None] = {}
    for number in range(len(faults)):
        # Follow `after` back to a fault whose start is known, then compute the starts forwards.
        chain: list[int] = []
        current: int | None = number
        while current is not None and current not in starts:
            starts[current] = None  # Marks the fault as visited. In a cycle of `after`, it stays None.
            chain.append(current)
            current = predecessors[current]
        for link in reversed(chain):
            before = predecessors[link]
            if before is None:
                starts[link] = _start_time(faults[link], before=None, start=None)
            else:
                starts[link] = _start_time(faults[link], faults[before], starts[before])
    return [starts[number] for number in range(len(faults))]


def _predecessors(faults: list[FaultTable]) -> list[int | None]:
    """Return for each fault the index of the one that its `after` names. Of two with one name, the first counts."""
    indexes: dict[str, int] = {}
    for index, fault in enumerate(faults):
        if fault.name is not None:
            indexes.setdefault(fault.name, index)
    return [indexes.get(fault.after or "") for fault in faults]


def _start_time(fault: FaultTable, before: FaultTable | None, start: Range | None) -> Range | None:
    """Return when `fault` starts, given its predecessor `before` and the predecessor's `start`."""
    at = fault.at or Range(0.0, 0.0)
    if fault.when is not None:
        return None
    if fault.after is None:
        return at
    lasts = before.lasts() if before is not None else None
    if start is None or lasts is None:
        return None
    return start.plus(lasts).plus(at)


def _check_supported(scope: Scope, fault: FaultTable, path: KeyPath) -> None:
    """Report a fault that cannot be applied to this kind of system: a pattern, a node program or a service."""
    system = scope.experiment.system
    diagnostics = scope.diagnostics
    if system.is_yours and (key := fault.needs_pattern()):
        problem = f'"{getattr(fault, key)}" works only with built-in patterns, not with your own nodes.'
        diagnostics.add((*path, key), problem)
    if fault.kind == "command" and scope.pattern is not None:
        diagnostics.add((*path, "kind"), "needs your own nodes or service. Built-in patterns have other faults.")
    if getattr(fault, "disk", None) == POWER_CUT and system.command:
        diagnostics.add((*path, "disk"), f'"{POWER_CUT}" needs a service or a pattern.')
    if getattr(fault, "signal", None) == "TERM" and not system.has_services:
        diagnostics.add((*path, "signal"), '"TERM" needs a service.')
    lacks_amount = fault.kind == "delay" and all(getattr(fault, key, None) is None for key in ("amount", "latency"))
    if lacks_amount and system.has_services and not diagnostics.has_error_at(*path):
        diagnostics.add(path, "needs `amount` or `latency` for a service. Or use a partition.", at_key=True)
    if fault.kind == "reset" and not system.has_services:
        diagnostics.add((*path, "kind"), "needs a service: these nodes have no connections. Use a loss.")


def _check_target(scope: Scope, fault: FaultTable, path: KeyPath) -> None:
    if fault.target is None:
        return
    if not fault.may_affect():
        scope.diagnostics.add((*path, "target"), f"a {fault.kind} fault has no target. Remove this key.", at_key=True)
        return
    if fault.target == []:
        scope.diagnostics.add((*path, "target"), "must name at least one node or role.")
    for word, word_path in _with_paths(fault.target, (*path, "target")):
        _check_target_word(scope, fault, word, word_path)


def _check_target_word(scope: Scope, fault: FaultTable, word: str, path: KeyPath) -> None:
    allowed = fault.may_affect()
    if fault.kind == "disk" and word == MESSAGE_BROKER:
        scope.diagnostics.add(path, "disk faults cannot affect a message broker. Choose a node or a database server.")
    elif "node" in allowed:
        scope.check_target(word, path, may_be_server="server" in allowed, may_be_service="service" in allowed)
    else:
        scope.check_database(word, path)


def _check_direction(scope: Scope, fault: FaultTable, path: KeyPath) -> None:
    """Check a fault's `from`, `to` and `message`. Only message faults may name clients."""
    fields = type(fault).model_fields
    for name in ("source", "dest"):
        words = getattr(fault, name, None)
        key_path = (*path, fields[name].alias or name) if name in fields else path
        for word, word_path in _with_paths(words, key_path):
            if "message" in fields and means_clients(word):
                scope.check_endpoint(word, word_path, may_be_leader=False)
            else:
                scope.check_target(word, word_path, may_be_rest=True, may_be_service=True)
    message = getattr(fault, "message", None)
    if message is not None:
        scope.check_message(message, (*path, "message"), may_be_label=fault.can_aim)


def _check_groups(scope: Scope, groups: list[list[str]], path: KeyPath) -> None:
    """Check that the groups of a partition are not empty, have no duplicates, and form at least two sides.

    Unnamed nodes form one more group. A node may be in two groups, as a bridge. A choice such as "minority" may not,
    because it could resolve differently each time.
    """
    nodes = scope.nodes or ()
    group_of: dict[str, int] = {}
    for number, group in enumerate(groups):
        if not group:
            scope.diagnostics.add((*path, number), "is empty. Name at least one node.")
        for index, word in enumerate(group):
            key_path = (*path, number, index)
            scope.check_target(word, key_path, may_be_rest=True, may_be_service=True)
            if group_of.get(word) == number and word != "random":
                scope.diagnostics.add(key_path, f'"{word}" appears twice in this group.')
            elif word in group_of and word not in (*nodes, *SERVICES, "random"):
                scope.diagnostics.add(
                    key_path, f'"{word}" is already in groups[{group_of[word]}]. Only a node may be in two groups.'
                )
            group_of.setdefault(word, number)

    names_every_node = bool(nodes) and set(nodes) <= set(group_of)
    if names_every_node and "rest" in group_of:
        scope.diagnostics.add((*path, group_of["rest"]), '"rest" is empty, because the other groups name every node.')
    if names_every_node and len(groups) == 1:
        scope.diagnostics.add(path, "has all nodes in one group, so there is no partition.")


def _check_message_filter(scope: Scope, table: When | Match, path: KeyPath, *, may_be_label: bool) -> None:
    """Check the sender, receiver and type by which a table selects messages."""
    for key, word in (("from", table.source), ("to", table.dest)):
        if word is not None:
            scope.check_endpoint(word, (*path, key))
    if table.message is not None:
        scope.check_message(table.message, (*path, "message"), may_be_label=may_be_label)


def _check_point(scope: Scope, when: When, path: KeyPath) -> None:
    """Check the syntax and names of a point, and that `node` and `nth` do not conflict with it."""
    key_path = (*path, "point")
    match = POINT.fullmatch(when.point or "")
    if match is None:
        hint = 'Write a point such as "role.call:pre" or "n1/role.call:post#2".'
        if POINT.fullmatch(f"{when.point}:pre"):
            hint = 'Add ":pre" for before it, or ":post" for after it.'
        scope.diagnostics.add(key_path, f'"{when.point}" is not a point. {hint}')
        return
    if scope.roles == ():
        scope.diagnostics.add(key_path, "your own nodes have no points. Wait for a message instead.")
    elif scope.roles and (role := match["role"]):  # The point `*` has no role.
        if role in scope.roles:
            scope.check_point(role, match["call"], key_path)
        else:
            scope.diagnostics.add(key_path, unknown("role", role, scope.roles))
    if match["node"] is not None:
        scope.check_node(match["node"], key_path)
        if when.node is not None:
            scope.diagnostics.add(
                (*path, "node"), f"the point already names its node, {match['node']}. Remove this key.", at_key=True
            )
    if match["nth"] is not None and when.nth not in {1, int(match["nth"])}:
        scope.diagnostics.add((*path, "nth"), f"the point already has an occurrence, #{match['nth']}. Remove this key.")


def _check_repetition(scope: Scope, fault: FaultTable, path: KeyPath) -> None:
    """Check `duration`, `every` and `count`."""
    if fault.duration is not None and fault.duration.low == 0:
        problem = "must be more than 0. Without it, the fault lasts until the workload ends."
        scope.diagnostics.add((*path, "duration"), problem)

    if fault.every is None:
        if fault.count is not None and fault.when is None:
            scope.diagnostics.add((*path, "count"), "needs `every` or `when`.", at_key=True)
    elif fault.every.low == 0:
        scope.diagnostics.add((*path, "every"), "must be more than 0.")
    elif scope.experiment.duration:
        occurrences = scope.experiment.duration / fault.every.low
        if fault.count:
            occurrences = min(occurrences, fault.count)
        if occurrences > MAX_OCCURRENCES:
            scope.diagnostics.add((*path, "every"), f"would start the fault more than {MAX_OCCURRENCES} times.")


def _check_trial(scope: Scope, fault: FaultTable, path: KeyPath) -> None:
    if not scope.experiment.has_trials:
        if fault.request is not None:
            scope.diagnostics.add((*path, "request"), 'needs a file with application = "FILE".', at_key=True)
    elif not (fault.request and fault.when) or fault.at or fault.every or fault.after:
        problem = "a trial needs `request` and `when`, and cannot have `at`, `every` or `after`."
        scope.diagnostics.add(path, problem, at_key=True)
    else:
        scope.check_operation(fault.request, (*path, "request"))


def _check_order(scope: Scope) -> None:
    """Check that names are unique, and that each `after` refers to a fault that ends, without cycles."""
    faults = scope.experiment.faults
    diagnostics = scope.diagnostics
    for number, fault in enumerate(faults):
        if fault.name is not None and any(other.name == fault.name for other in faults[:number]):
            diagnostics.add(("faults", number, "name"), f'two faults have the name "{fault.name}".')
        if problem := _after_error(scope, number):
            diagnostics.add(("faults", number, "after"), problem)


def _after_error(scope: Scope, number: int) -> str:
    """Return why this fault's `after` would keep it from starting, or "" if it is valid."""
    faults = scope.experiment.faults
    name = faults[number].name
    after = faults[number].after
    if after is None:
        return ""
    predecessor = next((fault for fault in faults if fault.name == after), None)
    if predecessor is None:
        if other_names := [fault.name for fault in faults if fault.name is not None and fault.name != name]:
            return unknown("fault", after, other_names)
        return f'unknown fault "{after}". `after` needs the `name` of another fault, and no other fault has one.'
    if cycle := _find_cycle(faults, number):
        return f"these faults wait for each other and never start: {' after '.join(cycle)}."
    if not has_end(scope, predecessor):
        return f'"{after}" never ends, so this fault would never start. Set the duration of "{after}".'
    return ""


def _find_cycle(faults: list[FaultTable], number: int) -> list[str] | None:
    """Return the names along `after` that lead back to this fault, or None if it is not part of a cycle."""
    by_name = {fault.name: fault for fault in reversed(faults) if fault.name is not None}
    chain = {faults[number].name or f"faults[{number}]": None}  # Used as an ordered set.
    current = by_name.get(faults[number].after or "")
    while current is not None and current.name not in chain:
        chain[current.name or ""] = None
        current = by_name.get(current.after or "")
    return [*chain, current.name or ""] if current is faults[number] else None


def _check_start(scope: Scope, number: int, begin: Range) -> None:
    """Report a fault that may start after the workload has ended."""
    end = scope.experiment.duration
    if scope.diagnostics.has_error_at("duration") or scope.diagnostics.has_error_at("faults", number, "at"):
        return
    if not end or begin.high < end:
        return
    fault = scope.experiment.faults[number]
    verb = "starts at" if begin.low >= end else "may start as late as"
    path: KeyPath = ("faults", number, "at" if fault.at is not None else "after")
    late = f"{verb} {duration_text(begin.high)}"
    scope.diagnostics.add(path, f"{late}, but the workload and all faults end at {duration_text(end)}.")


def _with_paths(words: str | list[str] | None, path: KeyPath) -> Iterator[tuple[str, KeyPath]]:
    """Yield each name with its path, for a key that takes one name or a list."""
    if isinstance(words, list):
        for number, word in enumerate(words):
            yield word, (*path, number)
    elif words is not None:
        yield words, path


def _nested_tables(table: Table, path: KeyPath) -> Iterator[tuple[Table, KeyPath]]:
    """Yield the tables inside a table, with their paths."""
    for name, field in type(table).model_fields.items():
        value = getattr(table, name, None)
        if isinstance(value, Table):
            key_path = (*path, field.alias or name)
            yield value, key_path
            yield from _nested_tables(value, key_path)

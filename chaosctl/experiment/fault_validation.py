"""What the faults of an experiment mean together: their targets, their triggers, and whether they can ever start.

A fault that never happens makes the verdict `unknown`, so one that never can is an error that is found before the run.
"""

import re
from collections.abc import Iterator

from chaosctl.experiment.model import FaultTable, Match, Table, When, means_clients
from chaosctl.experiment.scope import LEADERS, SERVICES, Known
from chaosctl.experiment.suggestions import unknown
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.experiment.values import Range, duration_text
from chaosctl.node.pattern import MESSAGE_BROKER

MAX_OCCURRENCES = 10_000
"""A bound on how often one fault may repeat in a run."""

POWER_CUT = "lose-unsynced"
"""What a crash does to the disk if the machine has lost power."""

POINT = re.compile(
    r"(?:(?P<node>[^/]+)/)?(?P<name>\*|(?P<role>[a-z0-9-]+)\.(?P<call>[A-Za-z0-9._-]+):(?:pre|post))(?:#(?P<nth>[1-9][0-9]*))?"
)
"""A named point: `n1/transaction-manager.decision:pre#1`, where node and occurrence may stand beside it instead.

`*` is any point.
"""


def check_faults(known: Known) -> None:
    """Note what is wrong about each fault, and about their order."""
    for number, fault in enumerate(known.experiment.faults):
        path: KeyPath = ("faults", number)
        _check_target(known, fault, path)
        if known.experiment.system.is_yours and (key := fault.needs_pattern()):
            what = f'"{getattr(fault, key)}" works only with built-in patterns, not with your own nodes.'
            known.diagnostics.add((*path, key), what)
        if fault.kind == "command" and known.pattern is not None:
            known.diagnostics.add(
                (*path, "kind"), "needs your own nodes or service. Built-in patterns have other faults."
            )
        if getattr(fault, "disk", None) == POWER_CUT and known.experiment.system.command:
            known.diagnostics.add((*path, "disk"), f'"{POWER_CUT}" needs a service or a pattern.')
        if getattr(fault, "signal", None) == "TERM" and known.experiment.system.service is None:
            known.diagnostics.add((*path, "signal"), '"TERM" needs a service.')
        if fault.kind == "reset" and known.experiment.system.service is None:
            known.diagnostics.add((*path, "kind"), "needs a service: these nodes have no connections. Use a loss.")
        _check_direction(known, fault, path)
        for table, place in _tables(fault, path):
            if isinstance(table, When):
                check_when(known, table, place)
            elif isinstance(table, Match):
                _check_ends(known, table, place)
        groups = getattr(fault, "groups", None)
        if groups:
            _check_groups(known, groups, (*path, "groups"))
        _check_repetition(known, fault, path)
    _check_order(known)
    for number, begin in enumerate(begins(known.experiment.faults)):
        if begin is not None:
            _check_begin(known, number, begin)


def check_when(known: Known, when: When, path: KeyPath) -> None:
    """Note a trigger that is none, or waits for what does not exist."""
    given = [key for key in ("message", "event", "point") if getattr(when, key) is not None]
    if len(given) != 1 and not known.diagnostics.touches(*path):
        found = f", not {' and '.join(given)}" if given else ""
        known.diagnostics.add(path, f"needs exactly one of message, event and point{found}.", at_key=True)
    if when.message is None and given:
        for key, word in (("from", when.source), ("to", when.dest)):
            if word is not None:
                known.diagnostics.add((*path, key), f"needs `message`, not `{given[0]}`.", at_key=True)
    if when.event is not None and known.experiment.system.is_yours and not known.has_leader:
        known.diagnostics.add((*path, "event"), "your own nodes report no events. Wait for a message instead.")
    elif when.event is not None:
        known.check_event(when.event, (*path, "event"))
    _check_ends(known, when, path)
    if when.node is not None and when.node not in LEADERS:
        known.check_target(when.node, (*path, "node"))
    if when.point is not None:
        _check_point(known, when, path)


def begins(faults: list[FaultTable]) -> list[Range | None]:
    """Return when each fault first begins, earliest and latest, in run time; None where only the run will show."""
    numbers = {fault.name: number for number, fault in reversed(list(enumerate(faults))) if fault.name is not None}
    found: dict[int, Range | None] = {}
    for number in range(len(faults)):
        way: list[int] = []
        here: int | None = number
        while here is not None and here not in found:
            found[here] = None  # Until it is known; a circle of `after` comes back here, and never begins.
            way.append(here)
            here = numbers.get(faults[here].after or "")
        for each in reversed(way):
            before = numbers.get(faults[each].after or "")
            follows = (faults[before], found[before]) if before is not None else (None, None)
            found[each] = _begin(faults[each], *follows)
    return [found[number] for number in range(len(faults))]


def _begin(fault: FaultTable, before: FaultTable | None, start: Range | None) -> Range | None:
    """Return when a fault begins that follows one which begins at `start`."""
    at = fault.at or Range(0.0, 0.0)
    if fault.when is not None or fault.after is None:
        return at if fault.when is None else None
    lasts = before.lasts() if before is not None else None
    if start is None or lasts is None:
        return None
    return Range(start.low + lasts.low + at.low, start.high + lasts.high + at.high)


def _check_target(known: Known, fault: FaultTable, path: KeyPath) -> None:
    if fault.target is None:
        return
    if not fault.may_affect():
        known.diagnostics.add((*path, "target"), f"a {fault.kind} fault has no target. Remove this key.", at_key=True)
        return
    if isinstance(fault.target, str):
        _check_target_word(known, fault, fault.target, (*path, "target"))
        return
    if not fault.target:
        known.diagnostics.add((*path, "target"), "must name at least one node or role.")
    for number, word in enumerate(fault.target):
        _check_target_word(known, fault, word, (*path, "target", number))


def _check_target_word(known: Known, fault: FaultTable, word: str, path: KeyPath) -> None:
    if fault.kind == "disk" and word == MESSAGE_BROKER:
        known.diagnostics.add(path, "disk faults cannot affect a message broker. Choose a node or a database server.")
    elif "node" in (may := fault.may_affect()):
        known.check_target(word, path, may_be_server="server" in may, may_be_service="service" in may)
    else:
        known.check_database(word, path)


def _check_direction(known: Known, fault: FaultTable, path: KeyPath) -> None:
    """Note unknown names in a fault's `from`, `to` and `message`. Only faults of messages may name clients."""
    fields = type(fault).model_fields
    for name in ("source", "dest"):
        words = getattr(fault, name, None)
        place = (*path, fields[name].alias or name) if name in fields else path
        for number, word in enumerate(words if isinstance(words, list) else [words] if words is not None else []):
            spot = (*place, number) if isinstance(words, list) else place
            if "message" in fields and means_clients(word):
                known.check_endpoint(word, spot, leads=False)
            else:
                known.check_target(word, spot, may_be_rest=True, may_be_service=True)
    if getattr(fault, "message", None) is not None:
        known.check_message(getattr(fault, "message", ""), (*path, "message"))


def _check_groups(known: Known, groups: list[list[str]], path: KeyPath) -> None:
    """Note groups that are empty, name a node twice, or leave no second side. Nodes that none names are one more group.

    A node that two groups name bridges them; a choice made twice would not be the same one.
    """
    nodes = known.nodes or ()
    taken: dict[str, int] = {}
    for number, group in enumerate(groups):
        if not group:
            known.diagnostics.add((*path, number), "is empty. Name at least one node.")
        for index, word in enumerate(group):
            place = (*path, number, index)
            known.check_target(word, place, may_be_rest=True, may_be_service=True)
            if word in taken and taken[word] == number and word != "random":
                known.diagnostics.add(place, f'"{word}" appears twice in this group.')
            elif word in taken and word not in (*nodes, *SERVICES, "random"):
                known.diagnostics.add(
                    place, f'"{word}" is already in groups[{taken[word]}]. Only a node may be in two groups.'
                )
            taken.setdefault(word, number)
    if nodes and "rest" in taken and set(nodes) <= set(taken):
        known.diagnostics.add((*path, taken["rest"]), '"rest" is empty, because the other groups name every node.')
    if nodes and len(groups) == 1 and set(nodes) <= set(taken):
        known.diagnostics.add(path, "has all nodes in one group, so there is no partition.")


def _check_ends(known: Known, table: When | Match, path: KeyPath) -> None:
    for key, word in (("from", table.source), ("to", table.dest)):
        if word is not None:
            known.check_endpoint(word, (*path, key))
    if table.message is not None:
        known.check_message(table.message, (*path, "message"))


def _check_point(known: Known, when: When, path: KeyPath) -> None:
    """Note a point whose form, role or node is wrong, or that says twice which node or which time."""
    place = (*path, "point")
    match = POINT.fullmatch(when.point or "")
    if match is None:
        hint = 'Write a point such as "role.call:pre" or "n1/role.call:post#2".'
        if POINT.fullmatch(f"{when.point}:pre"):
            hint = 'Add ":pre" for before it, or ":post" for after it.'
        known.diagnostics.add(place, f'"{when.point}" is not a point. {hint}')
        return
    if known.roles and match["role"] is None:
        pass  # Any point.
    elif known.roles and match["role"] not in known.roles:
        known.diagnostics.add(place, unknown("role", match["role"], known.roles))
    elif known.roles:
        known.check_point(match["role"], match["call"], place)
    elif known.roles == ():
        known.diagnostics.add(place, "your own nodes have no points. Wait for a message instead.")
    if match["node"] is not None:
        known.check_node(match["node"], place)
        if when.node is not None:
            known.diagnostics.add(
                (*path, "node"), f"the point already names its node, {match['node']}. Remove this key.", at_key=True
            )
    if match["nth"] is not None and when.nth not in {1, int(match["nth"])}:
        known.diagnostics.add((*path, "nth"), f"the point already has an occurrence, #{match['nth']}. Remove this key.")


def _check_repetition(known: Known, fault: FaultTable, path: KeyPath) -> None:
    end = known.experiment.duration
    if fault.duration is not None and fault.duration.low == 0:
        known.diagnostics.add(
            (*path, "duration"), "must be more than 0. Without it, the fault lasts until the workload ends."
        )
    if fault.every is None:
        if fault.count is not None and fault.when is None:
            known.diagnostics.add((*path, "count"), "needs `every` or `when`.", at_key=True)
        return
    if fault.every.low == 0:
        known.diagnostics.add((*path, "every"), "must be more than 0.")
    elif end and min(fault.count or MAX_OCCURRENCES + 1, end / fault.every.low) > MAX_OCCURRENCES:
        known.diagnostics.add((*path, "every"), f"would start the fault more than {MAX_OCCURRENCES} times.")


def _check_order(known: Known) -> None:
    """Note two faults of one name, an `after` that names none, and those that wait for each other."""
    faults, diagnostics = known.experiment.faults, known.diagnostics
    names = [fault.name for fault in faults if fault.name is not None]
    for number, fault in enumerate(faults):
        path: KeyPath = ("faults", number)
        if fault.name is not None and fault.name in [each.name for each in faults[:number]]:
            diagnostics.add((*path, "name"), f'two faults have the name "{fault.name}".')
        if fault.after is None:
            continue
        if fault.after not in names:
            others = [name for name in names if name != fault.name]
            diagnostics.add(
                (*path, "after"), unknown("fault", fault.after, others) if others else _nameless(fault.after)
            )
        elif (circle := _circle(faults, number)) is not None:
            diagnostics.add(
                (*path, "after"), f"these faults wait for each other and never start: {' after '.join(circle)}."
            )
        elif next(each for each in faults if each.name == fault.after).lasts() is None:
            what = f'"{fault.after}" never ends, so this fault would never start. Set the duration of "{fault.after}".'
            diagnostics.add((*path, "after"), what)


def _nameless(after: str) -> str:
    return f'unknown fault "{after}". `after` needs the `name` of another fault, and no other fault has one.'


def _circle(faults: list[FaultTable], number: int) -> list[str] | None:
    """Return the names on the way back to this fault along `after`, or None where there is no way back."""
    by_name = {fault.name: fault for fault in reversed(faults) if fault.name is not None}
    way = {faults[number].name or f"faults[{number}]": None}  # A dict: in order, and asked at each step.
    here = by_name.get(faults[number].after or "")
    while here is not None and here.name not in way:
        way[here.name or ""] = None
        here = by_name.get(here.after or "")
    return [*way, here.name or ""] if here is faults[number] else None


def _check_begin(known: Known, number: int, begin: Range) -> None:
    """Note a fault that starts after the end of the workload."""
    end = known.experiment.duration
    if not end or known.diagnostics.touches("duration") or known.diagnostics.touches("faults", number, "at"):
        return
    if begin.high < end:
        return
    fault = known.experiment.faults[number]
    may = "starts" if begin.low >= end else "may start as late as"
    path: KeyPath = ("faults", number, "at" if fault.at is not None else "after")
    late = f"{may} {'at ' if begin.low >= end else ''}{duration_text(begin.high)}"
    known.diagnostics.add(path, f"{late}, but the workload and all faults end at {duration_text(end)}.")


def _tables(table: Table, path: KeyPath) -> Iterator[tuple[Table, KeyPath]]:
    """Yield the tables inside a table, with their paths."""
    for name, field in type(table).model_fields.items():
        value = getattr(table, name, None)
        if isinstance(value, Table):
            place = (*path, field.alias or name)
            yield value, place
            yield from _tables(value, place)

"""The remedies of a pattern, and the files in which a game is played again with one of them."""

from collections.abc import Sequence
from contextlib import suppress

import msgspec

from chaosctl.experiment.toml.overrides import apply_overrides
from chaosctl.faults.row import FaultRow
from chaosctl.patterns import load_pattern
from chaosctl.play.game import Game, Tables, options_of, time_text, times_of
from chaosctl.runner.plan import Plan
from chaosctl.support.errors import BadInput
from chaosctl.support.units import NS_PER_S

COSTS_NS = 2 * NS_PER_S


def remedies_of(game: Game) -> dict[str, tuple[str, ...]]:
    """Return the overrides of each remedy that would change the system. That of a broken variant has none."""
    pattern = game.plan.subject.pattern
    if pattern is None or not game.is_simulated:
        return {}
    if "broken" in game.data["system"]:
        return {"the correct protocol": ()}
    options = msgspec.structs.asdict(options_of(game.plan))
    present = {f"system.options.{name}={value}" for name, value in options.items()}
    return {name: changes for name, changes in pattern.remedies.items() if not present.issuperset(changes)}


def with_remedy(game: Game, remedy: str) -> Game:
    """Return the game with a remedy. If that is another pattern, it keeps the options that both have.

    A pattern with fewer roles runs on the nodes of those alone, so that each node keeps its data.
    """
    cured, changes = game.copy(), remedies_of(game)[remedy]
    system = cured.data["system"]
    system.pop("broken", None)
    apply_overrides(cured.data, changes)
    if system["pattern"] != game.data["system"]["pattern"]:
        system.pop("roles", None)
        pattern, placement = load_pattern(system["pattern"]), game.plan.subject.placement
        roles = pattern.roles.keys() - pattern.optional_roles
        if roles < placement.keys():
            system["nodes"] = [node for node in game.info.nodes if any(node in placement[role] for role in roles)]
        known = pattern.options.__struct_fields__
        system["options"] = {name: value for name, value in system.get("options", {}).items() if name in known}
    return cured


def moves_for(cured: Game, tables: Tables, rows: Sequence[FaultRow], end_ns: int) -> tuple[Tables, list[str]]:
    """Return the moves of a game as far as the cured system has them, and the names of those that it has not.

    If it lacks the step for which a crash waited, that crash comes at the same time as it did in the game. An
    operation for a node that it lacks goes to its first one.
    """
    faults, left_out = [], []
    for table in tables.faults:
        at = time_text(times_of("applied", rows, end_ns).get(table["name"], 0))
        for fault in (table, {key: value for key, value in table.items() if key != "when"} | {"at": at}):
            with suppress(BadInput):
                cured.plan_until(end_ns, Tables([fault]))
                faults.append(fault)
                break
        else:
            left_out.append(table["name"])
    nodes = plan_of_costs(cured).subject.nodes
    script = [step if step["node"] in nodes else step | {"node": nodes[0]} for step in tables.script or ()]
    return Tables(faults, None if tables.script is None else script), left_out


def plan_of_costs(game: Game) -> Plan:
    """Return a short run under load and without faults, which shows what a system costs on a normal day."""
    loaded = game.copy()
    loaded.turn_load_on()
    return loaded.plan_until(COSTS_NS, Tables([]))

"""Plans a game again with a *remedy*: a change of design that may prevent the failure that the player has caused.

A pattern declares each remedy as settings for `--set`. They may change an option, as `system.options.standby=hot` does,
or replace the whole pattern, as `system.pattern=tcc` does. The moves must then be adapted to the other pattern.
"""

from copy import deepcopy

import msgspec

from chaosctl.experiment.toml.overrides import apply_overrides
from chaosctl.node.challenge import Remedy
from chaosctl.patterns import load_pattern
from chaosctl.play.game import Game, GameEnding, options_of
from chaosctl.play.game_file import GameFile
from chaosctl.play.moves import MoveTables
from chaosctl.runner.plan import Plan
from chaosctl.support.errors import BadInput
from chaosctl.support.units import NS_PER_S

COSTS_NS = 2 * NS_PER_S
"""The duration of the run without faults that measures a design's usual latency."""


def remedies_of(game: Game) -> dict[str, Remedy]:
    """Return the remedies to offer, by label, without those whose settings the game has already.

    The only remedy for a broken variant is the correct protocol. That remedy needs no settings, because `with_remedy`
    always removes `system.broken`.
    """
    pattern = game.plan.subject.pattern
    if pattern is None or not game.is_simulated:
        return {}
    if "broken" in game.file.document["system"]:
        return {"with the correct protocol": Remedy([])}
    options = msgspec.structs.asdict(options_of(game.plan))
    present = {f"system.options.{name}={value}" for name, value in options.items()}
    return {label: remedy for label, remedy in pattern.remedies.items() if not present.issuperset(remedy.settings)}


def with_remedy(game: Game, remedy: Remedy) -> GameFile:
    """Return a copy of the game's file with the remedy's settings applied.

    If the remedy switches to another pattern, only the options that the new pattern knows are kept. If the new pattern
    has only some of the old roles, it runs only on the nodes that had these roles, so that each node keeps its data.
    For example, `outbox` has no coordinator, so it drops that node of `tcc`.
    """
    cured = game.file.copy()
    system = cured.document["system"]
    system.pop("broken", None)
    apply_overrides(cured.document, remedy.settings)
    pattern = game.plan.subject.pattern
    assert pattern, "only a pattern has remedies"
    if system["pattern"] != game.file.document["system"]["pattern"]:
        old_names = pattern.target_words
        pattern = load_pattern(system["pattern"])
        system.pop("roles", None)
        placement = game.plan.subject.placement
        roles = {old_names.get(role, role) for role in pattern.roles.keys() - pattern.optional_roles}
        if roles < placement.keys():
            system["nodes"] = [node for node in game.info.nodes if any(node in placement[role] for role in roles)]
        known = pattern.options.__struct_fields__
        system["options"] = {name: value for name, value in system.get("options", {}).items() if name in known}
    for name in pattern.options.idle_names(system.get("options", {})):
        system.get("options", {}).pop(name, None)  # Such as `lag`, once replication is synchronous.
    return cured


def ending_with_remedy(game: Game, remedy: Remedy, played: GameEnding) -> GameEnding | None:
    """Return the experiment that makes the same moves with the remedy applied, without the commands that it automates.

    Return None if a fault needs a node, a message or a command that the new design lacks. An operation for a missing
    node is no obstacle: a client is free to choose its node, so the operation goes to the first node instead.
    """
    faults = [deepcopy(fault) for fault in played.tables.faults if fault.get("command") not in remedy.automates]
    for fault in faults:
        for selector in (fault.get("when"), fault.get("match")):
            if selector and selector.get("message") in remedy.messages:
                selector["message"] = remedy.messages[selector["message"]]

    cured = with_remedy(game, remedy)
    script = deepcopy(played.tables.script)
    try:
        nodes = plan_of_costs(cured).subject.nodes
        for step in script or ():
            if step["node"] not in nodes:
                step["node"] = nodes[0]
        ending = GameEnding(cured, played.end_ns, MoveTables(faults, script))
        ending.plan()  # The loader knows what the new design lacks.
    except BadInput:
        return None
    return ending


def plan_of_costs(file: GameFile) -> Plan:
    """Return a short run under load and without faults, which shows what a system costs on a normal day."""
    loaded = file.copy()
    loaded.turn_load_on()
    return loaded.plan_until(COSTS_NS, MoveTables([]))

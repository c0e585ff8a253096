"""The stages in which `[release]` is rolled out and back, and the actions that lead into each.

For three replicas, a migration, and a rollback with a migration of its own:

    stage          its actions                       the replicas afterwards
    old                                              old  old  old
    migrated       migrate                           old  old  old
    mixed          upgrade api-1, upgrade api-2      new  new  old
    new            upgrade api-3                     new  new  new
    mixed again    rollback api-1, rollback api-2    old  old  new
    rolled back    rollback api-3, undo-migration    old  old  old

A stage without an action is left out, except for the first. Each action is an ordinary `operator` fault, so metrics and
reports need not know of releases. `deployment/stages.py` runs them.
"""

from typing import NamedTuple

from chaosctl.faults.node_faults import Operator
from chaosctl.recording.event_types.runner import Stage, Version
from chaosctl.services.experiment.model import ActionTable, ReleaseTable, ServiceSystem, ServiceTable
from chaosctl.services.experiment.timetable import rounded

MIGRATE = "migrate"
UPGRADE = "upgrade"
ROLLBACK = "rollback"
UNDO_MIGRATION = "undo-migration"

STAGE_S = 1.0
"""How long the load runs between the last action of a stage and its reads, unless the file has a `duration`."""


class PlannedStage(NamedTuple):
    """A stage before it runs."""

    name: Stage
    faults: list[Operator]
    """The actions that lead into it, one after the other."""
    new_nodes: list[str]
    """The nodes that run the new version after those."""


class ReleaseAction(NamedTuple):
    """An action that starts a version, or runs a command with the folder and the environment of that version."""

    table: ActionTable
    version: Version
    service: ServiceTable


def planned_stages(release: ReleaseTable, system: ServiceSystem) -> list[PlannedStage]:
    """Return the stages of a release. Their faults have no times yet."""
    nodes = system.replicas()[release.service_in(system)]
    *others, last = nodes
    migration = [_once(MIGRATE, nodes[0])] if release.migrate else []
    undoing = [_once(UNDO_MIGRATION, nodes[0])] if release.rollback_migration else []
    stages = [
        PlannedStage("migrated", migration, []),
        PlannedStage("mixed", [_restart(UPGRADE, node) for node in others], others),
        PlannedStage("new", [_restart(UPGRADE, last)], nodes),
    ]
    if release.rollback:
        stages += [
            PlannedStage("mixed again", [_restart(ROLLBACK, node) for node in others], [last]),
            # The new version may need what the migration has added, so that goes only after the last new replica.
            PlannedStage("rolled back", [_restart(ROLLBACK, last), *undoing], []),
        ]
    return [PlannedStage("old", [], []), *(stage for stage in stages if stage.faults)]


def timed_faults(stages: list[PlannedStage], duration_s: float) -> list[Operator]:
    """Return the `[[faults]]` of these stages, each of which gets an equal share of the duration."""
    faults = []
    for number, stage in enumerate(stages):
        at = rounded(duration_s * number / len(stages))
        faults += [fault.model_copy(update={"at": at}) for fault in stage.faults]
    return faults


def release_actions(release: ReleaseTable, system: ServiceSystem) -> dict[str, ReleaseAction]:
    """Return the actions that the faults of a release name."""
    old = system.services[release.service_in(system)]
    new = release.new_version(system)

    def restart(service: ServiceTable) -> ActionTable:
        return ActionTable.model_construct(start=service.start, kill_after=release.kill_after)

    def migration(command: list[str] | None) -> ActionTable:
        return ActionTable.model_construct(run=command, timeout=release.migrate_timeout)

    return {
        MIGRATE: ReleaseAction(migration(release.migrate), "new", new),
        UPGRADE: ReleaseAction(restart(new), "new", new),
        ROLLBACK: ReleaseAction(restart(old), "old", old),
        UNDO_MIGRATION: ReleaseAction(migration(release.rollback_migration), "new", new),
    }


def _once(action: str, node: str) -> Operator:
    return Operator(name=action, command=action, target=node)


def _restart(action: str, node: str) -> Operator:
    return Operator(name=f"{action}-{node}", command=action, target=node)

"""Loads the experiment in a run's folder. The folder may be somebody else's, so nothing that it names is executed."""

from dataclasses import replace
from typing import ClassVar

from chaosctl.catalogue import catalogue
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.scope import is_own_file
from chaosctl.experiment.service import USES
from chaosctl.history.folder import EXPERIMENT, StoredRun
from chaosctl.systems.system import System


def recorded_experiment(run: StoredRun) -> Experiment:
    """Return the experiment of a run; raises BadInput. With a user's system description, it can only be checked."""
    known, service = catalogue(), run.experiment.system.service
    overrides = []
    if service and is_own_file(service.kind):
        overrides = ['system.service.kind="recorded"', "system.service.options={}", "swarm={}"]
    without_files = replace(
        known,
        systems=(*known.systems, "recorded"),
        system=lambda kind: known.system(kind) if kind in known.systems else _AnySystem,
    )
    return load_file(run.folder / EXPERIMENT, without_files, overrides)


class _AnySystem(System):
    """Stands for a user's description, and permits what any may. The run's file has all that followed from it."""

    workloads: ClassVar[tuple[str, ...]] = tuple(USES)

    @classmethod
    def has_leader(cls) -> bool:
        return True

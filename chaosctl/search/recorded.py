"""Load the experiment from a run's folder. The folder is untrusted, so no file that it names is executed."""

from dataclasses import replace
from typing import ClassVar

from chaosctl.catalogue import catalogue
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.scope import is_own_file
from chaosctl.experiment.service import INTERFACES
from chaosctl.history.folder import EXPERIMENT, StoredRun
from chaosctl.systems.system import System


def recorded_experiment(run: StoredRun) -> Experiment:
    """Return the experiment of a run, or raise BadInput.

    A user's system description is replaced by a placeholder. Such an experiment can be checked, but not run.
    """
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
    """A placeholder that supports every workload. The recorded file already has the real system's defaults."""

    workloads: ClassVar[tuple[str, ...]] = tuple(INTERFACES)

    @classmethod
    def has_leader(cls) -> bool:
        return True

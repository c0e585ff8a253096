"""Load the experiment from a run's folder. The folder is untrusted, so it cannot bring code of its own."""

from dataclasses import replace
from functools import partial
from typing import ClassVar

from chaosctl.catalogue import catalogue
from chaosctl.errors import BadInput
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.service import INTERFACES
from chaosctl.history.folder import EXPERIMENT, StoredRun
from chaosctl.registry import OwnCode, is_own_file
from chaosctl.runner.trust import untrusted_files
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
        activate=partial(_activate_if_trusted, run),
        systems=(*known.systems, "recorded"),
        system=lambda kind: known.system(kind) if kind in known.systems else _AnySystem,
    )
    return load_file(run.folder / EXPERIMENT, without_files, overrides)


def _activate_if_trusted(run: StoredRun, code: OwnCode) -> None:
    if files := untrusted_files(code):
        advice = f"If you trust it, run it once: chaosctl run {run.folder / EXPERIMENT}"
        raise BadInput(f"{run.folder}: needs {files[0]}, which you have never run. {advice}")
    code.activate()


class _AnySystem(System):
    """A placeholder that supports every workload. The recorded file already has the real system's defaults."""

    workloads: ClassVar[tuple[str, ...]] = tuple(INTERFACES)

    @classmethod
    def has_leader(cls) -> bool:
        return True

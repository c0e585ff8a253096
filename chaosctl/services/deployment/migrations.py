"""Finds out whether a container keeps running, or exits when it is done, as a migration does.

A Compose file need not say that. So we watch the first node of each such service, unless its `ready` or `once` answers
the question.
"""

import trio

from chaosctl.runner.subjects.deployment import Parts
from chaosctl.services.experiment.model import ServiceExperiment
from chaosctl.support import progress
from chaosctl.support.errors import NeedsSetting

FINISH_WAIT_S = 3.0
"""How long we wait before the first request, to see whether a container that may be a migration exits."""

FINISH_WAIT_AFTER_ERROR_S = 30.0
"""How long we wait for such a container to exit after the application has failed."""

FINISH_POLL_S = 0.1


class MigrationWatcher:
    """`watch` runs beside the run, and ends it if a container turns out to be a migration."""

    def __init__(self, parts: Parts[ServiceExperiment]) -> None:
        self._possible_migrations = {}
        for name, service in parts.experiment.system.services.items():
            if service.container and service.container.may_finish and not (service.ready or service.once):
                first_node = parts.experiment.system.replicas()[name][0]
                self._possible_migrations[name] = parts.members.by_name[first_node]

    async def watch(self) -> None:
        """Raise NeedsSetting if a container exits with status 0 before any fault, as a migration does.

        The run was planned with that container as a node that keeps running, so it needs a new plan with `once = true`.
        """
        while self._possible_migrations:
            for name, member in self._possible_migrations.items():
                if member.has_finished:
                    setting = f"system.services.{name}.once=true"
                    reason = f"{name} exited with status 0 before any fault, so it needs {setting}."
                    raise NeedsSetting(reason, "Write that in the file, or after --set.", setting)
            await trio.sleep(FINISH_POLL_S)

    async def give_time_to_finish(self, timeout_s: float) -> None:
        """Give the containers that may be migrations time to exit. If one does, `watch` ends the run meanwhile."""
        names = [name for name, member in self._possible_migrations.items() if member.is_live or member.has_finished]
        if names:
            with progress.step(f"Waiting to see whether {' or '.join(names)} runs once"):
                await trio.sleep(timeout_s)

    def saw_fault(self) -> None:
        """Stop watching, because from now on an exit may be the effect of a fault."""
        self._possible_migrations.clear()

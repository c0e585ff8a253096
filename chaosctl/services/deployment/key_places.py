"""Adds the file and the line to an error of the preflight.

Such an error begins with the key that the user must correct, whether the runner or an adapter has found it:

    notes.toml:14: system.service.operations.list: GET /notes: status 404. Correct its path.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from chaosctl.services.experiment.model import ServiceSystem
from chaosctl.support.errors import RunError


@contextmanager
def locating_errors(system: ServiceSystem) -> Iterator[None]:
    """Let a RunError of this block say where the file has its key."""
    try:
        yield
    except RunError as error:
        [message] = error.args
        key, _, _problem = message.partition(": ")
        if place := _places(system).get(key):
            error.args = (f"{place}: {message}",)
        raise


def _places(system: ServiceSystem) -> dict[str, str]:
    places: dict[str, str] = {}
    for name, service in system.services.items():
        table = ".".join(system.path_of(name))
        places |= {f"{table}.{key}": place for key, place in service.key_places.items()}
    return places

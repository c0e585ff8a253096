"""Adds the file and the line to an error of the setup or the preflight.

Such an error begins with the key that the user must correct, whether the runner or an adapter has found it:

    notes.toml:14: system.service.operations.list: GET /notes: status 404. Correct its path.

The key may be one within a request, such as `operations.list.extract`. We show that only if it has a line of its own.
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
        error.args = (with_place(system, message) or message,)
        raise


def located_refusal(system: ServiceSystem, why: str) -> str | None:
    """Return why a node refuses to run, or None if that names no key. A key from `--set` has no place."""
    tables = tuple(f"{'.'.join(system.path_of(name))}." for name in system.services)
    return with_place(system, why) or (why if why.startswith(tables) else None)


def with_place(system: ServiceSystem, message: str) -> str | None:
    """Return a message behind the place of its key, or None if it begins with no key of the file."""
    places = _places(system)
    key, _, problem = message.partition(": ")
    if problem.startswith("login: "):  # The request with that key had to log in first.
        logins = [each for each in places if each.endswith(".login") and key.startswith(each.removesuffix("login"))]
        if logins:
            key, problem = logins[0], problem.removeprefix("login: ")
    request, _, _inner_key = key.rpartition(".")
    if request in places and places.get(key) in (None, places[request]):
        key = request
    return f"{places[key]}: {key}: {problem}" if key in places else None


def _places(system: ServiceSystem) -> dict[str, str]:
    places: dict[str, str] = {}
    for name, service in system.services.items():
        table = ".".join(system.path_of(name))
        places |= {f"{table}.{key}": place for key, place in service.key_places.items()}
    return places

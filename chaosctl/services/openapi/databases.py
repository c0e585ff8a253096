"""Takes the servers of a Compose file, and the variables with which the API finds them.

The experiment runs programs of this machine, and no containers. So each address and each login in those variables
becomes that of the server which chaosctl starts, and no other value of the project reaches the file.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from chaosctl.services.compose.derived import derive_services
from chaosctl.services.compose.entry import ranked_programs
from chaosctl.services.compose.project import ComposeService, read_project
from chaosctl.services.compose.servers import SERVER_IMAGES, access_to, stores_data
from chaosctl.services.compose.services import name_services
from chaosctl.services.containers.container import Login
from chaosctl.services.openapi.schemas import Table
from chaosctl.support.errors import MissingRequirement

ACCOUNT = "app"
"""The user and the database of the SQL servers that chaosctl starts."""

USUAL_URLS = {
    "postgresql": ("DATABASE_URL", "postgresql://"),
    "mariadb": ("DATABASE_URL", "mysql://"),
    "redis": ("REDIS_URL", "redis://"),
    "rabbitmq": ("AMQP_URL", "amqp://"),
}
"""By the kind of server: the usual variable, and the scheme of its URL."""

_URL = re.compile(r"(?P<scheme>[a-z][a-z0-9+:]*://)([^/]*@)?(?P<host>[^:/?]+)(:\d+)?(?P<path>/\d+$)?")


@dataclass
class Databases:
    """What an experiment takes from a Compose project."""

    servers: dict[str, Table] = field(default_factory=dict)
    environment: dict[str, str] = field(default_factory=dict)
    guesses: list[str] = field(default_factory=list)
    notice: str = ""
    """Why the project could not be read."""


@dataclass
class _Server:
    name: str
    kind: str
    hosts: list[str]
    login: Login

    @property
    def port(self) -> int:
        return SERVER_IMAGES[self.kind].port

    @property
    def is_sql(self) -> bool:
        return self.kind in ("postgresql", "mariadb")

    def address(self, part: str = "") -> str:
        return f"{{{self.name}:{self.port}{part}}}"

    def url(self, scheme: str, path: str = "") -> str:
        if not self.is_sql:
            return f"{scheme}{self.address()}{path}"
        user = "" if scheme.startswith("jdbc:") else f"{ACCOUNT}@"
        return f"{scheme}{user}{self.address()}/{ACCOUNT}"


def read_databases(compose_file: Path) -> Databases:
    """Return what the experiment takes from a project. Raises BadInput if Compose rejects the file."""
    try:
        project = read_project([compose_file], {})
    except MissingRequirement as error:  # The experiment itself needs no Docker, so the rest of it is still useful.
        return Databases(notice=f"No database was taken from {error}")
    derived = derive_services(name_services(project), project)
    programs = ranked_programs(derived)
    api = derived[programs[0]].compose if programs else None
    result = Databases()
    for name, service in derived.items():
        kind = service.table.get("kind")
        if kind:
            result.servers[name] = {key: service.table[key] for key in ("kind", "options") if key in service.table}
            _, login = access_to(service.compose, project, kind, None)
            _add_variables(result, _Server(name, kind, service.compose.host_names, login), api)
        elif stores_data(service.compose, None):
            result.guesses.append(f"chaosctl has no `kind` for {name}. If your API needs it, add it with a `start`.")
        elif service.compose is not api:
            result.guesses.append(f"The program {name} of {compose_file.name} is left out. Add it if the API needs it.")

    if api and (others := [name for name in api.environment if name not in result.environment]):
        result.guesses.append(f"{api.name} also has {', '.join(others)}. Add those that it needs.")
    return result


def _add_variables(result: Databases, server: _Server, api: ComposeService | None) -> None:
    variables = dict(_variables_for(server, api.environment if api else {}))
    if not variables:
        name, scheme = USUAL_URLS[server.kind]
        if name in result.environment:
            name = f"{server.name.upper()}_URL"
        variables = {name: server.url(scheme)}
        result.guesses.append(f"No variable of the project names {server.name}. Does your API read {name}?")
    result.environment |= variables


def _variables_for(server: _Server, environment: dict[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the variables that lead to a server: a URL, or a host with the variables that share its prefix."""
    for name, value in environment.items():
        url = _URL.match(value)
        if url and url["host"] in server.hosts:
            yield name, server.url(url["scheme"], url["path"] or "")
            if url["scheme"].startswith("jdbc:"):
                yield from _login_variables(server, name.removesuffix("URL"), environment)
        elif value in server.hosts and (host := re.fullmatch(r"(.*?)(HOST|HOSTNAME|SERVER)", name)):
            yield name, server.address("|host")
            yield f"{host[1]}PORT", server.address("|port")  # Even if the project lacks it, because the port differs.
            yield from _login_variables(server, host[1], environment)
        elif value.removesuffix(f":{server.port}") in server.hosts and ":" in value:
            yield name, server.address()


def _login_variables(server: _Server, prefix: str, environment: dict[str, str]) -> Iterator[tuple[str, str]]:
    parts = (server.login.user, server.login.password, server.login.database)
    for name, value in environment.items():
        is_host = name.endswith(("HOST", "HOSTNAME", "SERVER"))
        if server.is_sql and name.startswith(prefix) and value and value in parts and not is_host:
            has_no_password = server.kind == "mariadb" and "PASS" in name
            yield name, "" if has_no_password else ACCOUNT

"""Recognises the databases and brokers of a Compose project, and finds out how to log in to them.

A service is a server if its image, its program, its port, or a URL in another service says so:

    db:
      image: postgis/postgis:16                                 # By the image, or the FROM of its Dockerfile.
      command: postgres -c fsync=off                            # By the program, also the default of its image.
      ports: ["5433:5432"]                                      # By the port.
    api:
      environment: {DATABASE_URL: "postgres://shop:x@db/shop"}  # By the URL, which also has the login.

Without such a URL, the login comes from the variables that the official and Bitnami's images document.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import SplitResult, unquote, urlsplit

import msgspec

from chaosctl.services.compose.image import default_programs, image_of
from chaosctl.services.compose.project import ComposeProject, ComposeService
from chaosctl.services.containers.container import Login


class ServerImage(NamedTuple):
    """What the images of one kind of server have in common."""

    names: str
    """A pattern for the name of the image, without its owner and its tag."""
    programs: str
    """A pattern for the server's program. With another command, the image only provides a client such as psql."""
    schemes: str
    """A pattern for the start of its URLs."""
    port: int


SERVER_IMAGES = {
    "postgresql": ServerImage(
        "postgres|postgresql|postgis|pgvector|pgvecto-rs|timescaledb(-ha)?|pgautoupgrade",
        "postgres",
        "postgres",
        5432,
    ),
    "mariadb": ServerImage(
        "mariadb|mysql|mysql-server|percona|percona-server",
        "mariadbd|mysqld",
        "mysql|mariadb",
        3306,
    ),
    "redis": ServerImage(
        "redis|valkey|keydb|redis-stack|redis-stack-server",
        "(redis|valkey|keydb|redis-stack)-server",
        "redis|valkey",
        6379,
    ),
    "rabbitmq": ServerImage("rabbitmq", "rabbitmq-server", "amqp|pyamqp", 5672),
}
"""By the `kind` of the server."""

OTHER_STORES = (
    r"mongo(db)?$|minio|clickhouse|(elastic|open|meili)search|kafka|redpanda|zookeeper|cassandra|etcd|nats|influx"
)
"""A pattern for the images of servers that chaosctl cannot query. They too start without the user's data."""

USUAL_DATA_FOLDERS = r"^/(var/lib|bitnami)(/|$)|data(/|$)"

_URL = re.compile(r"[a-z][a-z0-9+]*://[^\s,;'\"]+")


def kind_of(service: ComposeService, project: ComposeProject) -> str | None:
    """Return the kind of server that a service is, or None if it is a program."""
    for kind, image in SERVER_IMAGES.items():
        has_port = image.port in (*service.published_ports, *service.exposed_ports)
        if has_port or any(_urls_of(service, project, image)) or _runs_server(service, image):
            return kind
    return None


def access_to(service: ComposeService, project: ComposeProject, kind: str, url: str | None) -> tuple[int | None, Login]:
    """Return the port of a server, or None for its usual one, and the login.

    The `url` of the experiment file comes first. The programs' own URLs follow, because they name the database in use.
    """
    environment = dict(image_of(service).environment) | service.environment
    service = msgspec.structs.replace(service, settings=service.settings | {"environment": environment})
    login = _login_from_variables(service, kind)
    port_text = _option(service, "port") or service.variable("PGPORT", "MYSQL_TCP_PORT", "RABBITMQ_NODE_PORT")
    port = int(port_text) if port_text.isdecimal() else None

    own_urls = _urls_of(service, project, SERVER_IMAGES[kind]) if kind in SERVER_IMAGES else iter(())
    address = urlsplit(url) if url else next(own_urls, None)
    if address is None:
        return port, login
    if address.username or address.password:
        login = Login(unquote(address.username or ""), unquote(address.password or ""), login.database)
    return address.port or port, Login(login.user, login.password, unquote(address.path[1:]) or login.database)


def admin_login(service: ComposeService, kind: str) -> Login | None:
    """Return the superuser that the image of a database creates. The programs' own user may not see all rows."""
    if kind == "mariadb":
        return Login("root", service.variable("MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD"))
    return _login_from_variables(service, kind) if kind == "postgresql" else None


def stores_data(service: ComposeService, kind: str | None) -> bool:
    """Return whether a service is a server, including those that chaosctl cannot query."""
    return bool(kind or re.search(OTHER_STORES, image_of(service).name))


def data_folders(service: ComposeService, kind: str | None) -> Iterator[Path]:
    """Yield the folders of this machine in which a server keeps its data. A program has none."""
    if not stores_data(service, kind):
        return
    own_folders = named_data_folders(service)
    for mount in service.mounts:
        has_own_folder = any(Path(folder).is_relative_to(mount.target) for folder in own_folders)
        is_for_data = has_own_folder or re.search(USUAL_DATA_FOLDERS, str(mount.target))
        if is_for_data and mount.is_writable and not os.path.isfile(mount.source):
            yield mount.source


def named_data_folders(server: ComposeService) -> list[str]:
    """Return the folders of its container that a server's settings name for its data."""
    return [folder for folder in (server.variable("PGDATA"), _option(server, "dir|datadir|dbpath")) if folder]


def has_append_only_file(redis: ComposeService) -> bool:
    """Return whether a Redis may write to its disk before it answers. The official image does not, by default."""
    if "build" in redis.settings or "bitnami" in redis.settings.get("image", ""):
        return True
    return _option(redis, "appendonly") == "yes"


def _runs_server(service: ComposeService, server: ServerImage) -> bool:
    def is_server(program: str) -> bool:
        return bool(re.fullmatch(server.programs, Path(program).name))

    image = image_of(service)
    words = service.command or image.command
    if words and is_server(words[0]):
        return True

    command = " ".join(words)
    has_only_arguments = re.match(r"$|-|\S+\.conf\b", command)
    # A user or a host may have the name of the server's program, as in `psql -U postgres`.
    starts_server = re.search(rf"(^|/|-c |exec |\.sh |[;&\n] *)({server.programs})(\s|$)", command)
    if not has_only_arguments and not starts_server:
        return False
    return bool(re.fullmatch(server.names, image.name)) or any(map(is_server, default_programs(image.base)))


def _urls_of(server: ComposeService, project: ComposeProject, image: ServerImage) -> Iterator[SplitResult]:
    """Yield the URLs with which other services reach a server."""
    for service in project.services.values():
        for text in _URL.findall(" ".join([*service.environment.values(), *service.command])):
            try:
                url = urlsplit(text)
                has_valid_port = url.port != 0  # Raises ValueError if it is no number.
            except ValueError:
                continue
            if has_valid_port and re.match(image.schemes, url.scheme) and url.hostname in server.host_names:
                yield url


def _login_from_variables(service: ComposeService, kind: str) -> Login:
    variable = service.variable
    match kind:
        case "postgresql":
            user = variable("POSTGRES_USER", "POSTGRESQL_USERNAME") or "postgres"
            password = variable("POSTGRES_PASSWORD", "POSTGRESQL_PASSWORD")
            return Login(user, password, variable("POSTGRES_DB", "POSTGRESQL_DATABASE") or user)
        case "mariadb":
            database = variable("MARIADB_DATABASE", "MYSQL_DATABASE")
            if user := variable("MARIADB_USER", "MYSQL_USER"):
                return Login(user, variable("MARIADB_PASSWORD", "MYSQL_PASSWORD"), database)
            return Login("root", variable("MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD"), database)
        case "redis":
            password = _option(service, "requirepass")
            if reference := re.fullmatch(r"\$\{?(\w+)\}?", password):  # For a shell in the container.
                password = variable(reference[1])
            is_bitnami = "bitnami" in image_of(service).base  # Other images ignore the variable.
            return Login(password=variable("REDIS_PASSWORD", "VALKEY_PASSWORD") if is_bitnami else password)
        case "rabbitmq":
            user = variable("RABBITMQ_DEFAULT_USER", "RABBITMQ_USERNAME") or "guest"
            password = variable("RABBITMQ_DEFAULT_PASS", "RABBITMQ_PASSWORD") or "guest"
            return Login(user, password, variable("RABBITMQ_DEFAULT_VHOST") or "/")
    return Login()


def _option(service: ComposeService, name: str) -> str:
    """Return a server's setting from `--name value` in its command, or else from a .conf file that this names."""
    command = " ".join([*(service.command or image_of(service).command), service.variable("REDIS_ARGS")])
    files = [service.read_mounted_file(path) for path in re.findall(r"\S+\.conf\b", command)]
    value = r"""[ =]+["']?([^\s"']+)"""
    matches = re.findall(rf"(?m)^(?:{name}){value}", "\n".join(files)) + re.findall(rf"--(?:{name}){value}", command)
    return str(matches[-1]) if matches else ""

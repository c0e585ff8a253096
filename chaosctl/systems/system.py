"""System descriptions: what chaosctl must know of a server to test it. Each is a class in a file of its own.

    class Etcd(System):
        def start(self): ...                  # the commands that start one node
        def connect(self): ...                # a client of this node
        def read(self, client, key): ...      # one method per operation of a workload

A node's life: `start`, then `setup` (the first time only), then `is_ready` until it is, then operations and `term_led`.

An operation that returns has succeeded. It raises Refused if it has certainly changed nothing, such as a `cas` that
finds another value. After any other exception nobody knows, and the next operation gets a new client.
"""

import importlib.util
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, ClassVar

import msgspec

from chaosctl.errors import BadInput
from chaosctl.node.messages import ErrorCode
from chaosctl.registry import load
from chaosctl.systems import SYSTEMS

OWN_FILE = ".py"
"""`kind = "zookeeper.py"` is a description of the user's own."""

PLACES = ("usr/lib/postgresql/*/bin", "usr/share/zookeeper/bin", "usr/sbin", "usr/local/sbin")
"""Where servers are installed besides PATH."""

DEFAULT_FAILURE_TIMEOUT_S = 0.05
"""Seconds. chaosctl does not know the timeouts of a user's program; few are shorter."""

LEADER_EVENTS = ("became_leader", "stepped_down")
"""What chaosctl records of a system that says who leads."""

READ_ONLY = ("read", "audit")
"""Operations that change nothing, so they are never indeterminate."""

VALUE_FIELDS = {"read": "value", "dequeue": "value", "audit": "balances", "acquire": "token", "txn": "txn"}
"""Operations that return a value, with its field in the answer to the client."""

VERSION = re.compile(r"\d+\.[\w.+-]+")


class Refused(Exception):
    """The operation was certainly not done. A client that `is_broken` is not used again.

    The default `code` counts as an outage. A healthy server that says no, as for a held lock, is PRECONDITION_FAILED.
    """

    def __init__(self, text: str, code: ErrorCode | None = None, *, is_broken: bool = False) -> None:
        super().__init__(text)
        self.code = ErrorCode.TEMPORARILY_UNAVAILABLE if code is None else code
        self.is_broken, self.is_ambiguous = is_broken, code is None


class Indeterminate(Exception):
    """The operation may have been done, or may still be done."""


class Node(msgspec.Struct, frozen=True):
    """One node of a system. A description numbers its ports as the server does by default; the real ones are free ones.

    `folder` survives crashes. `names` are all nodes, in the same order everywhere. `password` is random, the same on
    all nodes, and masked in results.
    """

    name: str
    names: list[str]
    folder: str
    listening: dict[int, str]
    addresses: dict[str, dict[int, str]]
    password: str = ""

    @property
    def peers(self) -> list[str]:
        """The names of all other nodes."""
        return [name for name in self.names if name != self.name]

    def listen(self, port: int) -> str:
        """Return address and port where this node listens, such as `127.0.0.1:14001`."""
        return self.listening[port]

    def address(self, port: int, node: str = "") -> str:
        """Return where other nodes reach a node, by default this one. It differs from where the node listens."""
        return self.addresses[node or self.name][port]


class Options(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """The options of a system, in `[system.service.options]`."""


class System:
    """A server that chaosctl can start. `timeout` is how long a client waits for an answer, in seconds."""

    programs: ClassVar[dict[str, str]] = {}
    """Programs that it needs, each with its package in Debian. The first one tells the version."""
    asks_version: ClassVar[str] = "--version"
    """The argument with which the first program tells its version."""
    drivers: ClassVar[dict[str, str]] = {}
    """Python modules that it needs, each with what pip installs."""
    ports: ClassVar[tuple[int, ...]]
    """Ports where a node listens."""
    workloads: ClassVar[tuple[str, ...]] = ()
    """What clients can do with it; the first is the default."""
    is_cluster: ClassVar[bool] = True
    """Whether several nodes work together. If not, there can be only one."""
    failure_timeout_s: ClassVar[float] = DEFAULT_FAILURE_TIMEOUT_S
    """Seconds. The shortest time after which nodes treat one of them as dead. A busy machine can cause this."""
    is_private: ClassVar[bool] = True
    """Whether the nodes get a network of their own. Other users cannot reach it, and it reaches nothing else."""
    defaults: ClassVar[dict[str, str]] = {}
    """Keys of `[system.service]`, where a file does not give them: `start_timeout`, and the `network` that it needs."""
    Options: ClassVar[type[Options]] = Options
    since: ClassVar[dict[str, str]] = {}
    """Options that older servers lack, each with the first version that has it."""
    max_clients: ClassVar[int] = 64
    """Operations under way at one node; more wait. PostgreSQL accepts only 100 connections."""
    environment: Mapping[str, str] = {}
    """More environment variables of the programs."""
    working_folder: str | None = None
    """Where the programs start. Default: the node's data folder."""

    def __init__(self, node: Node, options: Any, timeout: float) -> None:
        self.node, self.options, self.timeout = node, options, timeout

    def start(self) -> Sequence[Sequence[str]]:
        """Return the commands that start this node, also after a crash. Each must stay in the foreground."""
        raise NotImplementedError

    def connect(self) -> Any:
        """Return a client of this node, for one operation at a time. It must never repeat a request by itself."""
        raise NotImplementedError

    def setup(self, client: Any) -> None:
        """Form the cluster. Called on each node after its first start, and again as long as it raises an exception."""

    def is_ready(self, client: Any) -> bool:  # noqa: ARG002 - where a client can connect, most systems are ready.
        """Return whether the node can serve."""
        return True

    def term_led(self, client: Any) -> int | None:
        """Return the term in which this node leads; None if it does not. Later leaders have higher terms."""
        raise NotImplementedError

    def method_for(self, operation: dict[str, Any]) -> tuple[Callable[..., Any], list[Any]]:
        """Return the method that does a client's request, and its arguments after the client."""
        method = getattr(self, operation["type"], None)
        if method is None:
            raise Refused(f"{type(self).__name__} has no method {operation['type']}", ErrorCode.NOT_SUPPORTED)
        return method, [value for name, value in operation.items() if name not in ("type", "msg_id")]

    @classmethod
    def has_leader(cls) -> bool:
        """Return whether the description tells who leads."""
        return cls.term_led is not System.term_led

    @classmethod
    def isolation_level(cls, options: Any) -> str:  # noqa: ARG003 - only some have transactions.
        """Return the check of what transactions promise with these options; empty if the description does not tell."""
        return ""

    @classmethod
    def missing(cls) -> str:
        """Return the command that installs what is missing; empty if nothing is."""
        packages = [package for program, package in cls.programs.items() if not path_of(program)]
        drivers = [name for module, name in cls.drivers.items() if not _can_import(module)]
        commands = {"apt-get install": packages, "pip install": drivers}
        return " && ".join(
            f"{command} {' '.join(dict.fromkeys(names))}" for command, names in commands.items() if names
        )

    @classmethod
    def too_old_for(cls, options: Mapping[str, Any]) -> str:
        """Return why the installed server cannot have these options; empty if it can."""
        for name, first in cls.since.items():
            if options.get(name) and (found := cls.version()) and _numbers(found) < _numbers(first):
                return f"{name}: needs {next(iter(cls.programs))} {first} or newer, but {found} is installed."
        return ""

    @classmethod
    def version(cls) -> str:
        """Return the version of the installed server; empty if it does not tell."""
        command = [*map(path_of, tuple(cls.programs)[:1]), cls.asks_version]
        with suppress(OSError, subprocess.TimeoutExpired):
            said = subprocess.run(command, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=10)
            if found := VERSION.search(said.stdout.decode(errors="replace")):
                return found[0]
        return ""


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]


def path_of(name: str) -> str:
    """Return where a program is installed, of several versions the latest; empty where it is not."""
    folders = [str(folder) for place in PLACES for folder in sorted(Path("/").glob(place), reverse=True)]
    return next(filter(None, (shutil.which(name, path=path) for path in (None, *folders))), "")


def _can_import(module: str) -> bool:
    try:
        importlib.import_module(module)
    except ImportError:  # Also where it is installed, and what it needs is not.
        return False
    return True


@cache
def load_system(kind: str) -> type[System]:
    """Return the description of this name, or in this file; raises BadInput where a file has none."""
    if not kind.endswith(OWN_FILE):
        return load(SYSTEMS[kind])  # type: ignore[no-any-return]
    path = Path(kind)
    spec = importlib.util.spec_from_file_location(f"system of {path.stem}", path)
    assert spec is not None, "its name ends as a module's"
    assert spec.loader is not None, "a file has a loader"
    module_of_user = sys.modules[spec.name] = importlib.util.module_from_spec(spec)  # Types look their module up there.
    try:
        spec.loader.exec_module(module_of_user)
    except Exception as error:
        raise BadInput(f"{path}: cannot load this system description: {type(error).__name__}: {error}") from error
    found = [
        each
        for each in vars(module_of_user).values()
        if isinstance(each, type) and issubclass(each, System) and each.__module__ == spec.name
    ]
    if len(found) != 1:
        raise BadInput(f"{path}: must have one class that derives from System, not {len(found)}.")
    for name, example in (("ports", "(6379,)"), ("workloads", '("key-value",)')):
        if not isinstance(getattr(found[0], name, None) or None, tuple):
            raise BadInput(f"{path}: {found[0].__name__} needs `{name}`, a tuple such as {example}.")
    return found[0]

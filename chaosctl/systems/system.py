"""The base class that tells chaosctl how to start and use a server.

    class Etcd(System):
        def start(self): ...                  # the commands that start one node
        def connect(self): ...                # a client of this node
        def read(self, client, key): ...      # one method per operation of a workload

chaosctl calls `start`, then `setup` (first start only), polls `is_ready`, and then calls operations and `term_led`.

An operation that returns has succeeded. It raises Refused if it has certainly changed nothing, such as a `cas` that
finds another value. Any other exception makes it indeterminate, and the next operation gets a new client.
"""

import importlib
import re
import subprocess
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, ClassVar

import msgspec

from chaosctl.errors import BadInput
from chaosctl.linux.programs import find_program, parse_version
from chaosctl.node.messages import ErrorCode
from chaosctl.registry import activate_file, is_own_file, load, load_own
from chaosctl.systems import SYSTEMS

DEFAULT_FAILURE_TIMEOUT_S = 0.05
"""Assumed for programs whose timeouts are unknown. Few use shorter ones."""

LEADER_EVENTS = ("became_leader", "stepped_down")
"""The events that chaosctl records for a system that implements `term_led`."""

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
        self.is_broken = is_broken
        self.is_ambiguous = code is None


class Indeterminate(Exception):
    """The operation may have been done, or may still be done."""


class Node(msgspec.Struct, frozen=True):
    """One node of a system. Ports are identified by the server's default numbers, and mapped to free ports."""

    name: str
    names: list[str]
    """All nodes, in the same order everywhere."""
    folder: str
    """The data directory, which survives crashes."""
    listening: dict[int, str]
    addresses: dict[str, dict[int, str]]
    password: str = ""
    """Random, the same on all nodes, and masked in results."""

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
    """Required programs, each with its Debian package. The first one provides the version."""
    asks_version: ClassVar[str] = "--version"
    """The argument that makes the first program print its version."""
    drivers: ClassVar[dict[str, str]] = {}
    """Required Python modules, each with its pip requirement."""
    ports: ClassVar[tuple[int, ...]]
    """Ports where a node listens."""
    workloads: ClassVar[tuple[str, ...]] = ()
    """Supported workloads. The first is the default."""
    is_cluster: ClassVar[bool] = True
    """Whether several nodes work together. If not, there can be only one."""
    failure_timeout_s: ClassVar[float] = DEFAULT_FAILURE_TIMEOUT_S
    """The shortest silence after which nodes consider a peer down. Longer stalls of the machine can affect the verdict.
    """
    is_private: ClassVar[bool] = True
    """Whether the nodes get a network of their own. Other users cannot reach it, and it reaches nothing else."""
    defaults: ClassVar[dict[str, str]] = {}
    """Defaults for `start_timeout` and `network` in `[system.service]`."""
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
        self.node = node
        self.options = options  # An instance of `Options`. Subclasses narrow its type.
        self.timeout = timeout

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

    def value_field(self, operation: str) -> str | None:
        """Return the field of the answer that holds an operation's value, or None if it has no value."""
        return VALUE_FIELDS.get(operation)

    def is_read_only(self, operation: str) -> bool:
        """Return whether an operation changes nothing, so that it may count as failed if its result is unknown."""
        return operation in READ_ONLY

    def query(self, client: Any, source: Any, answer: str) -> list[Any]:
        """Return the values of a query in `[expect]`. Only the services of an application implement this."""
        raise NotImplementedError

    @classmethod
    def has_leader(cls) -> bool:
        """Return whether the class implements `term_led`."""
        return cls.term_led is not System.term_led

    @classmethod
    def isolation_level(cls, options: Any) -> str:  # noqa: ARG003 - only some have transactions.
        """Return the name of the isolation check that these options promise to pass, or "" if unknown."""
        return ""

    @classmethod
    def missing(cls) -> str:
        """Return the command that installs what is missing; empty if nothing is."""
        packages = [package for program, package in cls.programs.items() if not find_program(program)]
        drivers = [name for module, name in cls.drivers.items() if not _can_import(module)]
        commands = []
        if packages:
            commands.append("apt-get install " + " ".join(dict.fromkeys(packages)))
        if drivers:
            commands.append("pip install " + " ".join(dict.fromkeys(drivers)))
        return " && ".join(commands)

    @classmethod
    def too_old_for(cls, options: Mapping[str, Any]) -> str:
        """Return why the installed server cannot have these options; empty if it can."""
        for name, first in cls.since.items():
            installed = cls.version() if options.get(name) else ""
            if installed and parse_version(installed) < parse_version(first):
                return f"{name}: needs {next(iter(cls.programs))} {first} or newer, but {installed} is installed."
        return ""

    @classmethod
    def version(cls) -> str:
        """Return the version of the installed server, or "" if unknown."""
        if not cls.programs:
            return ""
        command = [find_program(next(iter(cls.programs))), cls.asks_version]
        with suppress(OSError, subprocess.TimeoutExpired):
            result = subprocess.run(command, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=10)
            if match := VERSION.search(result.stdout.decode(errors="replace")):
                return match[0]
        return ""


def load_system(kind: str) -> type[System]:
    """Return a built-in system, or load the user's from a Python file. Raises BadInput if that file is invalid."""
    if not is_own_file(kind):
        return load(SYSTEMS[kind])  # type: ignore[no-any-return]
    activate_file(kind)
    system: type[System] = load_own(kind, "class that derives from System", _is_system)
    for name, example in (("ports", "(6379,)"), ("workloads", '("key-value",)')):
        declared = getattr(system, name, None)
        if not declared or not isinstance(declared, tuple):
            raise BadInput(f"{kind}: {system.__name__} needs `{name}`, a tuple such as {example}.")
    return system


def _is_system(value: object) -> bool:
    return isinstance(value, type) and issubclass(value, System)


def _can_import(module: str) -> bool:
    try:
        importlib.import_module(module)
    except ImportError:  # Includes an installed module that lacks a shared library.
        return False
    return True

"""etcd, by its JSON interface (etcd manual, "gRPC gateway").

K. Kingsbury, "Jepsen: etcd 3.4.3" (2020): keys are linearizable, and serializable reads are stale.
"""

import json
from base64 import b64decode, b64encode
from http.client import HTTPConnection
from typing import Any, ClassVar

from chaosctl.node.messages import ErrorCode
from chaosctl.systems.system import Options, Refused, System

CLIENTS, PEERS = 2379, 2380


class EtcdOptions(Options, frozen=True):
    """How clients use it."""

    serializable: bool = False
    """A node answers reads from its own copy, which may be old."""
    lease: int = 0
    """After so many seconds, etcd takes the lock from an owner who does not renew it. 0: never."""


class Etcd(System):
    """A key-value store on Raft. Clients use keys, or a lock with fencing tokens."""

    programs: ClassVar[dict[str, str]] = {"etcd": "etcd-server"}
    ports: ClassVar[tuple[int, ...]] = (CLIENTS, PEERS)
    workloads: ClassVar[tuple[str, ...]] = ("key-value", "lock")
    failure_timeout_s: ClassVar[float] = 1.0  # etcd's default election timeout.
    Options = EtcdOptions
    _led = False
    """Whether this member led at the last look."""

    def start(self) -> list[list[str]]:
        """Return the command of a member. All members know each other from the start."""
        node = self.node
        members = ",".join(f"{name}=http://{node.address(PEERS, name)}" for name in node.names)
        options = {
            "name": node.name,
            "data-dir": f"{node.folder}/etcd",
            "listen-client-urls": f"http://{node.listen(CLIENTS)}",
            "advertise-client-urls": f"http://{node.address(CLIENTS)}",
            "listen-peer-urls": f"http://{node.listen(PEERS)}",
            "initial-advertise-peer-urls": f"http://{node.address(PEERS)}",
            "initial-cluster": members,
            "logger": "zap",
            "log-level": "warn",
        }
        return [["etcd", *(f"--{name}={value}" for name, value in options.items())]]

    def connect(self) -> HTTPConnection:
        """Return a connection to this member."""
        client = HTTPConnection(self.node.listen(CLIENTS), timeout=self.timeout)
        client.connect()
        return client

    def is_ready(self, client: HTTPConnection) -> bool:
        """Return whether a majority of members answers."""
        self._ask(client, "kv/range", key=_text(0))
        return True

    def term_led(self, client: HTTPConnection) -> int | None:
        """Return Raft's term if this member leads."""
        status = self._ask(client, "maintenance/status")
        if _leads(status) and not self._led:
            self.is_ready(client)  # A new leader names the old term until its first entry is committed. A read waits.
            status = self._ask(client, "maintenance/status")
        self._led = _leads(status)
        return int(status["raftTerm"]) if self._led else None

    def read(self, client: HTTPConnection, key: Any) -> Any:
        """Return the value of a key; None where there is none."""
        found = self._ask(client, "kv/range", key=_text(key), serializable=self.options.serializable)
        return json.loads(b64decode(found["kvs"][0]["value"])) if "kvs" in found else None

    def write(self, client: HTTPConnection, key: Any, value: Any) -> None:
        """Set a key."""
        self._ask(client, "kv/put", key=_text(key), value=_text(value))

    def cas(self, client: HTTPConnection, key: Any, old: Any, new: Any) -> None:
        """Set a key that has the value `old`."""
        is_old = {"key": _text(key), "target": "VALUE", "value": _text(old)}
        self._change(client, is_old, {"requestPut": {"key": _text(key), "value": _text(new)}})

    def acquire(self, client: HTTPConnection, owner: str) -> int:
        """Create the key of the lock, and return the revision as fencing token."""
        is_free = {"key": _text("lock"), "target": "CREATE", "createRevision": 0}
        key = {"key": _text("lock"), "value": _text(owner)}
        if self.options.lease:
            key["lease"] = self._ask(client, "lease/grant", TTL=self.options.lease)["ID"]
        return self._change(client, is_free, {"requestPut": key})

    def release(self, client: HTTPConnection, owner: str) -> None:
        """Delete the key of the lock if this owner has created it."""
        is_owner = {"key": _text("lock"), "target": "VALUE", "value": _text(owner)}
        self._change(client, is_owner, {"requestDeleteRange": {"key": _text("lock")}})

    def _change(self, client: HTTPConnection, condition: dict[str, Any], change: dict[str, Any]) -> int:
        """Do a change if a condition holds, in one transaction, and return its revision."""
        answer = self._ask(client, "kv/txn", compare=[condition], success=[change])
        if not answer.get("succeeded"):
            raise Refused("the condition does not hold", ErrorCode.PRECONDITION_FAILED)
        return int(answer["header"]["revision"])

    def _ask(self, client: HTTPConnection, what: str, **body: Any) -> dict[str, Any]:
        client.request("POST", f"/v3/{what}", json.dumps(body))
        answer = client.getresponse()
        text = answer.read()
        if answer.status != 200:
            raise ConnectionError(f"status {answer.status}: {text[:200]!r}")
        found: dict[str, Any] = json.loads(text)
        return found


def _leads(status: dict[str, Any]) -> bool:
    return bool(status.get("leader") == status["header"]["member_id"])


def _text(value: Any) -> str:
    return b64encode(json.dumps(value).encode()).decode()

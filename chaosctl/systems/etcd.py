"""etcd, through its JSON API (etcd manual, "gRPC gateway").

K. Kingsbury, "Jepsen: etcd 3.4.3" (2020): keys are linearizable, and serializable reads can be stale.
"""

import json
from base64 import b64decode, b64encode
from http.client import HTTPConnection
from typing import Any, ClassVar

from chaosctl.node.messages import ErrorCode
from chaosctl.systems.system import Options, Refused, System

CLIENT_PORT, PEER_PORT = 2379, 2380


class EtcdOptions(Options, frozen=True):
    """How clients use etcd."""

    serializable: bool = False
    """A node answers reads from its own copy, which may be old."""
    lease: int = 0
    """Seconds after which etcd takes the lock from an owner who does not renew it. 0: never."""


class Etcd(System):
    """A key-value store on Raft. Clients use keys, or a lock with fencing tokens."""

    programs: ClassVar[dict[str, str]] = {"etcd": "etcd-server"}
    ports = (CLIENT_PORT, PEER_PORT)
    workloads = ("key-value", "lock")
    failure_timeout_s = 1.0  # etcd's default election timeout.
    Options = EtcdOptions
    options: EtcdOptions
    _was_leader = False
    """The result of the previous poll."""

    def start(self) -> list[list[str]]:
        """Return the command of a member. All members know each other from the start."""
        node = self.node
        members = ",".join(f"{name}=http://{node.address(PEER_PORT, name)}" for name in node.names)
        options = {
            "name": node.name,
            "data-dir": f"{node.folder}/etcd",
            "listen-client-urls": f"http://{node.listen(CLIENT_PORT)}",
            "advertise-client-urls": f"http://{node.address(CLIENT_PORT)}",
            "listen-peer-urls": f"http://{node.listen(PEER_PORT)}",
            "initial-advertise-peer-urls": f"http://{node.address(PEER_PORT)}",
            "initial-cluster": members,
            "logger": "zap",
            "log-level": "warn",
        }
        return [["etcd", *(f"--{name}={value}" for name, value in options.items())]]

    def connect(self) -> HTTPConnection:
        client = HTTPConnection(self.node.listen(CLIENT_PORT), timeout=self.timeout)
        client.connect()
        return client

    def is_ready(self, client: HTTPConnection) -> bool:
        """Return whether a majority of members answers."""
        self._post(client, "kv/range", key=_encode(0))
        return True

    def term_led(self, client: HTTPConnection) -> int | None:
        """Return Raft's term if this member leads."""
        status = self._post(client, "maintenance/status")
        if _leads(status) and not self._was_leader:
            self.is_ready(client)  # A new leader names the old term until its first entry is committed. A read waits.
            status = self._post(client, "maintenance/status")
        self._was_leader = _leads(status)
        return int(status["raftTerm"]) if self._was_leader else None

    def read(self, client: HTTPConnection, key: Any) -> Any:
        result = self._post(client, "kv/range", key=_encode(key), serializable=self.options.serializable)
        return json.loads(b64decode(result["kvs"][0]["value"])) if "kvs" in result else None

    def write(self, client: HTTPConnection, key: Any, value: Any) -> None:
        self._post(client, "kv/put", key=_encode(key), value=_encode(value))

    def cas(self, client: HTTPConnection, key: Any, old: Any, new: Any) -> None:
        is_old = {"key": _encode(key), "target": "VALUE", "value": _encode(old)}
        self._transact(client, is_old, {"requestPut": {"key": _encode(key), "value": _encode(new)}})

    def acquire(self, client: HTTPConnection, owner: str) -> int:
        """Create the key of the lock, and return the revision as fencing token."""
        is_free = {"key": _encode("lock"), "target": "CREATE", "createRevision": 0}
        key = {"key": _encode("lock"), "value": _encode(owner)}
        if self.options.lease:
            key["lease"] = self._post(client, "lease/grant", TTL=self.options.lease)["ID"]
        return self._transact(client, is_free, {"requestPut": key})

    def release(self, client: HTTPConnection, owner: str) -> None:
        """Delete the key of the lock if this owner has created it."""
        is_owner = {"key": _encode("lock"), "target": "VALUE", "value": _encode(owner)}
        self._transact(client, is_owner, {"requestDeleteRange": {"key": _encode("lock")}})

    def _transact(self, client: HTTPConnection, condition: dict[str, Any], change: dict[str, Any]) -> int:
        """Apply a change atomically if a condition holds, and return its revision."""
        answer = self._post(client, "kv/txn", compare=[condition], success=[change])
        if not answer.get("succeeded"):
            raise Refused("the condition does not hold", ErrorCode.PRECONDITION_FAILED)
        return int(answer["header"]["revision"])

    def _post(self, client: HTTPConnection, endpoint: str, **body: Any) -> dict[str, Any]:
        client.request("POST", f"/v3/{endpoint}", json.dumps(body))
        answer = client.getresponse()
        text = answer.read()
        if answer.status != 200:
            raise ConnectionError(f"status {answer.status}: {text[:200]!r}")
        result: dict[str, Any] = json.loads(text)
        return result


def _leads(status: dict[str, Any]) -> bool:
    return bool(status.get("leader") == status["header"]["member_id"])


def _encode(value: Any) -> str:
    return b64encode(json.dumps(value).encode()).decode()

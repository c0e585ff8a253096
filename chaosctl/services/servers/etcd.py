"""etcd: a key-value store on Raft. Clients use its JSON API, which needs no driver (etcd manual, "gRPC gateway").

The API takes keys and values in base64. Compare-and-set and the lock are etcd transactions: one comparison, and one
change that is applied only if the comparison holds.

K. Kingsbury, "Jepsen: etcd 3.4.3" (2020): keys are linearizable, and serializable reads can be stale.
"""

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping
from http import HTTPStatus
from http.client import HTTPConnection
from typing import Any, ClassVar

from chaosctl.node.messages import ErrorCode
from chaosctl.services.servers.system import Rejected, System, SystemOptions, parse_stored_value

CLIENT_PORT = 2379
PEER_PORT = 2380

LOCK_KEY = "lock"
"""The lock is held while this key exists. Its value is the owner."""

ALREADY_COMPACTED = "required revision has been compacted"
"""etcd's error for a compaction if nothing was written since the last one."""

MAX_ERROR_BYTES = 200

JsonObject = dict[str, Any]


class EtcdOptions(SystemOptions, frozen=True):
    """How clients use etcd."""

    serializable: bool = False
    """A node serves reads from its local replica, which may be stale."""
    lease: int = 0
    """Seconds after which etcd takes the lock from an owner who does not renew it. 0: never."""


class Etcd(System):
    """A key-value store on Raft. Clients use keys, or a lock with fencing tokens."""

    programs: ClassVar[dict[str, str]] = {"etcd": "etcd-server"}
    ports = (CLIENT_PORT, PEER_PORT)
    workloads = ("key-value", "lock")
    has_text_values = True
    actions = ("compact", "defragment")
    failure_timeout_s = 1.0  # etcd's default election timeout.
    Options = EtcdOptions
    options: EtcdOptions
    fixed_settings: ClassVar[dict[str, str]] = {"data_dir": "", "listen_client_urls": "", "listen_peer_urls": ""}
    _was_leader = False
    """Whether this member led when `term_led` was last called."""

    @classmethod
    def failure_timeout_with(cls, settings: Mapping[str, Any]) -> float:
        milliseconds = str(settings.get("election-timeout", ""))
        return int(milliseconds) / 1000 if milliseconds.isdecimal() else cls.failure_timeout_s

    def start(self) -> list[list[str]]:
        """Return the command of a member. All members know each other from the start."""
        node = self.node
        members = ",".join(f"{name}=http://{node.address(PEER_PORT, name)}" for name in node.names)
        flags = {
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
        flags |= node.setting_texts()
        return [["etcd", *(f"--{name}={value}" for name, value in flags.items())]]

    def connect(self) -> HTTPConnection:
        client = HTTPConnection(self.node.listen(CLIENT_PORT), timeout=self.timeout)
        client.connect()
        return client

    def is_ready(self, client: HTTPConnection) -> bool:
        """Return True once a majority of members answers. Until then the read raises, which means not ready."""
        self._post(client, "kv/range", key=_encode(0))
        return True

    def term_led(self, client: HTTPConnection) -> int | None:
        """Return Raft's term if this member leads."""
        status = self._post(client, "maintenance/status")
        if _is_leader(status) and not self._was_leader:
            # A new leader reports the previous term until its first entry is committed. Wait for that, and ask again.
            # Listing the alarms passes through the log, and changes nothing. A read would not do: if the last leader
            # has left one unanswered, etcd lets all later reads wait for its timeout of 7 s.
            self._post(client, "maintenance/alarm", action="GET")
            status = self._post(client, "maintenance/status")
        self._was_leader = _is_leader(status)
        return int(status["raftTerm"]) if self._was_leader else None

    # The workload "key-value"

    def read(self, client: HTTPConnection, key: object) -> object:
        result = self._post(client, "kv/range", key=_encode(key), serializable=self.options.serializable)
        if "kvs" not in result:
            return None
        return parse_stored_value(b64decode(result["kvs"][0].get("value", "")))

    def write(self, client: HTTPConnection, key: object, value: object) -> None:
        self._post(client, "kv/put", key=_encode(key), value=_encode(value))

    def delete(self, client: HTTPConnection, key: object) -> None:
        if "deleted" not in self._post(client, "kv/deleterange", key=_encode(key)):
            raise Rejected("there is no such key", ErrorCode.KEY_DOES_NOT_EXIST)

    def cas(self, client: HTTPConnection, key: object, old: object, new: object) -> None:
        is_old = {"key": _encode(key), "target": "VALUE", "value": _encode(old)}
        self._transact(client, is_old, {"requestPut": {"key": _encode(key), "value": _encode(new)}})

    # The workload "lock"

    def acquire(self, client: HTTPConnection, owner: str) -> int:
        """Create the key of the lock, and return the revision as fencing token.

        The revision is etcd's counter of all changes, so a later owner always gets a higher token.
        """
        # etcd reports the creation revision 0 for a key that does not exist.
        is_free = {"key": _encode(LOCK_KEY), "target": "CREATE", "createRevision": 0}
        put = {"key": _encode(LOCK_KEY), "value": _encode(owner)}
        if self.options.lease:
            put["lease"] = self._post(client, "lease/grant", TTL=self.options.lease)["ID"]
        return self._transact(client, is_free, {"requestPut": put})

    def release(self, client: HTTPConnection, owner: str) -> None:
        """Delete the key of the lock if this owner has created it."""
        is_owner = {"key": _encode(LOCK_KEY), "target": "VALUE", "value": _encode(owner)}
        self._transact(client, is_owner, {"requestDeleteRange": {"key": _encode(LOCK_KEY)}})

    # Actions (etcd manual, "Maintenance"). They may take longer than a client of the workload waits.

    def compact(self, client: HTTPConnection) -> None:
        """Drop all history before the present revision, in the whole cluster, and wait until this member has."""
        client.sock.settimeout(None)
        revision = self._post(client, "kv/range", key=_encode(0))["header"]["revision"]
        try:
            self._post(client, "kv/compaction", revision=revision, physical=True)
        except ConnectionError as error:
            if ALREADY_COMPACTED not in str(error):
                raise

    def defragment(self, client: HTTPConnection) -> None:
        """Rewrite this member's database file. The member serves nothing meanwhile."""
        client.sock.settimeout(None)
        self._post(client, "maintenance/defragment")

    # Requests

    def _transact(self, client: HTTPConnection, condition: JsonObject, change: JsonObject) -> int:
        """Apply a change atomically if a condition holds, and return its revision."""
        answer = self._post(client, "kv/txn", compare=[condition], success=[change])
        if not answer.get("succeeded"):
            raise Rejected("the condition does not hold", ErrorCode.PRECONDITION_FAILED)
        return int(answer["header"]["revision"])

    def _post(self, client: HTTPConnection, endpoint: str, **body: object) -> JsonObject:
        """Return the answer to a request. An error status raises, and the operation's outcome counts as unknown.

        The gateway omits a field that is false or empty. So a missing `succeeded` or `kvs` says no only in a response
        that etcd's store has made, and each of those has a header.
        """
        client.request("POST", f"/v3/{endpoint}", json.dumps(body))
        response = client.getresponse()
        content = response.read()
        if response.status != HTTPStatus.OK:
            raise ConnectionError(f"status {response.status}: {content[:MAX_ERROR_BYTES]!r}")
        answer: JsonObject = json.loads(content)
        if endpoint.startswith("kv/") and "header" not in answer:
            raise ConnectionError(f"a response without a header: {content[:MAX_ERROR_BYTES]!r}")
        return answer


def _is_leader(status: JsonObject) -> bool:
    return bool(status.get("leader") == status["header"]["member_id"])


def _encode(value: object) -> str:
    return b64encode(json.dumps(value).encode()).decode()

"""At-most-once execution of client requests, although the network may duplicate them.

A client numbers its requests and sends one at a time, so a node only needs to remember each client's highest number. A
duplicate can arrive in three situations, and each has its own defence:

- The node has not restarted since the original. `DuplicateFilter.admit` remembers the number in memory, and the role
  never sees the duplicate.
- The node refused the original, and restarted. The client believes that the request failed, so the duplicate must not
  succeed. `DuplicateFilter.record_refusal` has put the number on disk before the refusal was sent.
- The node executed the original, and restarted. The role must have stored the number in the same sync as the request's
  changes. It calls `claim_request` for that, or keeps the number in its replicated state.

Birrell and Nelson, "Implementing Remote Procedure Calls" (1984); Ongaro, "Consensus: Bridging Theory and Practice"
(2014), section 6.3.
"""

from typing import TypeVar

from chaosctl.node.messages import INDEFINITE_ERRORS, Message, Request
from chaosctl.node.role import Store
from chaosctl.node.store import NodeStore
from chaosctl.node.wire import encode, tag_of, value_decoder

RequestT = TypeVar("RequestT", bound=Request)


def claim_request(store: Store, request: Message) -> bool:
    """Mark a request as executed and return True, or return False if the role has executed it before.

    The mark is only in memory until the next sync. So the caller must sync before it replies, or sends any other
    message that results from the request.
    """
    client, msg_id = request_id_of(request)
    if msg_id <= store.get(f"seen/{client}", int, -1):
        return False
    store.put(f"seen/{client}", msg_id)
    return True


def request_id_of(request: Message) -> tuple[str, int]:
    """Return the original client and msg_id of a request, even if a node has forwarded it."""
    if isinstance(request, Request) and request.client:
        return request.client, request.client_msg_id
    return request.src, request.msg_id or 0


def on_behalf_of(body: RequestT, request: Message) -> RequestT:
    """Give `body` the identity of the client's `request`, so that its receiver detects duplicates. Returns `body`."""
    body.client, body.client_msg_id = request_id_of(request)
    return body


class DuplicateFilter:
    """Filters duplicates of requests that the node has seen since its start, or has ever refused."""

    def __init__(self, store: NodeStore) -> None:
        self._store = store
        self._highest_seen: dict[str, int] = {}  # By `_refusal_key`, so for each type of request and each client.

    def admit(self, request: Request) -> bool:
        """Record a request and return True, or return False if it is a duplicate.

        A request without a msg_id cannot be recognised again, so it is always admitted.
        """
        client, msg_id = request_id_of(request)
        if not msg_id:
            return True
        key = _refusal_key(request, client)
        if msg_id <= self._highest_seen.get(key, 0) or msg_id <= self._highest_refused(key):
            return False
        self._highest_seen[key] = msg_id
        return True

    async def record_refusal(self, request: Message, code: int) -> None:
        """Put on disk that the node refuses a `Request`. Does nothing for other messages.

        It also does nothing for an indefinite error such as a timeout. The client then knows that the request may still
        take effect, so a duplicate that succeeds breaks no promise.
        """
        if isinstance(request, Request) and code not in INDEFINITE_ERRORS:
            client, msg_id = request_id_of(request)
            key = _refusal_key(request, client)
            # A request that its client gave up on may be refused only after that client's next one.
            self._store.write(key, encode(max(msg_id, self._highest_refused(key))))
            await self._store.sync()

    def _highest_refused(self, key: str) -> int:
        msg_id: int = value_decoder(int)(self._store.memory.get(key, b"0"))
        return msg_id


def _refusal_key(request: Request, client: str) -> str:
    return f"/refused/{tag_of(type(request))}/{client}"  # Keys of roles never start with a slash.

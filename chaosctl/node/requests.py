"""At-most-once execution of client requests, although the network may duplicate them.

A client numbers its requests and sends one at a time, so a node only needs to remember each client's highest number.
Three rules work together:

- Within one incarnation, a role sees each request once (`Requests.is_first_delivery`).
- A refusal is on disk before the client learns of it, so a late duplicate cannot succeed (`Requests.refuse`).
- A role stores the request's number in the same sync as its effect (`is_new`), or in its replicated state.

Birrell and Nelson, "Implementing Remote Procedure Calls" (1984); Ongaro, "Consensus: Bridging Theory and Practice"
(2014), section 6.3.
"""

from typing import TYPE_CHECKING, TypeVar

from chaosctl.node.messages import INDEFINITE, Message, Request
from chaosctl.node.role import Store
from chaosctl.node.wire import encode, tag_of, value_decoder

if TYPE_CHECKING:  # Patterns import this module, and must load without trio.
    from chaosctl.node.store import NodeStore


R = TypeVar("R", bound=Request)


def is_new(store: Store, request: Message) -> bool:
    """Return whether the role has not executed this request yet, and mark it as executed.

    The caller must sync before it replies, or sends any other message that results from the request.
    """
    client, number = name_of(request)
    if number <= store.get(f"seen/{client}", int, -1):
        return False
    store.put(f"seen/{client}", number)
    return True


def name_of(request: Message) -> tuple[str, int]:
    """Return the original client and msg_id of a request, even if a node has forwarded it."""
    if isinstance(request, Request) and request.client:
        return request.client, request.client_msg_id
    return request.src, request.msg_id or 0


def for_client(body: R, request: Message) -> R:
    """Give `body` the identity of the client's `request`, so that its receiver detects duplicates. Returns `body`."""
    body.client, body.client_msg_id = name_of(request)
    return body


class Requests:
    """Filters duplicates of requests that this incarnation has seen, or that any incarnation has refused."""

    def __init__(self, store: "NodeStore") -> None:
        self._store = store
        self._highest_seen: dict[str, int] = {}

    def is_first_delivery(self, request: Request) -> bool:
        """Record a request and return whether it is new. One without a msg_id always is."""
        client, number = name_of(request)
        if not number:
            return True
        key = _key(request, client)
        if number <= self._highest_seen.get(key, 0):
            return False
        last_refused = self._store.memory.get(key)
        if last_refused is not None and number <= value_decoder(int)(last_refused):
            return False
        self._highest_seen[key] = number
        return True

    async def refuse(self, request: Message, code: int) -> None:
        """Durably record a definite refusal of a `Request`. Does nothing for other errors and messages."""
        if isinstance(request, Request) and code not in INDEFINITE:
            client, number = name_of(request)
            self._store.write(_key(request, client), encode(number))
            await self._store.sync()


def _key(request: Request, client: str) -> str:
    return f"/refused/{tag_of(type(request))}/{client}"  # Keys of roles never start with a slash.

"""Messages for traffic that no parser can read, such as SMTP, MongoDB, gRPC or TLS.

Most protocols take *turns*: the client sends until the server answers. So the first bytes of each turn count as a
message, and a fault that hits them stops the whole turn. Some sides go on without an answer, as a server does that
pushes jobs. There, the ID of another request begins a new message.

    client   EHLO shop        unread request
    server   250-mail         answer to unread request
    server   250 SIZE         the same turn

A request may do anything, so each counts as a commit.
"""

from chaosctl.services.traffic.ids import FollowedIds
from chaosctl.services.traffic.labels import AnswerKind
from chaosctl.services.traffic.stream import Frame

REQUEST_LABEL = "unread request"
ANSWER_LABEL = f"{AnswerKind.OK} {REQUEST_LABEL}"

PUSH_LABEL = "unread message"
"""What a server sends unasked."""


class Turns:
    """Cuts the rest of one connection into messages."""

    def __init__(self, ids: FollowedIds) -> None:
        self._ids = ids
        self._is_clients_turn: bool | None = None
        self._ids_of_turn: frozenset[str] = frozenset()
        self._exchange = 0  # Counts downwards, to differ from the exchanges that a parser has numbered before.

    def feed(self, data: bytes, *, from_client: bool) -> list[Frame]:
        """Return a frame if these bytes begin a message."""
        ids = self._ids.find(data)
        if from_client == self._is_clients_turn and ids <= self._ids_of_turn:
            return []

        is_first_answer = not from_client and bool(self._is_clients_turn)
        self._is_clients_turn = from_client
        self._ids_of_turn = ids
        if not is_first_answer:
            self._exchange -= 1
        label = REQUEST_LABEL if from_client else ANSWER_LABEL if is_first_answer else PUSH_LABEL
        frame = Frame(
            start=0,
            end=len(data),
            label=label,
            is_answer=not from_client,
            commits=label != PUSH_LABEL,
            exchange=self._exchange,
            ids=ids,
        )
        return [frame]

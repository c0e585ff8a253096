"""How every election pattern tells who leads: in events for the checks, and in answers to clients.

A *term* is the number of one leader's time in office, and later leaders have higher terms.

A client asks with `WhoLeads`. An isolated leader may not know yet that another one leads. So it answers only after a
majority has confirmed it, in a round of heartbeats that began after the question came (`HeartbeatRounds`).
"""

from collections.abc import Callable

from msgspec import UNSET, UnsetType

from chaosctl.node.event import Event
from chaosctl.node.messages import Message

# What every election reports.


class ElectionStarted(Event):
    """A node started an election, because it heard no leader."""

    term: int

    caption = "starts an election"


class BecameLeader(Event):
    """A node began to lead this term."""

    term: int
    votes: list[str] | UnsetType = UNSET
    """The nodes whose votes it counted."""
    at_most: float | UnsetType = UNSET
    """For a lease: the seconds after which it ends, by any clock that is within the limits."""

    caption = "becomes leader (term {term})"
    cells = {"term": "{term}", "follows": ""}


class CommandRejected(Event):
    """A node has not obeyed an operator."""

    command: str
    why: str

    caption = "rejects {command}"


class SteppedDown(Event):
    """A leader knows that it leads no longer."""

    term: int
    why: str

    caption = "steps down"
    cells = {"term": ""}


class LeaderSeen(Event):
    """A node follows the leader of this term."""

    term: int
    leader: str

    caption = "follows {leader}"
    cells = {"term": "{term}", "follows": "{leader}"}


# Who leads.


class WhoLeads(Message):
    """A client asks who leads. `forwarded`: another node has passed the question on, so it is not passed on again."""

    forwarded: bool = False

    caption = "get leader"


class WhoLeadsOk(Message):
    """The leader, as a majority confirmed it after the question came."""

    leader: str
    term: int

    caption = "leader is {leader}"


MAX_WAITING_CLIENTS = 1_000
"""Maximum number of clients that wait for a round of heartbeats. More are refused."""


class HeartbeatRounds:
    """The rounds of heartbeats of one leader in one term, and the clients that wait for them.

    A leader answers a client after a majority has answered a round that began after the question came (Diego Ongaro,
    "Consensus: Bridging Theory and Practice", 2014, section 6.4). Rounds are numbered from 1.
    """

    def __init__(self, leader: str) -> None:
        self.leader = leader
        self.current = 0  # The last round that has begun.
        self.confirmed = 0  # The last round that enough members have answered.
        self.last_answered: dict[str, int] = {}  # By member.
        self.waiting: list[tuple[int, Message]] = []  # Each request with the round that it waits for, oldest first.

    @property
    def is_round_needed(self) -> bool:
        """Whether the oldest request waits for a round that has not begun.

        So clients cause one round at a time, and those that arrive meanwhile share the next one. A periodic round that
        is under way delays nobody, or else latency would depend on the time between heartbeats.
        """
        if not self.waiting:
            return False
        awaited_round, _ = self.waiting[0]
        return awaited_round > self.current

    def begin(self) -> int:
        """Begin a round, and return its number."""
        self.current += 1
        return self.current

    def record_answer(self, member: str, number: int) -> None:
        """Count a member's answer to a round. It stands for all earlier rounds too."""
        self.last_answered[member] = max(number, self.last_answered.get(member, 0))

    def backers(self, number: int) -> set[str]:
        """Return the members that have answered this round or a later one, and the leader itself."""
        return {self.leader} | {member for member, answered in self.last_answered.items() if answered >= number}

    def confirm(self, is_quorum: Callable[[set[str]], bool]) -> bool:
        """Confirm the latest round that a quorum has answered. Return whether this is a new one."""
        # The backers change only at a round that is some member's latest answer, so no other round needs a test. The
        # exception is the current round: a leader that is a quorum on its own confirms it without any answer.
        candidates = {self.current, *self.last_answered.values()}
        for number in sorted(candidates, reverse=True):
            if number > self.confirmed and is_quorum(self.backers(number)):
                self.confirmed = number
                return True
        return False

    def add_waiter(self, request: Message) -> bool:
        """Let a client wait for the next round. Return False if too many wait already.

        The current round is not enough. Members may have answered it before the question came, and elected another
        leader since.
        """
        if len(self.waiting) >= MAX_WAITING_CLIENTS:
            return False
        self.waiting.append((self.current + 1, request))
        return True

    def pop_confirmed_requests(self) -> list[Message]:
        """Remove and return the requests whose round is confirmed."""
        requests = [request for number, request in self.waiting if number <= self.confirmed]
        del self.waiting[: len(requests)]  # The list is ordered by round, so these are at its front.
        return requests

    def pop_all_requests(self) -> list[Message]:
        """Remove and return all requests that wait."""
        requests = [request for _, request in self.waiting]
        self.waiting.clear()
        return requests

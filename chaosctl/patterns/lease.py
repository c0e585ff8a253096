"""Lease: one node leads for a limited time, with the consent of a majority.

A holder asks all grantors for the lease, under a new token. A grantor grants its part to one node at a time. With
grants from a majority, the holder leads until the lease ends, and renews it before that. If the holder crashes or is
isolated, nobody has to find out: the lease ends by itself, and another node gets it.

Each node measures the time with its own clock. So a holder counts from before it asked, and less than the full time. A
grantor counts from when it granted, and more. Then leases do not overlap, as long as the speed of each clock is within
`drift` of true time, and no clock is set back.

This does not protect the resource that the leader writes to. A holder may be stopped after it has checked its lease,
and its write may be late. So each write has the token, and the resource refuses a token that is lower than one it has
seen (leadership.py). This works with any clock and any delay.

C. Gray, D. Cheriton, "Leases: an efficient fault-tolerant mechanism for distributed file cache consistency" (1989),
section 3.1, for leases; M. Burrows, "The Chubby lock service" (2006), section 2.4, and M. Kleppmann, "How to do
distributed locking" (2016), for tokens.
"""

from functools import partial

from chaosctl.events import Event
from chaosctl.node.messages import Error, ErrorCode, Message
from chaosctl.node.pattern import Options, Pattern, Placement, Rate, Timeout, Variants, majority
from chaosctl.node.role import Role
from chaosctl.patterns.leadership import BecameLeader, Executor, Resource, SteppedDown, WhoLeads, WhoLeadsOk

# Messages. Clients' messages are in leadership.py.


class Ask(Message):
    """Grant me the lease under this token."""

    token: int


class Granted(Message):
    """You have my part of the lease."""

    token: int


class Refused(Message):
    """I do not grant this. `token`: the highest that I have granted. `holder`: who has my part, "" for nobody."""

    asked: int
    token: int
    holder: str


class Release(Message):
    """I give back what you granted under this token."""

    token: int


# Events.


class LeaseGranted(Event, tag="granted"):
    """A grantor granted its part of the lease. `term`: the token."""

    term: int
    candidate: str


class Renewed(Event):
    """The holder renewed its lease. `at_most`: as in `BecameLeader`."""

    term: int
    at_most: float


# The grantor.


class Grantor(Role["LeaseOptions"]):
    """Grants its part of the lease to one node at a time, under growing tokens. On disk: the highest token.

    Grants are not on disk. So after a restart, a grantor refuses everything until all that it may have granted has
    ended.
    """

    async def start(self) -> None:
        """Restart. Grant nothing at first if there was ever a grant."""
        self.highest = self.store.get("highest", int, 0)
        self.lease: tuple[int, str] = (0, "")
        self.is_silent = self.highest > 0
        self.spawn(self.end_silence)

    async def end_silence(self) -> None:
        """Wait until the grants from before the crash have ended."""
        await self.sleep(self.grant_duration())
        self.is_silent = False

    def grant_duration(self) -> float:
        """Return for how long a grant binds this node: long enough even if its clock runs fast."""
        return self.options.duration * (1 + self.options.drift)

    async def on_ask(self, ask: Ask) -> None:
        """Grant the lease if nobody else has it and the token is new. The token is on disk before the answer."""
        holder = self.lease[1]
        if self.is_silent or ask.token <= self.highest or holder not in ("", ask.src):
            await self.reply(ask, Refused(asked=ask.token, token=self.highest, holder=holder))
            return
        self.highest = ask.token
        self.lease = (ask.token, ask.src)
        self.store.put("highest", self.highest)
        self.emit(LeaseGranted(term=ask.token, candidate=ask.src), durable=True)
        await self.store.sync("grant")
        self.spawn(partial(self.expire, ask.token))
        await self.reply(ask, Granted(token=ask.token))

    async def expire(self, token: int) -> None:
        """Forget a grant when its holder can no longer use it, unless it was renewed."""
        await self.sleep(self.grant_duration())
        self.forget(token)

    async def on_release(self, release: Release) -> None:
        """Forget a grant that the holder gives back."""
        self.forget(release.token)

    def forget(self, token: int) -> None:
        """Forget the grant under this token, but no later one."""
        if self.lease[0] == token:
            self.lease = (0, "")


# The holder.


BACKOFF = 4.0
"""Longest additional wait after an attempt without success, in multiples of `retry`. Else two nodes could ask at the
same time, and block each other, for ever.
"""


class Holder(Role["LeaseOptions"]):
    """Asks for the lease, renews it, and leads while it has it."""

    async def start(self) -> None:
        """Restart without a lease, and begin to ask."""
        self.grantors = self.placement["grantor"]
        self.rank = self.placement["holder"].index(self.node_id)
        self.asked = self.seen = self.store.get("asked", int, 0)
        self.asked_at = 0.0
        self.grants: set[str] = set()
        self.refusals: set[str] = set()
        self.token = 0
        self.expires = 0.0
        self.leading = False
        self.known_holder = ""
        self.spawn(self.watch)

    async def watch(self) -> None:
        """Ask again and again. The holder renews its lease in this way; the others ask at random times."""
        await self.sleep(self.options.retry * self.rank)
        while True:
            await self.ask()
            await self.sleep(self.options.retry)
            if not self.leading:
                await self.release()
                await self.sleep(self.options.retry * self.random.uniform(0, BACKOFF))

    async def on_operator(self, command: str, arguments: dict[str, str]) -> None:  # noqa: ARG002 (takes none)
        """Obey an operator: `ask` asks for the lease at once."""
        if command == "ask":
            await self.ask()

    async def ask(self) -> None:
        """Ask all grantors, under a token that no node has used before."""
        members = len(self.placement["holder"])
        token = self.seen = (self.seen // members + 1) * members + self.rank  # Now: an operator may ask meanwhile.
        self.store.put("asked", token)
        await self.store.sync("ask")  # After a crash, this token must not be used again: late grants would count.
        self.asked, self.asked_at = token, self.now()
        self.grants, self.refusals = set(), set()
        for grantor in self.grantors:
            await self.send(grantor, Ask(token=token))

    async def release(self) -> None:
        """Give back the grants of an attempt without success."""
        assert not self.leading, "the lease may rest on these grants"
        if not self.grants:
            return
        token, self.asked_at, self.grants = self.asked, -self.options.duration, set()  # Late grants must not count.
        for grantor in self.grantors:
            await self.send(grantor, Release(token=token))

    async def on_granted(self, granted: Granted) -> None:
        """Lead once a majority of all grantors has granted this token, for the rest of its time."""
        if granted.token != self.asked:
            return
        self.grants.add(granted.src)
        left = self.lease_end() - self.now()
        if len(self.grants) < majority(len(self.grantors)) or self.token == granted.token or left <= 0:
            return
        self.token, self.expires = granted.token, self.lease_end()
        at_most = left / (1 - self.options.drift)
        self.emit((Renewed if self.leading else BecameLeader)(term=self.token, at_most=at_most))
        self.leading = True
        self.known_holder = self.node_id
        self.spawn(partial(self.stop_after, self.token, left))

    def lease_end(self) -> float:
        """Return when the lease ends for its holder: early enough even if its clock runs slowly."""
        return self.asked_at + self.options.duration * (1 - self.options.drift)

    async def stop_after(self, token: int, left: float) -> None:
        """Stop leading when the lease under this token ends, unless it was renewed."""
        await self.sleep(left)
        if self.leading and self.token == token:
            self.leading = False
            self.emit(SteppedDown(term=token, why="expired"))

    async def on_refused(self, refused: Refused) -> None:
        """Learn the highest token and the holder. Give up once a majority is out of reach."""
        self.seen = max(self.seen, refused.token)
        if self.leading or refused.asked != self.asked:
            return
        self.known_holder = refused.holder
        self.refusals.add(refused.src)
        if len(self.refusals) > len(self.grantors) - majority(len(self.grantors)):
            await self.release()

    async def on_who_leads(self, request: WhoLeads) -> None:
        """Answer as the leader while the lease lasts. Else refuse, and name the holder if it is known."""
        if self.leading and self.now() < self.expires:
            await self.reply(request, WhoLeadsOk(leader=self.node_id, term=self.token))
            return
        hint = self.known_holder if self.known_holder != self.node_id else ""
        await self.reply(request, Error(code=ErrorCode.TEMPORARILY_UNAVAILABLE, text="no lease", leader=hint or None))


# The pattern: options, checks, and what else a run needs to know.


class LeaseOptions(Options, frozen=True):
    """How long a lease lasts, and how exact clocks must be."""

    duration: Timeout = 0.4
    """How long a lease lasts."""
    drift: Rate = 0.1
    """How much faster or slower clocks may run. 0.1 means one second in ten."""
    retry: Timeout = 0.06
    """How often nodes request or renew the lease."""
    request_timeout: Timeout = 0.2
    """How long the holder waits for the resource."""

    def lingers(self) -> float:
        """Return how long a holder may serve at most after a cut: to the end of its lease."""
        return self.duration


def resource_apart(nodes: list[str]) -> Placement:
    """Return the placement with the resource on the last node and everything else on all others."""
    return {"grantor": nodes[:-1], "holder": nodes[:-1], "executor": nodes[:-1], "resource": nodes[-1:]}


LEASE = Pattern(
    name="lease",
    summary="A leader for a limited time, granted by a majority, with fencing tokens",
    roles={"grantor": Grantor, "holder": Holder, "executor": Executor, "resource": Resource},
    placement=resource_apart,
    apart="resource",
    beside={"executor": "holder"},
    workloads=("fenced-work",),
    checks=(
        "election-safety",
        "terms-grow",
        "quorum-backed",
        "one-effective-leader",
        "leases-disjoint",
        "minority-silent",
        "leader-in-the-end",
    ),
    options=LeaseOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    grace=1.5,
    broken=Variants("chaosctl.patterns.lease_broken:BROKEN"),
    sometimes=("became_leader", "stepped_down"),
    quorum=majority,
    quorum_role="grantor",
    serving_role="holder",
)

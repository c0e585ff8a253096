"""Split brain: a bank account on all nodes, and the rule that decides who may work during a partition.

Every node has a copy of the account. The leader writes deposits and withdrawals, and answers a client when enough
copies have the entry. What is enough decides what a partition does. With `rule = "majority"`, only one side can have
enough copies, and the other side refuses: the account is linearizable. With `rule = "none"`, each side elects a leader
and pays out from the same account. Each copy is in order by itself, also during the partition. But after it, the copies
of one side replace those of the other, and entries that clients were told of are lost.

The bully member on the same node (bully.py) says who leads. A new leader asks the other copies for their entries and
continues with the newest ones. From then on, the copies accept nothing from older leaders.

S. Davidson, H. Garcia-Molina, D. Skeen, "Consistency in Partitioned Networks" (1985), sections 2 and 4, for the choice;
B. Oki, B. Liskov, "Viewstamped Replication" (1988), for the change of leaders. Messages may be lost, late, doubled or
out of order, and a node comes back from a crash with what it synced.
"""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple, TypeVar

from chaosctl.events import Event
from chaosctl.node.messages import Error, ErrorCode, Message, Request, RpcError
from chaosctl.node.pattern import Pattern, Pause, Variants, majority
from chaosctl.node.requests import for_client
from chaosctl.node.role import Role
from chaosctl.patterns.bully import BullyOptions, Member
from chaosctl.patterns.leadership import WhoLeads, WhoLeadsOk

# Messages: what clients ask, then what copies tell each other.


class Entry(NamedTuple):
    """An account entry: the number that its client gave it, and the amount, which is negative for a withdrawal."""

    number: int
    amount: int


class Book(Request):
    """A client's deposit or withdrawal. `forwarded`: another node has passed it on, so it is not passed on again."""

    number: int
    amount: int
    forwarded: bool = False


class BookOk(Message):
    """The entry is saved. `place`: its place in the statement. `balance`: the balance after it."""

    place: int
    balance: int


class Balance(Message):
    """A client asks for the balance."""

    forwarded: bool = False


class BalanceOk(Message):
    """The balance after this number of entries."""

    place: int
    balance: int


class Statement(Message):
    """A client asks for all entries."""

    forwarded: bool = False


class StatementOk(Message):
    """All entries in their order."""

    entries: list[Entry]


class Ask(Message):
    """The new leader of this term asks a copy for its entries, and for a promise: accept nothing from older terms."""

    term: int


class Have(Message):
    """I promise, and these are my entries. `entries_term`: the term of the leader that sent them."""

    term: int
    entries_term: int
    entries: list[Entry]


class Append(Message):
    """The leader of this term sends a copy the entries that follow the first `after` ones."""

    term: int
    after: int
    entries: list[Entry]


class Appended(Message):
    """I have `have` of the leader's entries on disk. With a newer `term`: the leader must step down."""

    term: int
    have: int


class Promised(Event):
    """A copy promised to accept nothing from leaders of older terms."""

    ballot: int


class EntriesAccepted(Event, tag="accepted"):
    """A copy has saved entries of this term's leader. `value`: how many entries it has now."""

    ballot: int
    value: int


class TookOver(Event):
    """A leader began its term with this number of entries."""

    term: int
    entries: int


class Discarded(Event):
    """A copy dropped these entries, which the new leader does not have. `term`: of the leader that sent them."""

    term: int
    numbers: list[int]


# The account: every node has a copy, and may lead.


M = TypeVar("M", bound=Message)

MAX_REPEATED_ENTRIES = 200
"""A copy that lacks more entries than this gets them again only after it has answered."""


class PendingReply(NamedTuple):
    """An answer that is held back until enough copies have the entries up to `place`."""

    place: int
    request: Message
    answer: Message


class Account(Role["SplitBrainOptions"]):
    """A copy of the account.

    On disk: the highest term that it has promised (`promised`), the entries, and the term of the leader that sent them
    (`entries_term`). In memory: `term`, the term that this node leads, or 0; and `copied`, how many of the leader's
    entries each node has on disk.
    """

    async def start(self) -> None:
        """Restart with what was synced, and without leading."""
        self.promised: int = self.store.get("promised", int, 0)
        self.entries_term: int = self.store.get("entries-term", int, 0)
        self.clear_entries()
        self.extend_entries(list(self.store.scan("entry/", Entry).values()))
        self.term = 0
        self.taking_over = 0  # The term that this node is about to lead, or 0.
        self.leader = ""
        self.silent: set[str] = set()  # Nodes that have not answered since the last `Append` to them.
        self.reported: dict[str, Have] = {}
        self.copied: dict[str, int] = {}
        self.waiting: list[PendingReply] = []
        self.spawn(self.send_missing)

    # Clients.

    async def on_book(self, book: Book) -> None:
        """Add the entry at the end, once. The answer waits until enough copies have it."""
        if not await self.leads(forwarded=book.forwarded):
            forwarded = for_client(Book(number=book.number, amount=book.amount, forwarded=True), book)
            await self.reply(book, await self.forward(forwarded, BookOk))
            return
        if book.number not in self.places:
            if self.balance() + book.amount < 0:
                raise RpcError(ErrorCode.ABORT, f"no cover: there are {self.balance()}")
            self.write([Entry(book.number, book.amount)])
        place = self.places[book.number]
        await self.answer_when_copied(book, place, BookOk(place=place, balance=self.balance(place)))

    async def on_balance(self, balance: Balance) -> None:
        """Return the balance once enough copies have all entries that it includes."""
        if not await self.leads(forwarded=balance.forwarded):
            await self.reply(balance, await self.forward(Balance(forwarded=True), BalanceOk))
            return
        answer = BalanceOk(place=len(self.entries), balance=self.balance())
        await self.answer_when_copied(balance, len(self.entries), answer)

    async def on_statement(self, statement: Statement) -> None:
        """Return all entries once enough copies have them."""
        if not await self.leads(forwarded=statement.forwarded):
            await self.reply(statement, await self.forward(Statement(forwarded=True), StatementOk))
            return
        await self.answer_when_copied(statement, len(self.entries), StatementOk(entries=list(self.entries)))

    async def leads(self, *, forwarded: bool) -> bool:
        """Ask the member on this node who leads. Return whether it is this node; raises RpcError if nobody may work."""
        confirmed = await self.rpc(self.node_id, WhoLeads(), self.options.request_timeout, WhoLeadsOk)
        self.leader = confirmed.leader
        if confirmed.leader == self.node_id:
            await self.take_over(confirmed.term)
            return True
        if forwarded:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "another one leads by now", leader=confirmed.leader)
        return False

    async def forward(self, request: Message, answer: type[M]) -> M:
        """Ask the leader. If it refuses or does not answer, so does this node."""
        return await self.rpc(self.leader, request, self.options.request_timeout, answer)

    def balance(self, place: int | None = None) -> int:
        """Return the balance after this number of entries, or after all."""
        return self.balances[-1 if place is None else place]

    async def answer_when_copied(self, request: Message, place: int, answer: Message) -> None:
        """Answer a client as soon as enough copies have the entries up to this place."""
        self.waiting.append(PendingReply(place, request, answer))
        await self.send_entries()
        await self.sync_own()

    # A new leader.

    def is_enough(self, members: set[str]) -> bool:
        """Return whether these may work: a majority of all nodes, or half of them with the tie-breaker."""
        if self.options.rule == "none":
            return bool(members)  # There may be none yet if the disks are slower than `gather`.
        is_half = 2 * len(members) == len(self.nodes)
        return len(members) >= majority(len(self.nodes)) or (is_half and self.options.tie_breaker in members)

    async def take_over(self, term: int) -> None:
        """Lead this term, with the newest entries that a copy reports. The first request of a term begins it."""
        if self.term == term:
            return
        if self.taking_over == term or term < self.promised:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "somebody takes over")
        self.taking_over, self.reported = term, {}
        for node in self.nodes:
            await self.send(node, Ask(term=term))
        await self.sleep(self.options.gather)
        is_due = self.taking_over == term  # Else a newer term began meanwhile, and `reported` belongs to that one.
        self.taking_over = 0 if is_due else self.taking_over
        if is_due and self.promised == term and self.is_enough(set(self.reported)):
            newest = max(self.reported.values(), key=self.newness)
            self.replace_entries(term, newest.entries)
            self.term, self.copied = term, {}
            self.emit(TookOver(term=term, entries=len(self.entries)))
            return
        raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "too few answer")

    def newness(self, have: Have) -> tuple[int, int]:
        """Return what orders copies: the term of the leader that sent them, then the number of entries."""
        return have.entries_term, len(have.entries)

    async def on_ask(self, ask: Ask) -> None:
        """Promise to accept nothing from older leaders. This is on disk before the new leader counts on it."""
        if ask.term < self.promised:
            return
        self.promise(ask.term)
        have = Have(term=ask.term, entries_term=self.entries_term, entries=list(self.entries))
        await self.store.sync("promise")
        await self.reply(ask, have)

    async def on_have(self, have: Have) -> None:
        """Remember what a copy reports."""
        if have.term == self.taking_over:
            self.reported[have.src] = have

    def promise(self, term: int) -> None:
        """Enter a newer term, and stop leading. Clients that wait here get no result: a later leader may keep it."""
        if term > self.promised:
            self.promised, self.term = term, 0
            self.store.put("promised", term)
            self.emit(Promised(ballot=term), durable=True)
            waiting, self.waiting = self.waiting, []
            self.spawn(partial(self.give_up, [request for _, request, _ in waiting]))

    async def give_up(self, requests: Sequence[Message]) -> None:
        """Tell clients that the outcome of their requests is unknown."""
        for request in requests:
            await self.reply(request, Error(code=ErrorCode.TIMEOUT, text="deposed before enough copies had it"))

    # Copies.

    async def send_missing(self) -> None:
        """As the leader, repeat the entries that a copy has not confirmed."""
        while True:
            await self.sleep(self.options.heartbeat)
            if self.term:
                await self.send_entries()

    async def send_entries(self) -> None:
        """Send each copy what it lacks. A copy that has confirmed nothing in this term gets all entries."""
        # Read everything before the first send: another node may lead when a send has waited.
        appends = {node: self.append_for(node) for node in self.nodes if self.is_behind(node)}
        self.silent.update(appends)
        for node, append in appends.items():
            await self.send(node, append)

    def is_behind(self, node: str) -> bool:
        """Return whether this is another node that has not confirmed all entries in this term."""
        return node != self.node_id and (node not in self.copied or self.copied[node] < len(self.entries))

    def append_for(self, node: str) -> Append:
        """Return the entries that a copy lacks. One that is silent and far behind is only asked how many it has."""
        after = self.copied.get(node, 0)
        if node in self.silent and len(self.entries) - after > MAX_REPEATED_ENTRIES:
            after = len(self.entries)
        return Append(term=self.term, after=after, entries=self.entries[after:])

    async def on_append(self, append: Append) -> None:
        """Save the leader's entries before the answer. An old leader learns the newer term from the answer."""
        if not self.accepts(append):
            await self.reply(append, Appended(term=self.promised, have=0))
            return
        self.promise(append.term)
        if append.term != self.entries_term and append.after == 0:
            self.replace_entries(append.term, append.entries)
        elif append.term == self.entries_term and append.after <= len(self.entries):
            known = len(self.entries) - append.after  # The entries of one leader only grow: a late message adds none.
            self.write(append.entries[known:])
        have = len(self.entries) if append.term == self.entries_term else 0
        await self.store.sync("append")
        await self.reply(append, Appended(term=append.term, have=have))

    def accepts(self, append: Append) -> bool:
        """Return whether no newer term is promised."""
        return append.term >= self.promised

    async def on_appended(self, appended: Appended) -> None:
        """Count a copy, and answer clients whose entries enough copies have."""
        assert self.term in (0, self.promised), "a node leads only the newest term that it has promised"
        self.silent.discard(appended.src)
        if appended.term > self.promised:
            self.promise(appended.term)
        elif appended.term == self.term:
            self.copied[appended.src] = max(appended.have, self.copied.get(appended.src, 0))
            await self.answer_copied()

    async def sync_own(self) -> None:
        """Count the leader's own copy once it is on disk."""
        term, have = self.term, len(self.entries)
        await self.store.sync("book")
        if term == self.term:
            self.copied[self.node_id] = max(have, self.copied.get(self.node_id, 0))
            await self.answer_copied()

    async def answer_copied(self) -> None:
        """Answer all clients whose entries enough copies have."""
        due = [waiting for waiting in self.waiting if self.is_copied(waiting.place)]
        self.waiting = [waiting for waiting in self.waiting if not self.is_copied(waiting.place)]
        for _, request, answer in due:  # Removed before the first reply: the term may end while that waits.
            await self.reply(request, answer)

    def is_copied(self, place: int) -> bool:
        """Return whether enough nodes, with this one, have the entries up to this place on disk."""
        members = {node for node, have in self.copied.items() if have >= place}
        return self.node_id in members and self.is_enough(members)

    def replace_entries(self, term: int, entries: Sequence[Entry]) -> None:
        """Replace all entries with those of this term's leader, and record which ones are lost here."""
        kept = {entry.number for entry in entries}
        if dropped := [entry.number for entry in self.entries if entry.number not in kept]:
            self.emit(Discarded(term=self.entries_term, numbers=dropped), durable=True)
        self.entries_term = term
        self.store.put("entries-term", term)
        for place in range(len(entries), len(self.entries)):
            self.store.delete(f"entry/{place:012}")
        self.clear_entries()
        self.write(entries)

    def write(self, entries: Sequence[Entry]) -> None:
        """Add entries at the end. They are on disk with the next sync."""
        for place, entry in enumerate(entries, len(self.entries)):
            self.store.put(f"entry/{place:012}", entry)
        self.extend_entries(entries)
        if entries:
            self.emit(EntriesAccepted(ballot=self.entries_term, value=len(self.entries)), durable=True)

    def clear_entries(self) -> None:
        """Begin an empty account in memory."""
        self.entries: list[Entry] = []
        self.places: dict[int, int] = {}  # The place of each entry, from 1, by its number.
        self.balances = [self.options.opening]  # The balance after 0, 1, 2, ... entries.

    def extend_entries(self, entries: Sequence[Entry]) -> None:
        """Add entries at the end, in memory."""
        for entry in entries:
            self.entries.append(entry)
            self.places.setdefault(entry.number, len(self.entries))
            self.balances.append(self.balances[-1] + entry.amount)


# The pattern: options, checks, and what else a run needs to know.


class SplitBrainOptions(BullyOptions, frozen=True):
    """The options of `bully`, and those of the account."""

    opening: int = 1000
    """Opening balance."""
    gather: Pause = 0.04
    """How long a new leader waits for the account entries of the other nodes."""


SPLIT_BRAIN = Pattern(
    name="split-brain",
    summary="One replicated bank account. During a partition, both sides work or only a majority",
    roles={"member": Member, "account": Account},
    everywhere=("member", "account"),
    workloads=("account",),
    checks=(
        "acknowledged-kept",
        "acknowledged-copied",
        "statement-order",
        "never-overdrawn",
        "minority-silent",
        "promise-kept",
        "election-safety",
        "leader-in-the-end",
        "leader-agreed",
    ),
    options=SplitBrainOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    election_messages=("election", "answer", "coordinator"),
    grace=1.0,
    broken=Variants("chaosctl.patterns.split_brain_broken:BROKEN"),
    sometimes=("took_over",),  # Entries are discarded only if both sides serve.
    quorum=majority,
)

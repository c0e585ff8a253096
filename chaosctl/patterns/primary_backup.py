"""Primary and backup: two copies of a store, and no answer to a client before both have the data.

The primary numbers the writes, saves them, and copies them to the backup. It answers when the backup has them on disk.
While one of the two is away, the store refuses requests, unless an operator decides that the backup goes on alone: two
nodes cannot tell a crash from a partition. The operator tells the backup `promote`, and the backup begins a new view
without the old primary. When this one returns, it replaces its data with a copy of the new primary's, and becomes the
backup.

P. Alsberg, J. Day, "A Principle for Resilient Sharing of Distributed Resources" (1976); views are numbered as in N.
Budhiraja, K. Marzullo, F. Schneider, S. Toueg, "The Primary-Backup Approach" (1993). Messages may be lost, late,
doubled or out of order, and a node comes back from a crash with what it synced. In mode "synchronous" the store is
linearizable, also in partitions, and whatever the operator orders. Only the backup of a view can be promoted, and only
a primary without a backup can take one, so each view has one primary.

In mode "asynchronous", the primary answers first and copies later. A promotion then loses the writes that were not
copied yet; the old primary counts them when it returns (event `discarded`). With `switch = "automatic"`, the servers
promote themselves, which is wrong in a partition (no_partition.py).
"""

from typing import Any, Literal, NamedTuple, TypeVar

from chaosctl.events import Event
from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.pattern import Duration, Interval, Pattern, Timeout, Variants
from chaosctl.node.requests import name_of
from chaosctl.node.role import Role
from chaosctl.patterns.failure_detector import DetectorOptions, Suspicion
from chaosctl.patterns.key_value import Read, ReadOk, Write, WriteOk
from chaosctl.patterns.leadership import BecameLeader, SteppedDown

# Messages. Clients' messages are in key_value.py.


Entry = tuple[int, Any]
"""The number of a write and its value. Only the primary numbers writes, and each view begins with equal copies."""


class View(NamedTuple):
    """The roles of the two copies. A higher number is newer. Without a backup, the primary serves alone."""

    number: int
    primary: str
    backup: str = ""


class Announce(Message):
    """The primary tells all nodes its view."""

    view: View


class Replicate(Message):
    """The primary copies these entries to its backup. Without entries, it asks whether the backup is in this view."""

    view: View
    entries: dict[str, Entry]


class ReplicateOk(Message):
    """I am in this view, and the entries are on disk."""


class Join(Message):
    """A server that is not in the newest view asks to become its backup."""

    view: View


class Transfer(Message):
    """All entries, for the new backup. `base`: the last write before the primary was promoted."""

    view: View
    entries: dict[str, Entry]
    base: int


# Events. `term` is the number of the view.


class WentAlone(Event):
    """The backup began a view without the old primary."""

    term: int


class Sequenced(Event):
    """The primary gave a write this number."""

    sequence: int
    key: int | str
    value: Any


class Discarded(Event):
    """An old primary replaced its data, and lost the writes after number `base`. `values`: the last one of each key."""

    term: int
    base: int
    writes: int
    values: list[tuple[str, Any]]


# The servers.


M = TypeVar("M", bound=Message)


class Server(Role["PrimaryBackupOptions"]):
    """One of the two copies, on the first two nodes. The others only forward requests to the primary.

    Rows: `key/` has the entries, `client/` the number of each client's last write. These are copied too, so a write
    that comes twice has one effect, also after a promotion.
    """

    async def start(self) -> None:
        """Restart in the view that was synced. Its primary does not lead before the backup has agreed."""
        self.view: View = self.store.get("view", View, View(1, *self.nodes[:2]))
        self.newest = self.view
        self.base: int = self.store.get("base", int, 0)
        self.entries: dict[str, Entry] = self.store.scan("key/", Entry) | self.store.scan("client/", Entry)
        self.leading = False
        self.copied_up_to = 0
        self.suspicion = Suspicion(self)  # About the other copy, once it was heard since the restart.
        self.spawn(self.send_heartbeats)
        if self.options.mode == "asynchronous":
            self.spawn(self.copy_later)
        if self.options.switch == "automatic":
            self.spawn(self.watch)

    # Clients.

    async def on_read(self, read: Read) -> None:
        """Answer when the backup confirms that it is in this view, and has the value.

        Otherwise an old primary could return old values, or a write that a promotion has discarded.
        """
        if self.newest.primary != self.node_id:
            await self.reply(read, await self.pass_on(read, ReadOk))
            return
        self.refuse_unless_leading()
        view, key = self.view, f"key/{read.key}"
        seen = {key: self.entries[key]} if key in self.entries else {}
        await self.store.sync("read")
        await self.confirm_read(view, seen)
        await self.reply(read, ReadOk(value=seen[key][1] if seen else None))

    async def on_write(self, write: Write) -> None:
        """Save the write here, then at the backup, then answer. So the primary is never behind its backup."""
        if self.newest.primary != self.node_id:
            await self.reply(write, await self.pass_on(write, WriteOk))
            return
        self.refuse_unless_leading()
        client, number = name_of(write)
        view = self.view
        sequence = self.last_sequence() + 1
        if self.entries.get(f"client/{client}", (0, -1))[1] >= number:
            return  # It was done before, here or by an earlier primary.
        entries = {f"key/{write.key}": (sequence, write.value), f"client/{client}": (sequence, number)}
        self.keep(entries)
        self.emit(Sequenced(sequence=sequence, key=write.key, value=write.value))
        await self.store.sync("write")
        await self.confirm_write(view, entries)
        await self.reply(write, WriteOk())

    async def confirm_read(self, view: View, seen: dict[str, Entry]) -> None:
        """Return when the backup has what a read returns, and is in this view."""
        await self.wait_for_backup(view, seen)

    async def confirm_write(self, view: View, entries: dict[str, Entry]) -> None:
        """Return when the backup has a write."""
        await self.wait_for_backup(view, entries)

    async def wait_for_backup(self, view: View, entries: dict[str, Entry]) -> None:
        """Return when the backup has these entries; raises RpcError if it does not confirm: the outcome is unknown."""
        if self.options.mode == "synchronous" and view.backup and not await self.copy(view, entries):
            raise RpcError(ErrorCode.TIMEOUT, "the backup did not confirm")

    def refuse_unless_leading(self) -> None:
        """Refuse a request before anything is written, if the backup cannot confirm it anyway."""
        assert not self.leading or self.is_primary(), "only the primary of the newest view leads"
        if not self.leading:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "no backup, or another view")

    async def pass_on(self, request: Message, answer: type[M]) -> M:
        """Ask the primary. If it fails or does not answer, so does this request."""
        return await self.rpc(self.newest.primary, request, 2 * self.options.request_timeout, answer)

    # The two copies.

    async def copy(self, view: View, entries: dict[str, Entry]) -> bool:
        """Return whether the backup is in this view, and has these entries on disk."""
        try:
            await self.rpc(
                view.backup, Replicate(view=view, entries=entries), self.options.request_timeout, ReplicateOk
            )
        except RpcError:
            return False
        return True

    async def copy_later(self) -> None:
        """In mode "asynchronous": copy new writes from time to time."""
        while True:
            await self.sleep(self.options.lag)
            late = {key: entry for key, entry in self.entries.items() if entry[0] > self.copied_up_to}
            view = self.view
            if late and self.leading and view.backup and await self.copy(view, late) and view == self.view:
                self.copied_up_to = max(entry[0] for entry in late.values())

    async def on_replicate(self, copy: Replicate) -> None:
        """Save newer entries before the answer. Refuse the primary of another view."""
        if not self.accepts(copy):
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, f"in view {self.view.number}")
        self.keep({key: entry for key, entry in copy.entries.items() if entry[0] > self.entries.get(key, (0, None))[0]})
        await self.store.sync("copy")
        await self.reply(copy, ReplicateOk())

    def accepts(self, copy: Replicate) -> bool:
        """Return whether this message is from the primary of the present view."""
        return copy.view == self.view and self.view.backup == self.node_id

    def keep(self, entries: dict[str, Entry]) -> None:
        """Store these entries, on disk with the next sync."""
        self.entries |= entries
        for key, entry in entries.items():
            self.store.put(key, entry)

    def last_sequence(self) -> int:
        """Return the number of the last write here."""
        return max((number for number, _ in self.entries.values()), default=0)

    # Views.

    async def send_heartbeats(self) -> None:
        """As the primary of the newest view, announce it, and lead while the backup agrees."""
        while True:
            if self.is_primary():
                view = self.view  # Another one may begin during the sync.
                await self.store.sync("view")  # No other primary may step down for a view that a crash forgets.
                for node in self.nodes:
                    if node != self.node_id:
                        await self.send(node, Announce(view=view))
                await self.confirm(view)
            await self.sleep(self.options.heartbeat)

    async def confirm(self, view: View) -> None:
        """Lead if the backup is in this view, or if the view has no backup."""
        agreed = not view.backup or await self.copy(view, {})
        if view != self.view or not self.is_primary():
            return  # Another view began meanwhile.
        if agreed:
            self.suspicion.hear(view.backup)
            if not self.leading:
                self.leading = True
                self.emit(BecameLeader(term=view.number))
        elif self.options.mode == "synchronous":
            self.step_down("no-backup")

    def is_primary(self) -> bool:
        """Return whether this node is the primary, and knows no newer view."""
        return self.view == self.newest and self.view.primary == self.node_id

    def step_down(self, why: str) -> None:
        """Stop serving."""
        if self.leading:
            self.leading = False
            self.emit(SteppedDown(term=self.view.number, why=why))

    async def on_announce(self, announce: Announce) -> None:
        """Follow the newest view. A server that is not in it asks to join."""
        if announce.view > self.newest:
            self.step_down("newer-view")
            self.newest = announce.view
        if announce.view == self.view:
            self.suspicion.hear(announce.src)
        elif announce.view > self.view and self.node_id in self.nodes[:2]:
            await self.send(announce.src, Join(view=announce.view))

    async def on_operator(self, command: str, arguments: dict[str, str]) -> None:  # noqa: ARG002 (takes none)
        """Obey an operator: `promote` lets the backup go on alone. It then refuses the old primary."""
        if command == "promote" and self.view == self.newest and self.view.backup == self.node_id:
            self.go_alone()

    async def watch(self) -> None:
        """With an automatic switch, go on alone when the other copy is suspected. In a partition, this is wrong."""
        while True:
            await self.sleep(self.options.heartbeat)
            if self.has_partner() and self.suspicion.of and self.suspicion.is_raised():
                self.go_alone()

    def has_partner(self) -> bool:
        """Return whether this node is one of two in the newest view."""
        return self.view == self.newest and bool(self.view.backup) and self.node_id in self.view

    def go_alone(self) -> None:
        """Begin the next view without the other copy. This node leads it once it is on disk."""
        self.base = self.last_sequence()
        self.store.put("base", self.base)
        self.enter(View(self.view.number + 1, self.node_id))
        self.emit(WentAlone(term=self.view.number), durable=True)

    def enter(self, view: View) -> None:
        """Enter a newer view. It is on disk with the next sync."""
        self.step_down("newer-view")
        self.view = view
        self.newest = max(view, self.newest)
        self.suspicion = Suspicion(self)
        self.copied_up_to = 0
        self.store.put("view", view)

    async def on_join(self, join: Join) -> None:
        """Take a backup. From now on, this primary answers nothing that the backup does not have."""
        if not self.is_primary() or self.view.backup not in ("", join.src):
            return
        if not self.view.backup:
            self.enter(View(self.view.number + 1, self.node_id, join.src))
        transfer = Transfer(view=self.view, entries=dict(self.entries), base=self.base)
        await self.store.sync("view")  # With all entries: the backup must not have one that a crash here forgets.
        if transfer.view == self.view:
            await self.send(join.src, transfer)

    async def on_transfer(self, transfer: Transfer) -> None:
        """Become the backup, and replace the data here with the primary's. Count the writes that this discards."""
        if transfer.view <= self.view:
            return  # It is late, and must not undo what was copied since.
        if self.view.primary == self.node_id and self.last_sequence() > transfer.base:
            late = [(key, value) for key, (number, value) in self.entries.items() if number > transfer.base]
            values = [(key.removeprefix("key/"), value) for key, value in late if key.startswith("key/")]
            writes = self.last_sequence() - transfer.base
            self.emit(Discarded(term=self.view.number, base=transfer.base, writes=writes, values=values), durable=True)
        self.enter(transfer.view)
        self.replace(transfer.entries)
        await self.store.sync("transfer")

    def replace(self, entries: dict[str, Entry]) -> None:
        """Replace all entries with these."""
        for key in self.entries:
            self.store.delete(key)
        self.entries = {}
        self.keep(entries)


# The pattern: options, checks, and what else a run needs to know.


class PrimaryBackupOptions(DetectorOptions, frozen=True):
    """When the primary confirms a write, and how the backup takes over."""

    mode: Literal["synchronous", "asynchronous"] = "synchronous"
    """"synchronous": the primary confirms a write when the backup has it. "asynchronous": it does not wait."""
    heartbeat: Interval = 0.03
    """Time between heartbeats."""
    request_timeout: Timeout = 0.15
    """How long the primary waits for the backup."""
    lag: Duration = 0.1
    """With "asynchronous": how long the primary collects writes before it sends them."""
    switch: Literal["manual", "automatic"] = "manual"
    """"manual": an operator promotes the backup. "automatic": the backup takes over when it suspects the primary."""


PRIMARY_BACKUP = Pattern(
    name="primary-backup",
    summary="Two copies that must both answer. An administrator promotes the backup",
    roles={"server": Server},
    workloads=("key-value",),
    checks=("linearizable", "election-safety", "leader-in-the-end", "discarded-for-good"),
    options=PrimaryBackupOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    broken=Variants("chaosctl.patterns.primary_backup_broken:BROKEN"),
    sometimes=("stepped_down",),  # Others need an operator.
)

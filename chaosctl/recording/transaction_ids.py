"""Gives each transaction of a run an ID of its own, even if its coordinator has used that ID before.

A coordinator that loses its disk counts from 1 again, so unrelated transactions get the same `gid`. The event index
passes each row through `TransactionIds`, which calls the second one "n1-1-1#2". So no check or metric can mix them up:

    event                       is about
    n1 began n1-1-1             n1-1-1
    n2 prepared n1-1-1          n1-1-1
    n1 loses its disk
    n1 began n1-1-1             n1-1-1#2
    n3 voted no on n1-1-1       n1-1-1#2
    n2 committed n1-1-1         n1-1-1, because that is the work which n2 has prepared

The last row shows that real damage is still found if the nodes themselves confuse the two.
"""

from collections import Counter, defaultdict
from collections.abc import Collection
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.node.messages import RUNNER
from chaosctl.recording.records import EventRow

STEPS_OF_COORDINATOR = frozenset({"began", "decided", "ended", "accepted_transfer"})
VOTES = frozenset({"prepared", "voted_no", "read_only"})
OUTCOMES = frozenset({"committed", "aborted"})


class _Use(NamedTuple):
    """One of the transactions that have the same ID."""

    number: int
    """Counts from 1."""
    began_ns: int
    coordinator: str
    disk_losses: int
    """How often the coordinator had lost data before."""
    participants: Collection[str]


class TransactionIds:
    """Follows the events of a run in the order of the log. `clients` are the names of all clients."""

    def __init__(self, clients: Collection[str]) -> None:
        self._clients = clients
        self._disk_losses: Counter[str] = Counter()
        self._stopped_ns: dict[str, int] = {}
        self._uses: dict[str, list[_Use]] = {}
        self._in_doubt: defaultdict[str, dict[str, int]] = defaultdict(dict)
        """By ID and participant, the number of the use that it has prepared and not yet committed or aborted."""

    def identify(self, row: EventRow) -> EventRow:
        """Return the next row of the log, with the unique ID of its transaction if it has one."""
        if row.role == RUNNER:
            self._note_crash(row)
            return row
        # A message that carries a part of a transaction has the ID of that transaction.
        field = "gid" if "gid" in row.fields else "message"
        recorded_id = row.fields.get(field)
        if not isinstance(recorded_id, str):
            return row

        gid, slash, suffix = recorded_id.partition("/")  # "g/back" is the compensation of "g".
        if row.event == "began" and not suffix:
            self._note_begin(gid, row)
        if gid not in self._uses:
            return row
        number = self._number_of_use(gid, row)
        if row.event == "prepared":
            self._in_doubt[gid][row.node] = number
        elif row.event in OUTCOMES:
            self._in_doubt[gid].pop(row.node, None)
        if number == 1:
            return row
        return replace(row, fields=row.fields | {field: f"{gid}#{number}{slash}{suffix}"})

    def _note_crash(self, row: EventRow) -> None:
        if row.event in ("killed", "exited"):
            self._stopped_ns[row.node] = row.time
        elif row.event == "started" and (row.fields.get("wiped") or row.fields.get("lost_syncs")):
            self._disk_losses[row.node] += 1

    def _note_begin(self, gid: str, row: EventRow) -> None:
        # The ID of a client's request, such as "c1-7", comes again only with a copy of that very request.
        if gid.rpartition("-")[0] in self._clients:
            return
        uses = self._uses.setdefault(gid, [])
        # A coordinator that has kept its data must not begin an ID again, and the checks have to see that it did.
        if uses and self._disk_losses[uses[-1].coordinator] == uses[-1].disk_losses:
            return
        participants = row.fields.get("participants")
        named = participants if isinstance(participants, list | tuple) else ()
        uses.append(_Use(len(uses) + 1, row.time, row.node, self._disk_losses[row.node], named))

    def _number_of_use(self, gid: str, row: EventRow) -> int:
        """Return which of the transactions with this ID an event is about."""
        uses = self._uses[gid]
        if len(uses) == 1:
            return 1
        begun = [use for use in uses if use.began_ns <= self._emitted_by_ns(row)] or uses[:1]
        if row.event in STEPS_OF_COORDINATOR:
            return begun[-1].number

        in_doubt = self._in_doubt[gid]
        if row.event == "presumed":  # It answers a participant in doubt.
            return min(in_doubt.values(), default=begun[-1].number)
        if row.node in in_doubt and row.event not in VOTES:
            return in_doubt[row.node]
        own = [use for use in begun if row.node in use.participants]
        return (own or begun)[-1].number

    def _emitted_by_ns(self, row: EventRow) -> int:
        """Return the latest time at which a node may have emitted an event. It may send one only after a restart."""
        is_from_before_restart = row.id and not row.id.startswith(f"{row.node}/{row.incarnation}/")
        return self._stopped_ns.get(row.node, row.time) if is_from_before_restart else row.time

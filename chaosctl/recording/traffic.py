"""Who sent which type of message to whom, and when: all that most readers need of the message log.

That log is the largest by far. So the recorder sums it up while it writes the rows, and a run usually reaches
its verdict without reading them back. A stored run gets the same summary from one pass over its log.
"""

from array import array
from collections import defaultdict
from collections.abc import Iterable
from functools import partial

from chaosctl.recording.records import MessageRow
from chaosctl.support.errors import BadInput


class TrafficSummary:
    """The times at which messages were sent. It takes 8 bytes per message."""

    def __init__(self, rows: Iterable[MessageRow] = ()) -> None:
        self.sent_ns: defaultdict[tuple[str, str, str], array[int]] = defaultdict(partial(array, "q"))
        """By sending process, destination and type of message, in the order of the log."""
        self.add(rows)

    @property
    def types(self) -> set[str]:
        """The types of the messages that were sent."""
        return {message_type for _sender, _dest, message_type in self.sent_ns}

    def add(self, rows: Iterable[MessageRow]) -> None:
        """Note the next rows of the message log."""
        sent_ns = self.sent_ns
        for row in rows:
            if row.status == "sent":
                try:
                    sent_ns[row.process, row.dest, row.type].append(row.time)
                except OverflowError:
                    raise BadInput(f"invalid run file: message {row.id} has an impossible time.") from None

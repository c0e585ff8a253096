"""The queue of final reads, which clients send after the load to show the checks what the system has kept.

The runner sends them in rounds. Each round repeats the reads that the one before left `unanswered`.
"""

from collections import deque

from chaosctl.runner.workloads.workload import Invocation


class FinalReads:
    """The reads of the current round: those still `unsent`, and those left `unanswered` for the next round."""

    def __init__(self) -> None:
        self.unsent: deque[Invocation] = deque()
        self.unanswered: list[Invocation] = []

    def start_round(self, reads: list[Invocation]) -> None:
        self.unanswered = []
        self.unsent.extend(reads)

    def postpone(self, read: Invocation) -> None:
        """Leave a read that got no answer for the next round, with all unsent reads for the same node.

        Those would probably each wait for a timeout too.
        """
        if read.node:
            self.unanswered += [other for other in self.unsent if other.node == read.node]
            self.unsent = deque(other for other in self.unsent if other.node != read.node)
        # This read goes last. If it is the only one that fails, the others then get their turn in the next round.
        self.unanswered.append(read)

"""Known slips of Raft implementations, each one method away from the built-in pattern."""

from dataclasses import replace

from chaosctl.patterns.consensus import raft
from chaosctl.patterns.consensus.raft import Appended, AppendEntries, Replica


class StaleReply(Replica):
    """A leader counts a confirmation that was meant for its earlier term."""

    async def on_appended(self, appended: Appended) -> None:
        if appended.success and appended.term < self.current_term and appended.index <= len(self.log):
            appended.term, appended.round = self.current_term, 0
        await super().on_appended(appended)


class KeepsMatch(Replica):
    """A node that leads again keeps the match indexes of its earlier term."""

    def become_leader(self) -> None:
        old = self.match_index
        super().become_leader()
        for node, index in old.items():
            self.match_index[node] = min(index, len(self.log))
            self.next_index[node] = max(self.next_index[node], self.match_index[node] + 1)


class AcksWholeLog(Replica):
    """A leader takes any confirmation for one of all that it has sent so far."""

    async def on_appended(self, appended: Appended) -> None:
        if appended.success and self.state == "leader":
            appended.index = self.next_index[appended.src] - 1
        await super().on_appended(appended)


class ClearsVote(Replica):
    """A node that meets the leader of its term forgets its vote."""

    def follow(self, leader: str) -> None:
        self.voted_for = ""
        super().follow(leader)


class TruncatesInMemory(Replica):
    """Deleted entries stay on disk, and come back with a restart."""

    async def start(self) -> None:
        self.store.delete = lambda _key: None
        await super().start()


class CountsUnsyncedSelf(Replica):
    """A leader counts its own log before it is on disk (thesis, 10.2.1)."""

    async def advance_commit_index(self) -> None:
        self.synced_index = len(self.log)
        await super().advance_commit_index()


class TermInMemory(Replica):
    """A term that comes with AppendEntries is not saved."""

    async def on_append_entries(self, append: AppendEntries) -> None:
        if append.term > self.current_term:
            self.step_down("newer-term")
            self.current_term, self.voted_for = append.term, ""
        await super().on_append_entries(append)


class StaleAck(Replica):
    """Checks the term of a confirmation, awaits, and then counts it in whatever term it leads by then."""

    async def on_appended(self, appended: Appended) -> None:
        await self.on_heartbeat_ack(appended)
        if self.state == "leader" and appended.term == self.current_term:
            await self.answer_reads()
            appended.term, appended.round = self.current_term, 0
            await super().on_appended(appended)


BUGS = replace(
    raft.RAFT,
    name="raft-bugs",
    settle=0.0,
    broken={
        "stale-ack": StaleAck,
        "stale-reply": StaleReply,
        "keeps-match": KeepsMatch,
        "acks-whole-log": AcksWholeLog,
        "clears-vote": ClearsVote,
        "truncates-in-memory": TruncatesInMemory,
        "counts-unsynced-self": CountsUnsyncedSelf,
        "term-in-memory": TermInMemory,
        "figure-8": raft.RAFT.broken["old-term-commit"],
    },
)

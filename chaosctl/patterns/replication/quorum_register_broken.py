"""Broken variants: common bugs with quorums; each overrides one step."""

from chaosctl.node.role import Role
from chaosctl.patterns.replication.key_value import Read, Write
from chaosctl.patterns.replication.quorum_register import Copy, QueryOk, Replica, Round


class NoWriteBack(Replica):
    """Does not write a value back before it returns it. A later read can return an older value."""

    violates = "linearizable"

    async def on_query_ok(self, answer: QueryOk) -> None:
        """Answer a read after the first phase."""
        round_ = self.rounds.get(answer.round)
        if round_ is None or not isinstance(round_.request, Read):
            await super().on_query_ok(answer)
            return
        round_.answers[answer.src] = Copy(answer.timestamp, answer.value)
        if len(round_.answers) >= self.quorum(self.options.r):
            del self.rounds[answer.round]
            await self.answer(round_, self.choose_copy(round_).value)


class LocalStamp(Replica):
    """Takes the timestamp of a write only from its local replica. If that is stale, the write is lost."""

    violates = "linearizable"

    def choose_copy(self, round_: Round) -> Copy:
        """Consider only the copy here."""
        if isinstance(round_.request, Write):
            round_.answers = {self.node_id: self.local_copy(round_.request.key)}
        return super().choose_copy(round_)


BROKEN: dict[str, type[Role]] = {"no-writeback": NoWriteBack, "local-timestamp": LocalStamp}

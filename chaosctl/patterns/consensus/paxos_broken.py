"""Broken variants: common bugs in single-decree Paxos; each overrides one step of one role."""

from chaosctl.node.role import Role
from chaosctl.patterns.consensus.paxos import Acceptor, Ballot, ChosenSeen, Learn, Learner, Promised, Proposer, Value


class PromisesUnsynced(Acceptor):
    """Responds to a prepare before the promise is on disk. After a crash, it accepts a lower ballot."""

    violates = "agreement"

    async def keep_promise(self, ballot: Ballot) -> None:
        """Leave the promise to the next sync."""
        self.promised = ballot
        self.store.put("promised", ballot)
        self.emit(Promised(ballot=ballot), durable=True)


class AcceptsAny(Acceptor):
    """Accepts every proposal, whatever it has promised."""

    violates = "promise-kept"

    def may_accept(self, ballot: Ballot) -> bool:  # noqa: ARG002 (the bug)
        return True


class ProposesOwnValue(Proposer):
    """Always proposes the value of its own client, whatever the acceptors report."""

    violates = "agreement"

    def pick_value(self) -> Value:
        """Return a client's value."""
        return self.waiting[0].value


class LearnsFromAny(Learner):
    """Considers a value chosen as soon as one acceptor has accepted it."""

    violates = "learned-is-chosen"

    def accept_quorum(self) -> int:
        return 1


class SeesOneAsChosen(Proposer):
    """Tells its client that a value is chosen when the first acceptor has accepted it."""

    violates = "learned-is-chosen"

    def accept_quorum(self) -> int:
        return 1


class ReportsAcceptedAsChosen(Acceptor):
    """Every role considers a value chosen after a single acceptance, instead of a majority."""

    violates = "learned-is-chosen"
    companion_variants = (SeesOneAsChosen, LearnsFromAny)

    async def tell_learners(self, learn: Learn) -> None:
        """Report the accepted value as chosen."""
        self.emit(ChosenSeen(ballot=learn.ballot, value=learn.value))
        await super().tell_learners(learn)


BROKEN: dict[str, type[Role]] = {
    "promise-unsynced": PromisesUnsynced,
    "own-value": ProposesOwnValue,
    "accept-any": AcceptsAny,
    "learner-any": LearnsFromAny,
    "no-accept-quorum": ReportsAcceptedAsChosen,
}

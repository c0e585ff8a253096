"""Generated mutants that no experiment can detect, because they do not change what a pattern guarantees.

mutation.py skips them. Each key is a mutant as that script prints it, "module.Class.method: old -> new", and each
value says why the change is harmless. test_generated.py fails if a key no longer matches the source.
"""

EQUIVALENT: dict[str, str] = {
    "bully.Member.become_coordinator: await self.send(node, Coordinator(term=term)) -> pass": (
        "The first heartbeat follows at once, and says the same."
    ),
    "outbox.reconciler.Reconciler.send_again: message.resends + 1 -> (message.resends - (1))": (
        "Any number will do that the message did not have before."
    ),
    "raft_election.Voter.become_candidate: 1 -> 2": "Terms must grow, but may leave numbers out.",
    "raft_election.Voter.on_pre_vote: self.state == PRE_CANDIDATE and vote.term == self.current_term + 1 -> "
    "((self.state == PRE_CANDIDATE) or (vote.term == self.current_term + 1))": (
        "Pre-votes promise nothing. An old one only lets an election begin that a real vote decides."
    ),
    'txn_store.TxnStore.on_catch_up: log = [self.store.get(f"log/{number:09}", Changes) for number in numbers] '
    'await self.store.sync("tell") -> await self.store.sync("tell") '
    'log = [self.store.get(f"log/{number:09}", Changes) for number in numbers]': (
        "Which entries are read is decided before the sync, and an entry never changes."
    ),
    "raft.Replica.tell_store: 0 -> 1": "The first entry is a no-op: a store without it asks once more than needed.",
    "split_brain.Account.answer_when_copied: await self.send_entries() await self.sync_own_copy() -> "
    "await self.sync_own_copy() await self.send_entries()": "The client waits for both, whichever begins first.",
}

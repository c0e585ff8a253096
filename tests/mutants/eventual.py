"""Hand-written mutants of the pattern `eventual`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

EVENTUAL = (
    # Timestamps come from the clock, so a node whose clock is behind loses every write.
    Mutant(
        pattern="eventual",
        name="wall-clock",
        edits=(
            Edit(
                "Replica.next_stamp",
                old="return Stamp(previous.time + 1, self.actor)",
                new="return Stamp(self.now(), self.actor)",
            ),
        ),
        check="no-lost-update",
        schedule="eventual/clock-behind",
    ),
    # A timestamp can be lower than that of the value that the write replaces.
    Mutant(
        pattern="eventual",
        name="stamp-ignores-base",
        edits=(
            Edit(
                "Replica.next_stamp",
                old="return Stamp(previous.time + 1, self.actor)",
                new="""
                self.last_stamp_time += 1
                return Stamp(self.last_stamp_time, self.actor)
                """,
            ),
        ),
        check="no-lost-update",
        schedule="eventual/clock-behind",
    ),
    # All nodes add to the same sums of a counter.
    Mutant(
        pattern="eventual",
        name="shared-slot",
        edits=(
            Edit(
                "Replica.on_increment",
                old="await self.update(increment, counter.increment(self.actor, increment.amount), IncrementOk())",
                new='await self.update(increment, counter.increment("all", increment.amount), IncrementOk())',
            ),
        ),
        check="no-lost-update",
        schedule="eventual/two-increments",
    ),
    # Merging counters adds their sums, so it is not idempotent.
    Mutant(
        pattern="eventual",
        name="add-merge",
        edits=(
            Edit(
                "Replica.merge",
                old="return merge_states(one, other) or other",
                new="""
                if isinstance(one, Counter) and isinstance(other, Counter):
                    for actor, (added, subtracted) in other.slots.items():
                        one = one.increment(actor, added).increment(actor, -subtracted)
                    return one
                return merge_states(one, other) or other
                """,
            ),
        ),
        check="no-lost-update",
        schedule="eventual/two-increments",
    ),
    # A node keeps its actor name although it may have forgotten updates.
    Mutant(
        pattern="eventual",
        name="actor-reused-after-restart",
        edits=(
            Edit(
                "Replica.start",
                old='self.actor = f"{self.node_id}/{self.random.getrandbits(32):08x}"',
                new="self.actor = self.node_id",
            ),
        ),
        check="no-lost-update",
        schedule="eventual/dot-forgotten",
    ),
    # Merging sets takes their union, so removed elements come back.
    Mutant(
        pattern="eventual",
        name="no-tombstone",
        edits=(
            Edit(
                "Replica.merge",
                old="return merge_states(one, other) or other",
                new="""
                if isinstance(one, OrSet) and isinstance(other, OrSet):
                    return OrSet(tuple(sorted({*one.items, *other.items})), {**one.context, **other.context})
                return merge_states(one, other) or other
                """,
            ),
        ),
        check="no-resurrection",
        schedule="eventual/removed-on-one-side",
    ),
    # A merge keeps only the first sibling.
    Mutant(
        pattern="eventual",
        name="drops-a-sibling",
        edits=(
            Edit(
                "Replica.merge",
                old="return merge_states(one, other) or other",
                new="""
                if isinstance(one, Siblings) and isinstance(other, Siblings):
                    merged = merge_states(one, other)
                    return Siblings(merged.items[:1], merged.context)
                return merge_states(one, other) or other
                """,
            ),
        ),
        check="no-lost-update",
        schedule="eventual/two-sides-write",
    ),
    # A late repair overwrites a newer state.
    Mutant(
        pattern="eventual",
        name="repairs-with-stale-value",
        edits=(
            Edit(
                "Replica.on_repair",
                old="await self.merge_in(repair.states)",
                new="""
                for key, state in repair.states.items():
                    self.copies[key] = state
                    self.store.put(key, state)
                """,
            ),
        ),
        check="convergence",
        schedule="eventual/late-repair",
    ),
    # A duplicated answer counts twice.
    Mutant(
        pattern="eventual",
        name="counts-copies-twice",
        edits=(
            Edit(
                "Replica.count_answer",
                old="round_.answers[replica] = state",
                new='round_.answers[f"{replica} {len(round_.answers)}"] = state',
            ),
        ),
        check="stale-reads",
        schedule="eventual/ack-doubled",
    ),
    # The client is answered after R - 1 or W - 1 replicas.
    Mutant(
        pattern="eventual",
        name="answers-with-one-copy-too-few",
        edits=(
            Edit(
                "Replica.count_answer",
                old="if len(round_.answers) >= round_.quorum and not round_.is_answered:",
                new="if len(round_.answers) >= round_.quorum - 1 and not round_.is_answered:",
            ),
        ),
        check="stale-reads",
        schedule="eventual/ack-doubled",
    ),
    # A hint is deleted although another update was merged into it meanwhile.
    Mutant(
        pattern="eventual",
        name="forgets-a-hint-that-grew",
        edits=(Edit("Handoff.deliver_hints_to", old="if self.hints[name] == missed:", new="if True:"),),
        check="convergence",
        schedule="eventual/missed-more-meanwhile",
    ),
    # A hint is deleted after one failed delivery.
    Mutant(
        pattern="eventual",
        name="hands-back-once",
        edits=(
            Edit(
                "Handoff.deliver_hints_to",
                old="return",
                new="""
                del self.hints[name]
                return
                """,
            ),
        ),
        check="convergence",
        schedule="eventual/missed-more-meanwhile",
        overrides=('faults=[{ kind = "crash", target = "n3", at = "1ms", restart_after = "1900ms" }]',),
    ),
    # A node that receives no push never catches up.
    Mutant(
        pattern="eventual",
        name="push-without-pull",
        edits=(
            Edit("Replica.on_push", old="if missed:", new="if False:"),
            Edit(
                "Replica.choose_peer",
                old="return self.random.choice([node for node in self.nodes if node != self.node_id])",
                new="return self.nodes[0]",
            ),
        ),
        check="convergence",
        schedule="eventual/gossip-alone",
    ),
    # A replica stores whatever state came last.
    Mutant(
        pattern="eventual",
        name="overwrites-without-merge",
        edits=(
            Edit(
                "Replica.merge_in",
                old="newer = {key: self.merge(self.copies.get(key), state) for key, state in states.items()}",
                new="newer = states",
            ),
        ),
        check="no-resurrected-versions",
        schedule="eventual/partition",
    ),
)

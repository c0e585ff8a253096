"""Hand-written mutants of `multi-paxos`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant

MULTI_PAXOS = (
    Mutant(
        "multi-paxos",
        "no-noop",
        (
            Edit(
                "LogProposer.become_leader",
                "await self.propose(ballot, slot, reported[slot][1] if slot in reported else NOOP)",
                "if slot in reported:\n    await self.propose(ballot, slot, reported[slot][1])",
            ),
        ),
        "progress",
        "multi-paxos/hole-and-crash",
    ),
    Mutant(
        "multi-paxos",
        "apply-gap",
        (
            Edit(
                "LogStore.apply_chosen",
                "while command := self.chosen.get(self.machine.slot + 1):",
                "while command := self.chosen.get(min((n for n in self.chosen if n > self.machine.slot), default=0)):",
            ),
            Edit(
                "LogStore.apply_chosen",
                "self.machine.apply(command)",
                """
                self.machine.slot = min(n for n in self.chosen if n > self.machine.slot) - 1
                self.machine.apply(command)
                """,
            ),
        ),
        "log-agreement",
        "multi-paxos/hole",
    ),
    Mutant(
        "multi-paxos",
        "no-dedup",
        (
            Edit(
                "Machine.apply",
                'if command.f != "noop" and not self.is_done(command.client, command.number):',
                'if command.f != "noop":',
            ),
        ),
        "linearizable",
        "multi-paxos/submitted-twice",
    ),
    Mutant(
        "multi-paxos",
        "no-reprepare",
        (
            Edit(
                "LogProposer.on_refused_log",
                'self.step_down("refused")',
                """
                self.round = refused.promised[0] + 1
                self.ballot = (self.round, self.node_id)
                self.spawn(partial(self.send_heartbeats, self.ballot))
                """,
            ),
        ),
        "agreement",
        "multi-paxos/two-leaders",
    ),
    Mutant(
        "multi-paxos",
        "accept-any",
        (Edit("LogAcceptor.on_accept_slot", "if accept.ballot < self.promised:", "if False:"),),
        "promise-kept",
        "multi-paxos/two-leaders",
    ),
    Mutant(
        "multi-paxos",
        "half-quorum",
        (
            Edit(
                "LogProposer.phase_2_quorum",
                'return self.options.acceptances_of(self.placement["acceptor"])',
                "return 2",
            ),
        ),
        "linearizable",
        "multi-paxos/partition",
    ),
    Mutant(
        "multi-paxos",
        "counts-acceptances",
        (
            Edit(
                "LogProposer.on_accepted_slot",
                "self.accepted_by[accepted.slot].add(accepted.src)",
                'self.accepted_by[accepted.slot].add(f"{accepted.src} {len(self.accepted_by[accepted.slot])}")',
            ),
        ),
        "agreement",
        "multi-paxos/minority-doubled",
    ),
    Mutant(
        "multi-paxos",
        "early-gc",
        (Edit("LogAcceptor.on_prepare_log", "snapshot_slot = self.snapshot_slot", "snapshot_slot = 0"),),
        "agreement",
        "multi-paxos/isolated-during-compaction",
    ),
    Mutant(
        "multi-paxos",
        "unbound",
        (
            Edit(
                "LogAcceptor.on_prepare_log",
                "is_leased = self.now() < self.leased_until and self.lease_holder != prepare.src",
                "is_leased = False",
            ),
        ),
        "linearizable",
        "multi-paxos/leased",
    ),
    Mutant(
        "multi-paxos",
        "forgets-lease",
        (
            Edit(
                "LogAcceptor.start",
                "self.leased_until = self.now() + self.lease_duration() if self.promised > NO_BALLOT else 0.0",
                "self.leased_until = 0.0",
            ),
        ),
        "linearizable",
        "multi-paxos/leased",
    ),
    Mutant(
        "multi-paxos",
        "no-drift",
        (
            Edit(
                "LogAcceptor.lease_duration",
                "return self.options.lease * (1 + self.options.drift)",
                "return self.options.lease",
            ),
            Edit(
                "LogProposer.new_lease",
                "return MasterLease(needed, self.options.lease * (1 - self.options.drift))",
                "return MasterLease(needed, self.options.lease)",
            ),
        ),
        "linearizable",
        "multi-paxos/leased",
        ("workload.rate=200", "workload.options.keys=1", "duration='5s'", "seed=1"),  # The leases overlap briefly.
    ),
    Mutant(
        "multi-paxos",
        "lease-from-receipt",
        (
            Edit(
                "LogProposer.on_lease_granted",
                "self.lease.grant(granted.src, granted.number)",
                "self.lease.grant(granted.src, self.lease.ask(self.now()))",
            ),
        ),
        "linearizable",
        "multi-paxos/grants-late",
    ),
    Mutant(
        "multi-paxos",
        "reads-before-catching-up",
        (
            Edit(
                "LogProposer.become_leader",
                "self.last = self.read_slot = max([self.chosen_up_to, *reported])",
                "self.last, self.read_slot = max([self.chosen_up_to, *reported]), 0",
            ),
        ),
        "linearizable",
        "multi-paxos/behind-and-reads",
    ),
    Mutant(
        "multi-paxos",
        "snapshot-without-clients",
        (
            Edit(
                "Machine.snapshot",
                "return Snapshot(self.slot, list(self.data.items()), list(self.done.values()))",
                "return Snapshot(self.slot, list(self.data.items()), [])",
            ),
        ),
        "linearizable",
        "multi-paxos/submitted-twice-over-a-snapshot",
    ),
)

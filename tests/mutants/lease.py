"""Hand-written mutants of the pattern `lease`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

LEASE = (
    # A grantor forgets the highest token in a restart.
    Mutant(
        pattern="lease",
        name="volatile-token",
        edits=(
            Edit(
                "Grantor.start",
                old='self.highest_token = self.store.get("highest", int, 0)',
                new="self.highest_token = 0",
            ),
        ),
        check="monotonic-terms",
        schedule="lease/grantors-restart",
    ),
    # A grantor grants again right after a restart.
    Mutant(
        pattern="lease",
        name="amnesiac",
        edits=(
            Edit("Grantor.start", old="self.is_recovering = self.highest_token > 0", new="self.is_recovering = False"),
        ),
        check="no-overlapping-leases",
        schedule="lease/grantors-restart",
    ),
    # Neither side of the lease allows for clock drift.
    Mutant(
        pattern="lease",
        name="no-drift",
        edits=(
            Edit(
                "Grantor.grant_duration",
                old="return self.options.duration * (1 + self.options.drift)",
                new="return self.options.duration",
            ),
            Edit(
                "Holder.lease_end",
                old="return self.request.sent_at + self.options.duration * (1 - self.options.drift)",
                new="return self.request.sent_at + self.options.duration",
            ),
        ),
        check="no-overlapping-leases",
        schedule="lease/slow-holder",
    ),
    # A late release ends a newer grant.
    Mutant(
        pattern="lease",
        name="blind-release",
        edits=(Edit("Grantor.on_release", old="self.forget(release.token)", new="self.grant = None"),),
        check="no-overlapping-leases",
        schedule="lease/gives-back",
    ),
    # The expiry of a grant ends its renewal too.
    Mutant(
        pattern="lease",
        name="blind-expiry",
        edits=(Edit("Grantor.expire", old="self.forget(token)", new="self.grant = None"),),
        check="no-overlapping-leases",
        schedule="lease/renewed",
    ),
    # A grantor grants the lease while another node has it.
    Mutant(
        pattern="lease",
        name="grants-to-all",
        edits=(
            Edit(
                "Grantor.on_ask",
                old="if self.is_recovering or ask.token <= self.highest_token or is_taken:",
                new="if self.is_recovering or ask.token <= self.highest_token:",
            ),
        ),
        check="no-overlapping-leases",
        schedule="lease/gives-back",
    ),
    # Two grants are enough, however many grantors there are.
    Mutant(
        pattern="lease",
        name="two-of-five",
        edits=(
            Edit(
                "Holder.on_granted",
                old="has_majority = len(self.request.grants) >= majority(len(self.grantors))",
                new="has_majority = len(self.request.grants) >= 2",
            ),
        ),
        check="elected-by-quorum",
        schedule="lease/gives-back",
    ),
    # A holder goes on leading after its lease has ended.
    Mutant(
        pattern="lease",
        name="ignores-expiry",
        edits=(
            Edit("Holder.stop_after", old="if self.is_leading and self.token == token:", new="if False:"),
            Edit(
                "Holder.on_who_leads",
                old="if self.is_leading and self.now() < self.expires_at:",
                new="if self.is_leading:",
            ),
        ),
        check="no-minority-progress",
        schedule="lease/no-minority-progress",
    ),
    # The resource forgets the highest token in a restart.
    Mutant(
        pattern="lease",
        name="resource-forgets",
        edits=(
            Edit(
                "Resource.start",
                old="self.highest_token, self.position = saved",
                new="self.highest_token, self.position = 0, saved[1]",
            ),
        ),
        check="fencing",
        schedule="lease/resource-restarts",
    ),
)

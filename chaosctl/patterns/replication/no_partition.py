"""No partition: a primary and its backup that treat silence as a crash. This is wrong if the network is partitioned.

The protocol is that of primary_backup.py, without its operator. A backup that hears nothing from the primary promotes
itself, and a primary that hears nothing from the backup goes on alone. So the store survives the crash of one copy, and
nobody has to act. But in a partition, both copies go on alone, and both confirm writes. After it, one copy replaces its
data with the other's, and its writes are lost (event `discarded`).

N. Budhiraja, K. Marzullo, F. Schneider, S. Toueg, "The Primary-Backup Approach" (1993), section 8.3, assumes the same:
nodes may crash, and messages always arrive in time. Then the store is linearizable. A copy counts silence only after it
has heard the other one since its start. So a copy that restarts alone waits: it cannot know which writes it has missed.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, ClassVar, Literal, cast

from chaosctl.node.challenge import Remedy
from chaosctl.node.pattern import STANDBY_WORDS, AlwaysResponding, Pattern, Timeout
from chaosctl.patterns.elections.suspicion import ONLY_WITH_FIXED, Suspicion
from chaosctl.patterns.replication.primary_backup import Entries, PrimaryBackupOptions, Server, View

if TYPE_CHECKING:
    from chaosctl.node.role import Role


class NoPartitionOptions(PrimaryBackupOptions, frozen=True):
    """The options of `primary-backup`, and when a copy suspects the other one."""

    only_in: ClassVar = PrimaryBackupOptions.only_in | ONLY_WITH_FIXED

    detector: Literal["fixed", "phi-accrual"] = "fixed"
    """"fixed": suspects a node after a fixed time. "phi-accrual": adapts to the usual time between heartbeats."""
    suspect: Timeout = 0.3
    """With "fixed": time without a heartbeat until a node is suspected."""

    def why_no_failover(self, placement: Mapping[str, Sequence[str]]) -> str:  # noqa: ARG002 (any backup does)
        """Return no reason, because this backup promotes itself."""
        return ""


class SuspectingServer(Server):
    """A copy that goes on alone when the other copy, its *partner*, is silent.

    A *view* says which copy is the primary and which the backup. To go on alone is to begin a view without a backup.
    """

    options: NoPartitionOptions

    async def start(self) -> None:
        """Restart like any server, and watch the other copy from its first heartbeat on."""
        self.forget_partner()
        await super().start()
        self.spawn(self.watch_partner)

    def hear_partner(self, node: str | None) -> None:
        """Count a heartbeat of the other copy."""
        self.suspicion.hear(node)

    def enter_view(self, view: View) -> None:
        """Enter a newer view, in which the other copy has not been heard yet."""
        super().enter_view(view)
        self.forget_partner()

    def forget_partner(self) -> None:
        """Start a detector that has heard nobody."""
        self.suspicion = Suspicion(cast("Role[NoPartitionOptions]", self))  # To mypy, a `Server` has fewer options.

    async def watch_partner(self) -> None:
        """Go on alone when the other copy is suspected. In a partition, this is wrong.

        `suspicion.node` is None until this server has heard the other copy in this view and since its own start. Until
        then it must not go on alone: the other copy may have gone on alone already, with writes that are missing here.
        """
        while True:
            await self.sleep(self.options.heartbeat)
            if self.has_partner() and self.suspicion.node is not None and self.suspicion.is_suspected():
                self.go_alone()

    def has_partner(self) -> bool:
        """Return whether this node's view is the newest, has both a primary and a backup, and includes this node."""
        view = self.view
        return view == self.newest_view and bool(view.backup) and self.node_id in (view.primary, view.backup)


# Broken variants: each overrides one step of the server in primary_backup.py.


class AnswersFirst(SuspectingServer):
    """Acknowledges a write before the backup has it. A crash in between loses the write."""

    violates = "linearizable"

    async def confirm_write(self, view: View, entries: Entries) -> None:
        """Return at once."""


class KeepsOldCopy(SuspectingServer):
    """Rejoins as the backup without catching up. After the next crash, it returns stale values."""

    violates = "linearizable"

    def replace_entries(self, entries: Entries) -> None:
        """Keep the old data."""


NO_PARTITION = Pattern(
    name="no-partition",
    summary="Primary and backup that treat a timeout as a crash: safe under crashes, but not partitions",
    roles=AlwaysResponding({"server": SuspectingServer}),
    workloads=("key-value",),
    checks=("linearizable", "leader-in-the-end", "discarded-for-good"),
    failover_group=lambda placement: placement["server"][:2],
    target_words=STANDBY_WORDS,
    cost_metrics={"failover-time": "until a node became primary", "dual-leader-time": "with two primaries"},
    options=NoPartitionOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    broken={"answers-first": AnswersFirst, "keeps-old-copy": KeepsOldCopy},
    tolerates=("crash-all", "duplicate", "duplicate-request"),  # Even a slow disk can look like a crash.
    swarm={"system.options.detector": ["fixed", "phi-accrual"], "system.options.suspect": ["150ms", "300ms"]},
    remedies={"with manual failover": Remedy(["system.pattern=primary-backup"])},
)

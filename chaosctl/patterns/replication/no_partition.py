"""No partition: a primary and its backup that treat silence as a crash. This is wrong if the network is partitioned.

The protocol is that of primary_backup.py, without its operator. A backup that hears nothing from the primary promotes
itself, and a primary that hears nothing from the backup goes on alone. So the store survives the crash of one copy, and
nobody has to act. But in a partition, both copies go on alone, and both confirm writes. After it, one copy replaces its
data with the other's, and its writes are lost (event `discarded`).

N. Budhiraja, K. Marzullo, F. Schneider, S. Toueg, "The Primary-Backup Approach" (1993), section 8.3, assumes the same:
nodes may crash, and messages always arrive in time. Then the store is linearizable. A copy counts silence only after it
has heard the other one since its start. So a copy that restarts alone waits: it cannot know which writes it has missed.
"""

from typing import Literal

from chaosctl.node.pattern import AlwaysAnswering, Pattern, Timeout
from chaosctl.patterns.replication.primary_backup import Entries, PrimaryBackupOptions, Server, View


class NoPartitionOptions(PrimaryBackupOptions, frozen=True):
    """The options of `primary-backup`, with an automatic switch."""

    switch: Literal["manual", "automatic"] = "automatic"
    suspect: Timeout = 0.3


# Broken variants: each overrides one step of the server in primary_backup.py.


class AnswersFirst(Server):
    """Confirms a write before the backup has it. A crash in between loses the write."""

    violates = "linearizable"

    async def confirm_write(self, view: View, entries: Entries) -> None:
        """Return at once."""


class KeepsOldCopy(Server):
    """Returns as the backup without updating its copy. After the next crash, it returns old values."""

    violates = "linearizable"

    def replace_entries(self, entries: Entries) -> None:
        """Keep the old data."""


NO_PARTITION = Pattern(
    name="no-partition",
    summary="Primary and backup that treat silence as a crash: right for crashes, wrong for partitions",
    roles=AlwaysAnswering({"server": Server}),
    workloads=("key-value",),
    checks=("linearizable", "leader-in-the-end", "discarded-for-good"),
    options=NoPartitionOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    broken={"answers-first": AnswersFirst, "keeps-old-copy": KeepsOldCopy},
    tolerates=("crash-all", "duplicate", "duplicate-request"),  # Even a slow disk can look like a crash.
    swarm={"system.options.suspect": ["150ms", "300ms"], "system.options.detector": ["fixed", "phi-accrual"]},
)

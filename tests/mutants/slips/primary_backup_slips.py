"""A known slip of primary-backup replication."""

from dataclasses import replace

from chaosctl.patterns.replication.primary_backup import PRIMARY_BACKUP, Replicate, Server


class ArrivalOrder(Server):
    """A backup applies copies in the order of their arrival, so a late one overwrites a newer write."""

    async def on_replicate(self, request: Replicate) -> None:
        if self.accepts(request):
            self.save(request.entries)
        await super().on_replicate(request)


BUGS = replace(PRIMARY_BACKUP, name="primary-backup-bugs", broken={"arrival-order": ArrivalOrder})

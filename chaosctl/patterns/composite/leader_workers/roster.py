"""Which nodes follow the leader of the pattern `leader-workers`, and so whom it must wait for.

The *arbiters* decide who may take over. They do so by the newest *view* on their disks, which names the leader and the
standbys with a full copy of its table of tasks.

A standby passes two stages before it may take over:

    caught up  The leader knows that the standby has saved the table, and sends it every change (`Roster.caught_up`).
    in sync    A view names the standby, so the arbiters know that too (`View.in_sync`).

The leader must wait for these standbys at every change of its table. It cannot simply forget a silent one, which might
then take over with an old table. Instead, it asks the arbiters to save a view without that standby, and waits for the
standby until a quorum has done so.
"""

from chaosctl.patterns.composite.leader_workers.protocol import View, ViewId


class Roster:
    """The nodes that follow a leader: arbiters that have its view, and standbys that have its table."""

    def __init__(self, target: View, quorum: int) -> None:
        self.target = target  # The view that the leader asks the arbiters to save.
        self.view = View()  # The last view that `quorum` arbiters have on disk.
        self.quorum = quorum
        self.arbiter_views: dict[str, ViewId] = {}  # The newest view that each arbiter has confirmed.
        self.arbiter_heard_at: dict[str, float] = {}

        self.sessions: dict[str, int] = {}  # By standby. A session begins when it joins, and ends when it falls silent.
        self.last_session = 0
        self.standby_heard_at: dict[str, float] = {}
        self.caught_up: set[str] = set()

    def record_arbiter(self, arbiter: str, view_id: ViewId, now: float) -> None:
        """Remember which view an arbiter has on disk. The target becomes the current view once a quorum has it."""
        self.arbiter_views[arbiter] = max(view_id, self.arbiter_views.get(arbiter, view_id))
        self.arbiter_heard_at[arbiter] = now
        if sum(saved >= self.target.sort_key for saved in self.arbiter_views.values()) >= self.quorum:
            self.view = self.target

    @property
    def is_settled(self) -> bool:
        """Return whether enough arbiters have the target."""
        return self.view == self.target

    def is_backed(self, since: float) -> bool:
        """Return whether enough arbiters have answered since this time."""
        return sum(heard >= since for heard in self.arbiter_heard_at.values()) >= self.quorum

    def begin_session(self, standby: str, now: float) -> int:
        """Begin a session with a standby, and return its number. From now on the standby gets every change."""
        self.last_session += 1
        self.sessions[standby] = self.last_session
        self.caught_up.discard(standby)
        self.standby_heard_at[standby] = now
        return self.last_session

    def mark_caught_up(self, standby: str, session: int, now: float) -> None:
        """Count a standby as caught up, if it has saved what it got in its present session."""
        if self.sessions.get(standby) == session:
            self.caught_up.add(standby)
            self.standby_heard_at[standby] = now

    def drop_silent(self, since: float) -> None:
        """End the sessions of standbys that have not answered since this time."""
        silent = [standby for standby in self.sessions if self.standby_heard_at[standby] < since]
        for standby in silent:
            del self.sessions[standby]
            self.caught_up.discard(standby)

    def update_target(self) -> None:
        """Set a new target if the standbys that have caught up differ from those that the present target names.

        The leader changes the view one step at a time: it sets no new target until a quorum has saved the last one.
        """
        target = self.target
        in_sync = (target.leader, *sorted(self.caught_up))
        if self.is_settled and in_sync != tuple(target.in_sync):
            self.target = View(target.epoch, target.version + 1, target.leader, in_sync)

    def standbys_to_wait_for(self, acknowledged: set[str]) -> list[str]:
        """Return the standbys that must still save a change of the table. Those in `acknowledged` have saved it.

        Every standby that might take over needs the change:

        - A standby in `view` may take over now, even if the leader is trying to drop it.
        - A standby in `target` may too, because some arbiters may have saved that view already.
        - A standby with a session got its table earlier, and will enter a view without getting the table again.
        """
        successors = {*self.view.in_sync, *self.target.in_sync, *self.sessions}
        return sorted(successors - acknowledged - {self.target.leader})

"""Learns what an application does by itself, so that this *background* is not mistaken for the work of a request.

For example, a worker polls a table of jobs once a second, and a timer deletes old sessions once a minute. A commit that
such a timer sends is called a *tick*.

The test is always the same: send nothing, and see what happens anyway. One such period is a *watch*. The first watch is
short, and misses slow timers. So if a commit without any request's ID turns up later, in a reference run or a trial, it
is a possible tick, and a longer watch tests whether it comes again.

Messages are compared by their *kind*, which is a label on a link, such as "worker -> db: SELECT jobs". The background
also sets the *work pause*: how long the application must be silent before the work of a request counts as over.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from itertools import pairwise
from typing import NamedTuple

from chaosctl.applications.execution.client import MessageKind
from chaosctl.applications.execution.harness import MIN_WORK_PAUSE_NS, Harness
from chaosctl.applications.records.trials import Change
from chaosctl.applications.reference.behavior import is_among, tables_among
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.support.errors import RunError
from chaosctl.support.units import NS_PER_MS, NS_PER_S

IDLE_NS = 2200 * NS_PER_MS
"""How long the idle application is watched at first: two rounds of a poll that runs once a second."""

MAX_IDLE_WATCHES = 4

MAX_DRAIN_NS = 180 * NS_PER_S
"""How long a program may work off a table after its start, such as a list of migrations."""

DRAINED_AFTER_WATCHES = 2
"""A table counts as worked off if it was not drained any further in this many watches in a row."""

MAX_PERIOD_NS = 65 * NS_PER_S
"""How long the next tick of a timer is waited for at most. Many run once a minute."""

PAUSE_FACTOR = 1.5
"""A silence counts as the end of the work if it is this much longer than any that was seen during work."""


class IdleActivity(NamedTuple):
    """What happened while no request was sent."""

    messages: list[LabelledMessage]
    changes: list[Change]
    stamped: set[str]
    """The tables in which nothing but a time was set."""

    @property
    def has_work(self) -> bool:
        """Whether an earlier request was still at work, which shows in a commit that carries a request's ID."""
        return any(message.ids and message.commits for message in self.messages)

    @property
    def drained_tables(self) -> set[str]:
        """The tables that have lost rows and gained none, which cannot go on for ever."""
        filled = {each.table for each in self.changes if each.verb == "new"}
        return {each.table for each in self.changes if (each.store, each.verb) == ("table", "gone")} - filled


class Idle(NamedTuple):
    """What one instance of the application has learned about the background, for other instances to `adopt`."""

    kinds: set[MessageKind]
    changes: list[Change]
    stamped: list[str]
    """The tables in which the idle application sets nothing but a time."""
    polled: list[str]
    """The tables and keys that the idle application reads or writes."""
    work_pause_ns: int


class Background:
    """Learns the background: the messages that the client ignores, and the changes that comparisons ignore."""

    def __init__(self, harness: Harness) -> None:
        self.polls: defaultdict[str, set[MessageKind]] = defaultdict(set)
        """The calls that each node has repeated during the first watch."""
        self.no_ticks: set[MessageKind] = set()
        """The possible ticks that did not come again during a watch, on this instance or on another instance."""
        self._tested: set[MessageKind] = set()
        self._is_idle_at_once = False
        self._harness = harness
        self._client = harness.client
        self._clock = harness.client.clock
        self._warm_up = harness.reference.warm_up

    async def watch_first(self) -> None:
        """Learn the polls and the fast timers, and how long work may pause. Raises RunError."""
        harness, client = self._harness, self._client
        watch = await self._watch_after_work()
        if harness.watcher.error:
            raise RunError(harness.watcher.error)
        self._learn(watch)
        calls = Counter((each.source, client.kind_of(each)) for each in watch.messages if not each.is_answer)
        for (node, kind), count in calls.items():
            if count > 1:
                self.polls[node].add(kind)
        self._learn_pause(round(PAUSE_FACTOR * self._poll_pause_ns(watch.messages)))

    def for_other_instances(self) -> Idle | None:
        """Return what other instances may adopt, or None if each instance must watch for itself.

        An instance needs its own watch to see which of its replicas leads. It also needs the watch if the application
        was not idle at once, because the watch then waits for the late work.
        """
        has_replicas = any(len(nodes) > 1 for nodes in self._client.system.replicas().values())
        if has_replicas or not self._is_idle_at_once:
            return None
        warm_up = self._warm_up
        pause_ns = self._harness.work_pause_ns
        return Idle(self._client.background_kinds, warm_up.idle_changes, warm_up.idle_stamped, warm_up.polled, pause_ns)

    async def adopt(self, idle: Idle) -> bool:
        """Take over what another instance has learned, and return whether that was possible.

        We first watch this instance for one round of polls. If anything unknown happens, nothing is taken over.
        """
        await self._clock.sleep(MIN_WORK_PAUSE_NS)
        watch = await self.watch_for(set(), idle.work_pause_ns)
        has_new_kind = not idle.kinds.issuperset(map(self._client.kind_of, watch.messages))
        has_new_table = not {each.table for each in watch.changes} <= {each.table for each in idle.changes}
        if self._harness.watcher.error or watch.has_work or has_new_kind or has_new_table:
            return False
        self._client.background_kinds |= idle.kinds
        self._warm_up.idle_changes += idle.changes
        self._warm_up.idle_stamped = idle.stamped
        self._warm_up.polled = idle.polled
        self._learn(watch)
        self._learn_pause(idle.work_pause_ns)
        return True

    def _learn_pause(self, least_ns: int) -> None:
        """Raise the work pause to `least_ns`, and above the longest silence that we have seen during work."""
        seen_ns = round(PAUSE_FACTOR * self._longest_silence_in_work_ns())
        self._harness.work_pause_ns = max(self._harness.work_pause_ns, least_ns, seen_ns)
        self._warm_up.work_pause_s = self._harness.work_pause_ns / NS_PER_S

    def possible_ticks(self, messages: list[LabelledMessage]) -> dict[MessageKind, set[str]]:
        """Return the kinds of commits that a timer may have sent, each with the tables, keys or stubs that it writes.

        These are the commits that carry no request's ID, and are not yet known as background.
        """
        client = self._client
        # A COMMIT names no table, so we collect the writes of each transaction up to there.
        written: defaultdict[tuple[int, int], set[str]] = defaultdict(set)
        ticks: dict[MessageKind, set[str]] = {}
        for message in messages:
            transaction = message.connection, message.exchange
            written[transaction].update(map(client.name_of, message.writes))
            if message.commits and not (message.is_answer or message.ids or client.is_background(message)):
                kind = client.kind_of(message)
                names = written[transaction] or {kind.dest}  # A call to a stub is known by the name of the stub.
                ticks.setdefault(kind, set()).update(names)
        return ticks

    def untested_ticks(self, wrong_tables: list[str]) -> set[MessageKind]:
        """Return the possible ticks that could explain the current trial's wrong tables, and are not yet tested.

        Such a tick writes to one of `wrong_tables`, and to nothing that a request usually writes to.
        """
        used: set[str] = set()
        for message in self._warm_up.all_messages():
            used.update(message.writes)
            used.add(message.dest)
        ticks = set()
        for kind, written in self.possible_ticks(self._client.messages_since(0)).items():
            if used.isdisjoint(written) and any(is_among(table, written) for table in wrong_tables):
                ticks.add(kind)
        return ticks - (self._tested | self.no_ticks)

    async def test_ticks(self, ticks: set[MessageKind]) -> None:
        """Learn the ticks that come again without a request. The programs must not have met a fault."""
        self._tested |= ticks
        # A timer that has already ticked cannot have a longer period than its program has been running, so the length
        # of the run so far bounds the wait.
        timeout_ns = min(MAX_PERIOD_NS, round(PAUSE_FACTOR * self._clock.now_ns()))
        usual = {MessageKind(each.source, each.dest, each.label) for each in self._warm_up.all_messages()}
        watch = await self.watch_for(ticks, timeout_ns)
        self.learn_timers(watch, ticks, usual)
        self.no_ticks |= ticks.difference(map(self._client.kind_of, watch.messages))

    async def watch_for(self, kinds: set[MessageKind], timeout_ns: int) -> IdleActivity:
        """Watch until each of these kinds has come, or until the timeout. Without kinds, watch for the whole time."""
        harness, client = self._harness, self._client
        await harness.watcher.begin(set())
        since_ns = self._clock.now_ns()
        if kinds:
            await client.wait_for_messages(since_ns, list(kinds), timeout_ns)
            await client.wait_for_quiet()
        else:
            await self._clock.sleep(timeout_ns)
        changes = harness.redactor.redact(await harness.watcher.read())
        unchanged = harness.watcher.table_names() - {each.table for each in changes}
        stamped = {table for table, _path in harness.watcher.new_times_s() if table in unchanged}
        return IdleActivity(client.messages_since(since_ns), changes, stamped)

    def learn_timers(self, watch: IdleActivity, ticks: set[MessageKind], kinds_of_requests: set[MessageKind]) -> None:
        """Add those `ticks` that came during a watch to the background, with the rest of their transactions.

        The kinds of messages in `kinds_of_requests` do not become background, because requests cause them too.
        """
        kind_of = self._client.kind_of
        transactions = {(each.connection, each.exchange) for each in watch.messages if kind_of(each) in ticks}
        messages = [each for each in watch.messages if (each.connection, each.exchange) in transactions]
        written = set().union(*self.possible_ticks(messages).values())
        of_timers = IdleActivity(
            messages=[each for each in messages if kind_of(each) not in kinds_of_requests],
            changes=[each for each in watch.changes if is_among(each.table, written)],
            stamped=tables_among(watch.stamped, written),
        )
        self._learn(of_timers)

    def _learn(self, watch: IdleActivity) -> None:
        """Make all of a watch background: the client gets its kinds of messages, and the warm-up its tables."""
        client, warm_up = self._client, self._warm_up
        client.background_kinds.update(map(client.kind_of, watch.messages))
        warm_up.idle_changes += watch.changes
        warm_up.idle_stamped = sorted(watch.stamped.union(warm_up.idle_stamped))
        warm_up.polls = sorted({(kind.source, kind.dest) for kind in client.background_kinds})
        polled = set(warm_up.polled)
        for message in watch.messages:
            polled.update(message.reads, message.writes)
        warm_up.polled = sorted(polled)

    async def _watch_after_work(self) -> IdleActivity:
        """Watch repeatedly until the late work of earlier requests is over, and return the last watch.

        The work counts as over if a watch is quiet, or changes the same tables as the watch before it. If a table only
        loses rows in two watches, a program is working it off, and we first wait for the end of that work.

        This also sets `_is_idle_at_once`, which says that no watch has shown late work.
        """
        services = self._client.system.services.values()
        # A worker is no server (`kind`), keeps running (not `once`), and serves no requests (`ready`, `endpoints`).
        has_worker = any(not (each.kind or each.once or each.ready or each.endpoints) for each in services)
        settle_ns = self._harness.application.settle_ns  # A worker's task may be silent for that long.
        length_ns = max(IDLE_NS, settle_ns) if has_worker else IDLE_NS
        await self._clock.sleep(MIN_WORK_PAUSE_NS)
        earlier_tables: set[str] | None = None
        drained: set[str] = set()
        self._is_idle_at_once = True
        for _ in range(MAX_IDLE_WATCHES):
            watch = await self.watch_for(set(), length_ns)
            if drained & watch.drained_tables:
                self._is_idle_at_once = False
                watch = await self._watch_after_draining(drained & watch.drained_tables, length_ns)
            drained |= watch.drained_tables
            tables = {change.table for change in watch.changes if not change.expires}
            has_other_tables = earlier_tables is not None and tables != earlier_tables
            if watch.has_work or has_other_tables:
                self._is_idle_at_once = False
            is_quiet = not tables and not watch.has_work
            if is_quiet or tables == earlier_tables:
                break
            earlier_tables = tables
        return watch

    async def _watch_after_draining(self, tables: set[str], length_ns: int) -> IdleActivity:
        """Return a watch from after a program has worked these tables off.

        If that work fell into every reference run and then ended, later requests would seem to have lost it.
        """
        calm_count = 0
        while True:
            watch = await self.watch_for(set(), length_ns)
            calm_count = 0 if tables & watch.drained_tables else calm_count + 1
            if calm_count >= DRAINED_AFTER_WATCHES or self._clock.now_ns() > MAX_DRAIN_NS:
                return watch

    def _longest_silence_in_work_ns(self) -> int:
        """Return the longest silence in the work that went on after the last answer to a client.

        The first silence begins at the last commit, because a scenario that reads meanwhile does not end it.
        """
        activity = self._client.activity_since(0)
        # Only the messages to and from clients have no connection number.
        answered_ns = max(message.time_ns for message in activity if not message.connection)
        late = [message for message in activity if message.time_ns > answered_ns]
        earlier = [message for message in activity if message.time_ns <= answered_ns]
        commits = [message for message in earlier if message.commits]
        start = commits[-1] if commits else earlier[-1]
        return longest_pause_ns([start, *late])

    def _poll_pause_ns(self, idle_messages: list[LabelledMessage]) -> int:
        """Return the interval of the slowest poll, up to `IDLE_NS`. A poll that came only once counts as `IDLE_NS`."""
        polls: defaultdict[MessageKind, list[LabelledMessage]] = defaultdict(list)
        for message in idle_messages:
            polls[self._client.kind_of(message)].append(message)
        intervals_ns = [longest_pause_ns(poll) or IDLE_NS for poll in polls.values()]
        return min(IDLE_NS, max(intervals_ns, default=0))


def longest_pause_ns(messages: Iterable[LabelledMessage]) -> int:
    return max((later.time_ns - earlier.time_ns for earlier, later in pairwise(messages)), default=0)

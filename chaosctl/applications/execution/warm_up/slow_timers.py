"""Finds the timers that the first watch of the idle application has missed (`background.py`).

Say that a timer deletes old sessions once a minute. Its commit, a *tick*, may fall into a reference run or a trial, and
look like the work of a request. So any commit without a request's ID is a possible tick, and a longer watch tests
whether it comes again while we send nothing. If it does, it becomes background.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import chain

from chaosctl.applications.execution.client import MessageKind
from chaosctl.applications.execution.harness import Harness, ObservedRun
from chaosctl.applications.execution.warm_up.background import (
    IDLE_NS,
    Background,
    IdleWatch,
    longest_pause_ns,
    with_margin,
)
from chaosctl.applications.reference.comparison import tables_of
from chaosctl.applications.reference.table_names import is_among, tables_among
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.support.units import NS_PER_S

MAX_TICK_WATCH_NS = 10 * NS_PER_S
"""The longest wait for a tick during the warm-up.

A slower timer hardly fires during every reference run of a step, so it is not mistaken for the step's work.
"""

MAX_PERIOD_NS = 65 * NS_PER_S
"""How long the next tick of a timer is waited for after a trial. Many run once a minute."""


class SlowTimers:
    """Tests the possible ticks of one instance. `say` shows what it waits for.

    A possible tick is tested at most twice. The watches of the warm-up are short, and may miss a slow timer. So a tick
    that they have tested still gets one long watch if it could explain a trial that went wrong.
    """

    def __init__(self, harness: Harness, background: Background, say: Callable[[str], None]) -> None:
        self._tested_after_trials: set[MessageKind] = set()
        """The possible ticks that have had the long watch, whether they came or not."""
        self._background = background
        self._say = say
        self._client = harness.client
        self._clock = harness.client.clock
        self._warm_up = harness.reference.warm_up

    # During the warm-up.

    async def find_in_references(self, runs_by_step: list[list[ObservedRun]], since_ns: int) -> bool:
        """Test the possible ticks in the reference runs, which began at `since_ns`. Return whether any came again."""
        kinds_of_requests = set().union(*map(self._kinds_of_request, runs_by_step))
        messages = []
        for run in chain.from_iterable(runs_by_step):
            messages += run.messages
        tables_by_tick = self._possible_ticks(messages)
        untested = tables_by_tick.keys() - kinds_of_requests
        if not untested:
            return False

        # Watch twice, because a commit during the first watch may be late work of the last reference run.
        first_watch = await self._watch_one_period(untested, since_ns)
        seen_once = untested.intersection(self._possible_ticks(first_watch.messages))
        if not seen_once:
            return False
        watch = await self._watch_one_period(seen_once, since_ns)
        ticks = seen_once.intersection(self._possible_ticks(watch.messages))

        # A timer may do a request's work, as one that ships paid orders does. Its UPDATE of `orders` changes rows
        # after a request, and none during a watch. Such a tick does not become background, so trials still wait for it.
        changed_by_requests = set().union(*map(_tables_of_every_run, runs_by_step))
        only_by_requests = changed_by_requests - {change.table for change in watch.changes}
        unrelated_ticks = {kind for kind in ticks if not tables_among(only_by_requests, tables_by_tick[kind])}
        self._ignore_ticks(watch, unrelated_ticks, kinds_of_requests)
        return True

    def _kinds_of_request(self, runs: list[ObservedRun]) -> set[MessageKind]:
        """Return the messages that come before the answer, or with an ID, in every reference run of a step."""
        kinds_by_run = []
        for run in runs:
            own = (each for each in run.messages if each.ids or each.time_ns <= run.answered_ns)
            kinds_by_run.append(self._client.kinds_of(own))
        return set.intersection(*kinds_by_run)

    async def _watch_one_period(self, kinds: set[MessageKind], since_ns: int) -> IdleWatch:
        """Watch until these messages must have come again, if a timer has been sending them since `since_ns`."""
        self._say("watching the idle application for timers")
        messages = self._client.messages_since(since_ns)
        periods_ns = []
        for kind in kinds:
            seen = [each for each in messages if self._client.kind_of(each) == kind]
            periods_ns.append(longest_pause_ns(seen) or IDLE_NS)
        return await self._background.watch_until(kinds, min(MAX_TICK_WATCH_NS, with_margin(max(periods_ns))))

    # After a trial.

    def untested_ticks(self, wrong_tables: Sequence[str]) -> set[MessageKind]:
        """Return the possible ticks that could explain the current trial's wrong tables, and are not yet tested.

        Such a tick writes to one of `wrong_tables`, and to nothing that a request usually writes to.
        """
        written_by_requests: set[str] = set()
        for message in self._warm_up.all_messages():
            written_by_requests.update(message.writes)
            written_by_requests.add(message.dest)  # A call to a stub counts as a write to that stub.
        ticks = set()
        for kind, written in self._possible_ticks(self._client.messages_since(0)).items():
            if written_by_requests.isdisjoint(written) and any(is_among(table, written) for table in wrong_tables):
                ticks.add(kind)
        return ticks - self._tested_after_trials

    async def test_ticks(self, ticks: set[MessageKind]) -> None:
        """Learn the ticks that come again without a request. The programs must not have met a fault."""
        self._say("watching the idle application for timers")
        self._tested_after_trials |= ticks
        # A timer that has already ticked cannot have a longer period than its program has been running, so the length
        # of the run so far bounds the wait.
        timeout_ns = min(MAX_PERIOD_NS, with_margin(self._clock.now_ns()))
        kinds_of_requests = {MessageKind(each.source, each.dest, each.label) for each in self._warm_up.all_messages()}
        watch = await self._background.watch_until(ticks, timeout_ns)
        self._ignore_ticks(watch, ticks, kinds_of_requests)

    # At both times.

    def _possible_ticks(self, messages: list[LabelledMessage]) -> dict[MessageKind, set[str]]:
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

    def _ignore_ticks(self, watch: IdleWatch, ticks: set[MessageKind], kinds_of_requests: set[MessageKind]) -> None:
        """Add those `ticks` that came during a watch to the background, with the rest of their transactions.

        The kinds of messages in `kinds_of_requests` do not become background, because requests cause them too.
        """
        kind_of = self._client.kind_of
        transactions = {(each.connection, each.exchange) for each in watch.messages if kind_of(each) in ticks}
        messages = [each for each in watch.messages if (each.connection, each.exchange) in transactions]
        written = set().union(*self._possible_ticks(messages).values())
        of_timers = IdleWatch(
            messages=[each for each in messages if kind_of(each) not in kinds_of_requests],
            changes=[each for each in watch.changes if is_among(each.table, written)],
            stamped=tables_among(watch.stamped, written),
        )
        self._background.ignore(of_timers)


def _tables_of_every_run(runs: list[ObservedRun]) -> set[str]:
    return set.intersection(*(tables_of(run.changes) for run in runs))

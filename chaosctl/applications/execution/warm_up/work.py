"""Infers from the reference runs of a step what a trial must wait for: its *work*, and the silence after that.

The work is the commits that every run has, and whose result a trial can see. For an order, that may be:

    message                            in every run    visible    detached from the answer
    api -> db: INSERT orders           yes             yes        no       work
    api -> redis: LPUSH jobs           yes             no         no       only passes a job along
    worker -> db: INSERT payments      yes             yes        yes      work, in the background
    cron -> db: DELETE sessions        no                                  probably a timer

A *commit* is any message that asks for or confirms a lasting change.
"""

from collections import Counter
from functools import reduce
from operator import and_

from chaosctl.applications.execution.client import QUIET_NS, MessageKind
from chaosctl.applications.execution.harness import AFTERMATH_NS, Harness, ObservedRun
from chaosctl.applications.execution.scenario.playback import ScenarioStep
from chaosctl.applications.execution.warm_up.background import IDLE_NS, longest_pause_ns, with_margin
from chaosctl.faults.network.labelled import LabelledMessage, common_label


class WorkLearner:
    """Fills in the work of steps.

    `kinds_in_discovery` are the messages from before the first reference run. By then, the scenario has already run in
    order to discover its steps, so they include what each step causes.
    """

    def __init__(self, harness: Harness, kinds_in_discovery: set[MessageKind]) -> None:
        self._harness = harness
        self._client = harness.client
        self._kinds_in_discovery = kinds_in_discovery

    def learn(self, step: ScenarioStep, runs: list[ObservedRun]) -> None:
        """Update a step, and the client's wait limit, from the step's reference runs so far."""
        caused_by_run = self._caused_messages(runs)
        # Each kind of commit that all runs have, with its lowest count, in the order of the first run.
        in_every_run = reduce(and_, map(self._count_commits, caused_by_run))
        visible = set().union(*map(self._visible_kinds, runs))
        detached = set().union(*map(self._detached_kinds, runs))
        # Keys that expire normally do not count as work. They do count if the worker has no other result.
        has_worker_result = any(kind in visible and kind in detached for kind in in_every_run)
        if not has_worker_result:
            visible |= detached & set().union(*map(self._expiring_kinds, runs))

        step.commits = list(in_every_run)
        step.work = [kind for kind in step.commits if kind in visible]
        step.background_work = [kind for kind in step.work if kind in detached]
        step.quiet_ns = self._quiet_after_work_ns(caused_by_run, in_every_run) if step.background_work else QUIET_NS
        # A single run may have met a stall of the machine, so the wait limit follows the fastest of several runs.
        if len(runs) > 1:
            self._client.raise_wait_limit(min(self._duration_ns(step, each) for each in runs))

    # Which messages are work.

    def _caused_messages(self, runs: list[ObservedRun]) -> list[list[LabelledMessage]]:
        """Return for each reference run the messages that the step has probably caused.

        Such a message carries a request's ID, or its kind has come every time that the step was sent. Any other message
        may come from a timer. If the next run waited for it, it would wait until the timer fires again, and so make the
        timer look like work.
        """
        activities = [self._client.without_background(each.messages) for each in runs]
        usual = set.intersection(*map(self._client.kinds_of, activities))
        # A single reference run cannot show what comes every time, so compare it with the discovery. A
        # similar label is enough, because the words that vary are known only after the second reference run.
        if len(activities) == 1:
            usual = set(filter(self._was_in_discovery, usual))

        def is_caused(message: LabelledMessage) -> bool:
            return bool(message.ids) or self._client.kind_of(message) in usual

        return [list(filter(is_caused, activity)) for activity in activities]

    def _was_in_discovery(self, kind: MessageKind) -> bool:
        on_same_link = (old for old in self._kinds_in_discovery if (old.source, old.dest) == (kind.source, kind.dest))
        return any(common_label(old.label, kind.label) for old in on_same_link)

    def _count_commits(self, messages: list[LabelledMessage]) -> Counter[MessageKind]:
        return Counter(self._client.kind_of(message) for message in messages if message.commits)

    def _visible_kinds(self, run: ObservedRun) -> set[MessageKind]:
        """Return the kinds of messages whose effect a trial may see in its changes.

        Messages to and from a server with queues, such as Redis, may only pass a job along. They count only if they
        write a lasting key, or a key of this request. If the file declares effects, all messages count.
        """
        application, client = self._harness.application, self._client
        queues: set[str] = set()
        if not application.experiment.expect.effects:
            queues = set(application.queries.services_that_answer("backlog"))
        keys = [change for change in run.changes if change.store == "redis"]
        # A change calls its key "cart:{id}" if that has the ID of a request. A message calls the same key "cart:*".
        lasting = {change.table.replace("{id}", "*") for change in keys if not change.expires}
        has_key_with_id = any("{id}" in change.table for change in keys)

        def is_visible(message: LabelledMessage) -> bool:
            kind = client.kind_of(message)
            if kind.source not in queues and kind.dest not in queues:
                return True
            is_about_request = has_key_with_id and message.ids and message.writes
            return bool(is_about_request or lasting.intersection(map(client.name_of, message.writes)))

        return self._client.kinds_of(filter(is_visible, run.messages))

    def _detached_kinds(self, run: ObservedRun) -> set[MessageKind]:
        """Return the messages that come after the answer, or from a program that nobody has called."""
        client = self._client
        activity = [(message, client.kind_of(message)) for message in client.without_background(run.messages)]
        # A server that pushes a job to a worker does not count as its caller.
        called = {kind.dest for each, kind in activity if not each.is_answer and not client.is_server(kind.source)}
        detached = set()
        for message, kind in activity:
            caller = kind.dest if message.is_answer else kind.source
            if message.time_ns > run.answered_ns or caller not in called:
                detached.add(kind)
        return detached

    def _expiring_kinds(self, run: ObservedRun) -> set[MessageKind]:
        """Return the messages that write a key which expires, but outlasts a trial."""
        changes = self._harness.reference.without_ignored(run.changes)
        keys = {change.table for change in changes if change.expires and not change.is_fleeting}
        return self._client.kinds_of(
            each for each in run.messages if keys & set(map(self._client.name_of, each.writes))
        )

    # How long it takes.

    def _quiet_after_work_ns(self, caused_by_run: list[list[LabelledMessage]], commits: Counter[MessageKind]) -> int:
        """Return a silence that is longer than any pause within the background work of a step.

        Say that in every run a worker commits after 2 s, and again 5 s later, with the same label and no ID. The first
        commit is the step's work, so the 2 s are certain, and count in full. The second may come from a timer, so the
        5 s are only likely, and count up to a limit. Without that limit, the next run would wait longer, and so meet
        even more timers.
        """
        one_of_each_kind = Counter(dict.fromkeys(commits, 1))
        certain_ns = max(self._pause_until_ns(messages, one_of_each_kind) for messages in caused_by_run)

        until_repeats_ns = max(self._pause_until_ns(messages, commits) for messages in caused_by_run)
        # A pause before any message, such as a read, is likely too if all runs have a pause that long.
        until_any_message_ns = min(map(longest_pause_ns, caused_by_run))
        likely_ns = max(until_repeats_ns, until_any_message_ns)
        limit_ns = max(with_margin(IDLE_NS), self._harness.work_pause_ns)
        return max(AFTERMATH_NS, with_margin(certain_ns), min(limit_ns, with_margin(likely_ns)))

    def _pause_until_ns(self, messages: list[LabelledMessage], commits: Counter[MessageKind]) -> int:
        """Return the longest pause until these commits, and all messages with an ID, have come."""
        left = commits.copy()
        end = 0
        for number, message in enumerate(messages, 1):
            kind = self._client.kind_of(message)
            is_awaited_commit = message.commits and left[kind] > 0
            if is_awaited_commit:
                left[kind] -= 1
            if is_awaited_commit or message.ids:
                end = number
        return longest_pause_ns(messages[:end])

    def _duration_ns(self, step: ScenarioStep, run: ObservedRun) -> int:
        """Return the time from a request to its answer, or to the end of its work."""
        work_ns = [each.time_ns for each in run.messages if self._client.kind_of(each) in step.work]
        return max([run.answered_ns, *work_ns]) - run.messages[0].time_ns

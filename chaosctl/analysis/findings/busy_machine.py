"""Tells whether a busy machine disturbed a run, and describes that to the user.

On real processes, a node that waits for the processor looks like a slow node. Its peers time out, and an election may
follow that no fault caused. The verdict must not blame the system for that. So the runner measures the machine, and
records up to three events, each of which sums up the whole run:

- `MachineBusy`: a process waited for a processor or the disk for longer than a timer. Each such wait is a *delay*.
  If the run's own nodes have used up the processors, other programs are not to blame. If that lasted, the run was
  *saturated*.
- `MessagesLate`: messages were late on average.
- `RateNotKept`: chaosctl sent operations later than the workload's rate requires.

A run with these events is *disturbed*, and reports mark its times and rates. A threshold on a time or a rate is unknown
if the disturbance can explain the distance between the value and the threshold (`idle_machine_bounds.py`).
Violations still fail.

`runner/slow_motion.py` may repeat a disturbed run with a *slowdown*, a factor that stretches all times of the
experiment.

A delay is compared with two limits. Say that the shortest timer is a heartbeat of 20 ms, and that the timeouts allow a
delay of 100 ms. A delay of 150 ms disturbs the run. One of 50 ms is *short*, and even an idle machine has such delays.
Checks and thresholds allow for it, but it disturbs the run only if it leaves a result unknown.

For checks that wait for something to happen, `time_lost_ns` tells how much of an interval does not count.
"""

from collections.abc import Iterable
from itertools import chain

from chaosctl.recording.event_types.runner import MachineBusy, MessagesLate, RateNotKept
from chaosctl.recording.events import events_of
from chaosctl.recording.files.verdict_document import Reason
from chaosctl.recording.recording import Recording
from chaosctl.recording.spans import Span, intersect_spans, merge_spans, total_length_ns
from chaosctl.support.text import plural
from chaosctl.support.units import NS_PER_MS, NS_PER_S

DELAY_COST = 3
"""A delay disturbs a system for this many times its length: queues must drain, and a leader may be elected."""

MAX_BRIEF_DELAY_NS = 100 * NS_PER_MS
MAX_LOST_SHARE = 0.05
"""The limits for a user's system, whose timeouts chaosctl does not know.

Most machines have a few brief delays. So such a run is disturbed only if a delay is longer than `MAX_BRIEF_DELAY_NS`,
or if all delays together cost more than this share of the run.
"""

MAX_ADVISED_SLOWDOWN = 20
"""We advise no greater slowdown. A run of 5 s would take minutes, and meet even longer delays in that time."""

Delay = tuple[float, float]
"""The start and the length of one wait for the processor, in nanoseconds."""


# How much time the machine took.


def delays_of(recording: Recording) -> list[Delay]:
    """Return all delays that the runner has recorded."""
    return list(chain.from_iterable(event.delays for event in events_of(recording, MachineBusy)))


def has_fallen_behind(recording: Recording) -> bool:
    """Return whether chaosctl itself could not keep up. Whatever passes through it was then late too."""
    return bool(events_of(recording, RateNotKept))


def time_lost_ns(recording: Recording, start_ns: int, end_ns: int, min_delay_ns: float = 0) -> int:
    """Return how much of an interval was disturbed by delays that were longer than a timer and `min_delay_ns`."""
    delays: list[Delay] = []
    for event in events_of(recording, MachineBusy):
        delays += [(at_ns, length_ns) for at_ns, length_ns in event.delays if length_ns > event.shortest_timer_ns]
    return lost_to_delays_ns(delays, start_ns, end_ns, min_delay_ns)


def lost_to_delays_ns(delays: Iterable[Delay], start_ns: int, end_ns: int, min_delay_ns: float) -> int:
    """Return how much of an interval these delays disturbed. The runner calls this before there is a recording."""
    return total_length_ns(intersect_spans(disturbed_spans(delays, min_delay_ns), [(start_ns, end_ns)]))


def disturbed_spans(delays: Iterable[Delay], min_delay_ns: float = 0) -> list[Span]:
    """Return the intervals that delays disturbed."""
    return merge_spans(
        (round(start_ns), round(start_ns + DELAY_COST * length_ns))
        for start_ns, length_ns in delays
        if length_ns >= min_delay_ns
    )


# What to tell the user.


def describe_disturbance(recording: Recording, *, with_short_delays: bool = False) -> Reason | None:
    """Return how the machine disturbed the run, and what to do about it; None if the run is not disturbed.

    A delay normally counts only if it is longer than the system's timeouts allow. With `with_short_delays`, shorter
    delays count too, because they can still decide a close result.
    """
    if is_saturated(recording):  # That also explains late operations and messages.
        return describe_busy_machine(recording)

    def is_stall(event: MachineBusy) -> bool:
        if not event.timeout_key:  # The system's timeouts are unknown.
            return _is_costly(event, recording)
        return with_short_delays or event.delay_ns > event.timeout_ns

    has_stalled = any(is_stall(event) for event in events_of(recording, MachineBusy))
    stall = describe_busy_machine(recording) if has_stalled else None
    return _describe_missed_rate(recording) or stall or describe_late_messages(recording)


def describe_busy_machine(recording: Recording) -> Reason | None:
    """Describe the longest delay, with advice. Return None if none was recorded."""
    for event in events_of(recording, MachineBusy):
        if event.is_saturated:
            return Reason(f"{describe_own_load(recording)}.", advice=_advice(recording))
        # chaosctl records the event under its own name. If that is also the name of the process, it waited itself.
        process = "chaosctl" if event.process == event.node else event.process
        effect = "which can change the result"
        if event.timeout_key and event.delay_ns > event.timeout_ns:
            effect = f"but {event.timeout_key} allows only {event.timeout_ns / NS_PER_MS:g} ms"
        return _busy_text(recording, f"{process} waited {event.delay_ns / NS_PER_MS:.0f} ms, {effect}")
    return None


def is_saturated(recording: Recording) -> bool:
    """Return whether the run's own processes needed more CPU than the machine has."""
    return any(event.is_saturated for event in events_of(recording, MachineBusy))


def describe_own_load(recording: Recording) -> str | None:
    """Say that the run itself has used up the CPU, without a full stop. Return None if nothing shows that."""
    count = len(recording.info.nodes)
    cause = f"this run's own {count} {plural(count, 'node')} and load"
    if is_saturated(recording):
        return f"The CPU was saturated by {cause}"
    if any(event.is_own_load for event in events_of(recording, MachineBusy)):
        return f"The CPU was briefly used up by {cause}"
    return None


def slowdown_needed(recording: Recording) -> float:
    """Return the slowdown that makes the delays harmless; 0 without any, or if none helps."""
    needs = [event.slowdown_needed for event in events_of(recording, MachineBusy)]
    # In a saturated run, messages were late because they waited in queues. Those queues will not form in a slower run,
    # so that lateness does not count.
    if not is_saturated(recording):
        needs += [event.slowdown_needed for event in events_of(recording, MessagesLate)]
    return max(needs, default=0)


def slowdown_advised(recording: Recording) -> float:
    """Return the slowdown to suggest to the user; 0 if none up to MAX_ADVISED_SLOWDOWN would help."""
    needed = slowdown_needed(recording)
    return needed if needed <= MAX_ADVISED_SLOWDOWN else 0


def _is_costly(event: MachineBusy, recording: Recording) -> bool:
    """Return whether delays disturb a system whose timeouts chaosctl only assumes."""
    end_ns = recording.info.end_ns
    return event.delay_ns > MAX_BRIEF_DELAY_NS or time_lost_ns(recording, 0, end_ns) > MAX_LOST_SHARE * end_ns


def _describe_missed_rate(recording: Recording) -> Reason | None:
    """Describe how late chaosctl sent operations, with advice. Return None if it kept the rate."""
    for event in events_of(recording, RateNotKept):
        return Reason(
            f"chaosctl could not sustain the rate: {event.late} of {event.due} operations were late, "
            f"by up to {event.lag_ns / NS_PER_MS:.0f} ms.",
            advice="Reduce workload.rate, or stop other programs.",
        )
    return None


def describe_late_messages(recording: Recording, slowdown: float = 1) -> Reason | None:
    """Return by how much the machine delayed all messages, and what to do about it; None if it hardly did.

    Give the `slowdown` that a verdict has inferred from that, because a few milliseconds cannot explain seconds.
    """
    for event in events_of(recording, MessagesLate):
        symptom = f"it delayed each message by {event.mean_ns / NS_PER_MS:.1f} ms on average"
        if slowdown > 1:
            symptom += f", so any step, such as a restart, may have taken {slowdown:.1f} times as long"
        return _busy_text(recording, symptom)
    return None


def describe_delay_behind_outage(recording: Recording, delay: Delay) -> Reason:
    """Return how one brief delay can explain a long outage, and what to do about it."""
    start_ns, length_ns = delay
    wait = f"a process waited {length_ns / NS_PER_MS:.0f} ms at {start_ns / NS_PER_S:.3f} s"
    return _busy_text(recording, f"{wait}, which may have started an outage")


def _busy_text(recording: Recording, symptom: str) -> Reason:
    cause = describe_own_load(recording) or "The machine was busy"
    return Reason(f"{cause}: {symptom}.", advice=_advice(recording))


def _advice(recording: Recording) -> str:
    if factor := slowdown_advised(recording):
        return f"Rerun with `chaosctl run --slowdown {factor:g}`."
    if describe_own_load(recording):
        return "Use fewer nodes, or a lower workload.rate."
    return "Stop other programs and repeat."

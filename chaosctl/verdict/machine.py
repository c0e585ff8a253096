"""What a busy machine excuses: a correct system that gets no processor in time loses its leader and misses deadlines.

The runner measures how long processes waited (event `machine_busy`). After a delay that is longer than a timeout, a
failed check of liveness proves nothing, nor does a broken variant that showed no failure. Safety holds at any speed:
lost writes and two leaders in one term count. L. Lamport, "Proving the Correctness of Multiprocess Programs" (1977).
"""

from chaosctl.history.events import runner_events
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event

LIVENESS = frozenset(
    {
        "acknowledged-messages",
        "ack-truth",
        "acks-settled",
        "atomic-commit",
        "conservation",
        "convergence",
        "eventual-accuracy",
        "eventual-atomicity",
        "heuristics-told",
        "hints-delivered",
        "leader-agreed",
        "leader-in-the-end",
        "leases-disjoint",
        "no-lost-update",
        "no-resurrection",
        "no-task-lost",
        "nothing-in-doubt",
        "nothing-left",
        "nothing-reserved",
        "one-leader-serves",
        "orders-kept",
        "orders-settled",
        "progress",
        "reconciles-exactly",
        "recovery-point",
        "soft-state-bounded",
        "strong-completeness",
    }
)
"""Checks of what must happen in time: in the grace period, before a lease ends, until the final reads."""

RECOVERY = frozenset({"eventual-accuracy", "leader-agreed", "leader-in-the-end", "progress", "strong-completeness"})
"""Those of them for which a correct system waits until timeouts are over. So it may fail them if the run ends soon."""

ENOUGH = 0.75
"""This share of the time that a system may need to recover is enough, but for rare cases."""

DAMAGE = frozenset({"conflicting-writes", "damaging-writes", "dirty-reads", "lost-writes", "overdrawn"})
"""Metrics that no delay makes worse where the system is correct. All others depend on time."""

TIMES, SUCCESS = ("ms", "s", "1/s", "row s"), ("share", "operations")
"""Units of metrics that late messages change."""

IN_A_ROW = 10
"""What a metric times is longer by so many late messages at most: a transaction has six in a row."""

STILL_SERVED = 0.6
"""Late messages leave at least this share of what succeeds else; measured as `runtimes.delays.LATE` says."""

SCRIPT = "workload.script"
"""Key of a delay that only changes the order of a script's steps: a broken variant may need it, no correct system."""

MOST_ADVISED = 100
"""Nobody waits for a run of 5 s that takes longer than 8 minutes."""


def is_liveness(name: str, recording: Recording) -> bool:
    """Return whether a check may fail because of delays: not where your own nodes had many seconds to settle."""
    has_settled = name in ("ack-truth", "conservation") and not recording.declared.pattern
    return name in LIVENESS and not has_settled


def busy_machine(recording: Recording, *, is_order_needed: bool = True) -> str:
    """Return how long the machine delayed whom, and what to do about it; empty where no timeout was in danger.

    `is_order_needed`: nor the order of a script's steps.
    """
    for event in runner_events(recording, "machine_busy"):
        said = event.fields
        if said.get("timeout_key") == SCRIPT and not is_order_needed:
            continue
        who = "chaosctl" if said["process"] == event.node else said["process"]
        timeout, key = f"{said['timeout_ns'] / 1e6:g} ms", said.get("timeout_key")
        is_assumed = key in (None, "", SCRIPT)
        compared = f"and {timeout} can change the result" if is_assumed else f"but {key} is {timeout}"
        return _busy(recording, f"{who} waited {said['delay_ns'] / 1e6:.0f} ms, {compared}")
    return ""


def short_timeouts(recording: Recording) -> str:
    """Return which timeouts are too short for this network and these disks, and what to do; empty where none is."""
    declared = recording.declared
    return declared.timeout_advice if declared.short_timeouts else ""


def short_grace(name: str, recording: Recording) -> str:
    """Return that the run gave the system too little time to recover, and what to do; empty where this excuses nothing.

    The file may set a shorter time, for a short experiment. Then a failure of these checks proves nothing.
    """
    grace, needed = recording.declared.grace, recording.declared.recovery
    if grace >= ENOUGH * needed or (grace and name not in RECOVERY):
        return ""
    return f'The system may need {needed:g} s to recover, but it had only {grace:g} s. Remove "grace" from the file.'


def rate_not_kept(recording: Recording) -> str:
    """Return that chaosctl itself sent operations late, and what to do about it; empty if it kept the rate."""
    for event in runner_events(recording, "rate_not_kept"):
        late, due, lag_ms = event.fields["late"], event.fields["due"], event.fields["lag_ns"] / 1e6
        return (
            f"chaosctl could not keep the rate: {late} of {due} operations were late, by up to {lag_ms:.0f} ms. "
            "Reduce workload.rate, or stop other programs."
        )
    return ""


def late_messages(recording: Recording) -> str:
    """Return by how much the machine delayed all messages, and what to do about it; empty where it hardly did."""
    for event in runner_events(recording, "messages_late"):
        return _busy(recording, f"it delayed each message by {event.fields['mean_ns'] / 1e6:.1f} ms on average")
    return ""


def without_late_messages(recording: Recording, value: float, unit: str, better: str) -> float:
    """Return how good a metric would be at best if the machine had delayed no message."""
    late_ns = max((float(event.fields["mean_ns"]) for event in runner_events(recording, "messages_late")), default=0)
    if not late_ns:
        return value
    if unit in ("ms", "s"):
        return value - IN_A_ROW * late_ns / (1e6 if unit == "ms" else 1e9)
    return value / STILL_SERVED if better == "higher" else value * STILL_SERVED


def disturbance(recording: Recording) -> str:
    """Return why metrics that depend on time describe the machine and not the system; empty where they do not."""
    return rate_not_kept(recording) or busy_machine(recording) or late_messages(recording)


def is_disturbed(recording: Recording, metric: str, unit: str) -> bool:
    """Return whether a metric may describe the machine and not the system.

    Late messages change times. They also slow the clients of a pattern down and make its transactions collide. Your own
    programs have far longer timeouts.
    """
    if metric in DAMAGE or not disturbance(recording):
        return False
    if rate_not_kept(recording) or busy_machine(recording):
        return True
    return unit in TIMES or (bool(recording.declared.pattern) and unit in SUCCESS)


def slowdown_needed(recording: Recording) -> float:
    """Return the factor at which this run outlasts the delays that it met; 0 where there were none, or none helps."""
    return max((float(event.fields["slowdown_needed"]) for event in _delays(recording)), default=0)


def slowdown_advised(recording: Recording) -> float:
    """Return the factor by which to repeat this run; 0 where that would not help, or take for ever."""
    needed = slowdown_needed(recording)
    return needed if needed <= MOST_ADVISED else 0


def _delays(recording: Recording) -> list[Event]:
    return [*runner_events(recording, "messages_late"), *runner_events(recording, "machine_busy")]


def _busy(recording: Recording, what: str) -> str:
    factor = slowdown_advised(recording)
    repeat = f"Repeat with --slowdown {factor:g}." if factor else "Stop other programs and repeat."
    return f"The machine was busy: {what}. {repeat}"

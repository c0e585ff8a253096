"""What does a report say about a message that was held back, and about a hold that was too short to test anything?

A trial with `until` holds a message until a timer of the application fires, such as a timeout or the expiry of a lock.
The hold has then *outlasted* that timer. `execution/injection/holds.py` does the waiting.
"""

from chaosctl.applications.records.trials import Trial

TIMER_ADVICE = "Shorten that timer for the test, or raise recovery_timeout."

_OUTLASTED = {
    "timer": "meanwhile, a check-back came",
    "failover": "meanwhile, another replica could do the same work",
    "timeout": "it arrived after the caller had timed out",
    "compensation": "it arrived after the caller had timed out",
}


def how_held(trial: Trial) -> list[str]:
    """Return what a finding says about the hold."""
    held = f"{_held_message(trial)} was held for {trial.hold.held_s:g} s"
    if trial.hold.expired_lock:
        return [
            f"{held}. The lock {trial.hold.expired_lock} expired during that stall, and a second request got through."
        ]
    if trial.until == "poll":
        return [f"{held}, while a later row was committed and polled. A reader with `id > position` skips the first."]
    if trial.until in _OUTLASTED:
        return [f"{held}: {trial.hold.not_outlasted or _OUTLASTED[trial.until]}."]
    if call := trial.hold.timed_out_call:
        return [f"{_held_message(trial)} was held for so long that a program timed out waiting for {call}."]
    return []


def not_outlasted(trial: Trial) -> str:
    """Return what a trial has left untested because its hold did not outlast the timer, or "" if nothing."""
    if trial.until and trial.not_injected_reason:
        return f"A late {_held_message(trial)} in {trial.requests[0]}: {trial.not_injected_reason}."
    if not trial.hold.not_outlasted:
        return ""
    return f"A late {_held_message(trial)} in {trial.requests[0]}: {trial.hold.not_outlasted}. {TIMER_ADVICE}"


def _held_message(trial: Trial) -> str:
    return trial.fault.trigger.message if trial.fault.trigger else "message"

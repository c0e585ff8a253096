"""What a hold with `until` has shown, and what it has not. `applications/execution/holds.py` does the waiting."""

from chaosctl.applications.records.trials import Trial

TIMER_ADVICE = "Shorten that timer for the test, or raise recovery_timeout."


def how_held(trial: Trial) -> list[str]:
    """Return what a finding says about the hold."""
    held = f"{_label(trial)} was held for {trial.hold.held_s:g} s"
    if trial.hold.expired_lock:
        return [
            f"{held}. The lock {trial.hold.expired_lock} expired during that stall, and a second request got through."
        ]
    if trial.until == "poll":
        return [f"{held}, while a later row was committed and polled. A reader with `id > position` skips the first."]
    if trial.until == "recovery":
        return [f"{held}: {trial.hold.not_outlasted or 'meanwhile, a program ended a prepared branch'}."]
    if trial.until in ("timeout", "compensation"):
        return [f"{held}: {trial.hold.not_outlasted or 'it arrived after the caller had given up'}."]
    return []


def not_outlasted(trial: Trial) -> str:
    """Return the sentences about a timer that a trial has waited for in vain, or ""."""
    if trial.until and trial.not_injected_reason and not trial.is_failover:
        return f"A late {_label(trial)} in {trial.requests[0]}: {trial.not_injected_reason}."
    if not trial.hold.not_outlasted:
        return ""
    return f"A late {_label(trial)} in {trial.requests[0]}: {trial.hold.not_outlasted}. {TIMER_ADVICE}"


def _label(trial: Trial) -> str:
    return str(trial.fault.get("when", {}).get("message", "message"))

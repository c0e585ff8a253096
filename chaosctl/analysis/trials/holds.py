"""What a hold with `until` has shown, and what it has not. `runner/trials/holds.py` does the waiting."""

from chaosctl.analysis.history.trials import Trial

TIMER_ADVICE = "Shorten that timer for the test, or raise recovery_timeout."


def not_outlasted(trial: Trial) -> str:
    """Return the sentences about a timer that a trial has waited for in vain, or ""."""
    if not trial.not_outlasted:
        return ""
    return f"A late {_label(trial)} in {trial.requests[0]}: {trial.not_outlasted}. {TIMER_ADVICE}"


def _label(trial: Trial) -> str:
    return str(trial.fault.get("when", {}).get("message", "message"))

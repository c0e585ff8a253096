"""Give the columns of a comparison the same default timers.

Default timeouts grow with the network in whole steps (experiment/timeouts.py). Between latencies of 10 ms and 11 ms
they double, and a comparison would show the effect of that step as the effect of one millisecond. So every column gets
the defaults of the slowest one. They come as overrides, with which `chaosctl run` repeats a column's runs.
Likewise, if one pattern cannot serve the usual default rate, all columns get the lowest default.
"""

from collections.abc import Sequence
from math import inf

from chaosctl.experiment.model import Experiment
from chaosctl.experiment.timeouts import Timeouts
from chaosctl.experiment.values import duration_text
from chaosctl.runner.subjects import subject_of


def overrides_for_equal_timers(experiments: Sequence[Experiment]) -> list[tuple[str, ...]]:
    """Return for each experiment the arguments of `--set` that it needs. They change nothing that its file sets."""
    timeouts = [_timeouts_of(experiment) for experiment in experiments]
    factor = max(each.factor for each in timeouts)
    client_timeout_s = max(each.default_client_timeout_s for each in timeouts)
    rate = min((each.rate for each in experiments if each.is_rate_lowered and each.rate), default=inf)
    is_capped = any(each.is_rate_capped for each in experiments)

    all_overrides = []
    for experiment, own in zip(experiments, timeouts, strict=True):
        overrides = []
        if experiment.network.timeout_factor is None:
            if own.factor < factor:
                overrides.append(f"network.timeout_factor={factor}")
            is_shorter = own.default_client_timeout_s < client_timeout_s
            if is_shorter and experiment.workload.given_timeout is None:
                overrides.append(f"workload.timeout={duration_text(client_timeout_s)}")
        if is_capped and experiment.workload.rate is None and (experiment.rate or 0) > rate:
            overrides.append(f"workload.rate={rate:g}")
        all_overrides.append(tuple(overrides))
    return all_overrides


def _timeouts_of(experiment: Experiment) -> Timeouts:
    experiment.code.activate()  # The pattern may be in a file of the user, and another column may have other files.
    return subject_of(experiment).timeouts

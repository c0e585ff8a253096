"""The defaults that chaosctl has adapted to a file: how a report names them, and which thresholds may not rely on them.

On a slow network, clients wait longer and send less by default. Either could meet a threshold that the same system
misses on a faster network: a longer timeout hides an outage, and a fifth of the rate loses a fifth of the writes. If
the threshold switched the default back, adding a threshold would change the run. So the file must state the value:

    far.toml:7: expect.thresholds[0]: availability depends on the client timeout, whose default is 4 s instead of 1 s
    because of a round trip of 400 ms. State the one that you mean, such as workload.timeout = "4s".
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.experiment.model import CLIENT_TIMEOUT_S, LOCAL_RATE, Experiment
from chaosctl.experiment.suggestions import join_names
from chaosctl.experiment.timeouts import Timeouts
from chaosctl.experiment.validation.scope import Scope
from chaosctl.experiment.values import duration_text

LATENCY_METRICS = ("latency-p50", "latency-p95", "latency-p99", "latency-max")


class _Adaptation(NamedTuple):
    """A default that differs from the one on a local network."""

    noun: str
    change: str
    """Such as "4 s instead of 1 s"."""
    cause: str
    """The words after "because of"."""
    key: str = ""
    """The key of `[workload]` that states it, if there is one."""
    value: str = ""
    """The value of that key in TOML, with which the run stays the same."""


def describe_adaptations(experiment: Experiment, timeouts: Timeouts) -> Iterator[str]:
    """Yield clauses such as "rate 20/s instead of 100/s, because of the regions", one for each cause."""
    changes_by_cause: defaultdict[str, list[str]] = defaultdict(list)
    for adaptation in _adaptations(experiment, timeouts):
        changes_by_cause[adaptation.cause].append(f"{adaptation.noun} {adaptation.change}")
    for cause, changes in changes_by_cause.items():
        yield f"{join_names(changes)}, because of {cause}"
    if start_s := experiment.moved_start_s:
        yield f"proposals begin at {start_s:g} s, so that the first fault meets an undecided value"


def check_adapted_thresholds(scope: Scope, experiment: Experiment, timeouts: Timeouts) -> None:
    """Report each threshold that the client timeout cannot measure, or that depends on an adapted default."""
    # A recording can no longer be given another load, and a swarm chooses its own.
    if scope.catalogue.is_for_recording or experiment.generated.drawn_faults:
        return
    if _check_latency_limits(scope, experiment, timeouts):
        return  # The advice below could contradict the timeout that those limits need.
    adaptations = list(_adaptations(experiment, timeouts))
    for number, threshold in enumerate(experiment.expect.thresholds):
        keys = scope.catalogue.workload_keys_behind(threshold)
        for adaptation in adaptations:
            if adaptation.key in keys:
                scope.diagnostics.add(
                    ("expect", "thresholds", number),
                    f"{threshold.metric} depends on the {adaptation.noun}, whose default is {adaptation.change} "
                    f"because of {adaptation.cause}. "
                    f"State the one that you mean, such as workload.{adaptation.key} = {adaptation.value}.",
                )


def _check_latency_limits(scope: Scope, experiment: Experiment, timeouts: Timeouts) -> bool:
    """Report the highest limit on latency if requests time out before it, and return whether it was reported.

    Such a limit could never fail, because a timeout shows only that the response would have taken longer.
    """
    limits_s = {}
    for number, threshold in enumerate(experiment.expect.thresholds):
        if threshold.metric in LATENCY_METRICS and threshold.max is not None:
            limits_s[number] = threshold.max / 1000
    if not limits_s or max(limits_s.values()) <= timeouts.longest_request_s:
        return False
    number = max(limits_s, key=limits_s.__getitem__)
    scope.diagnostics.add(
        ("expect", "thresholds", number),
        f"requests time out after {timeouts.longest_request_s:g} s, so clients cannot measure a latency of "
        f"{limits_s[number]:g} s. Lower the limit, or state a longer timeout, "
        f'such as workload.timeout = "{duration_text(2 * limits_s[number])}".',
    )
    return True


def _adaptations(experiment: Experiment, timeouts: Timeouts) -> Iterator[_Adaptation]:
    stated_factor = experiment.network.timeout_factor
    slow_network = timeouts.round_trips.between_nodes.text

    grown = [option for option in timeouts.used_options.values() if option.has_grown and not option.follows_clients]
    if grown and not stated_factor:
        noun = "protocol timeouts" if any(option.is_timeout for option in grown) else "protocol intervals"
        if any(option.fixed_s is not None for option in timeouts.used_options.values()):  # Those have not grown.
            noun = join_names([option.key.removeprefix("system.options.") for option in grown])
        factor = max(option.default_s / option.local_default_s for option in grown)
        yield _Adaptation(noun, f"{factor:g} times as long", slow_network)

    if timeouts.client_timeout.has_grown:
        timeout_s = timeouts.client_timeout.value_s
        change = f"{timeout_s:g} s instead of {CLIENT_TIMEOUT_S:g} s"
        cause = timeouts.client_timeout_cause.text
        yield _Adaptation("client timeout", change, cause, "timeout", f'"{duration_text(timeout_s)}"')

    if experiment.is_rate_lowered:
        cause = slow_network
        if experiment.is_rate_capped:
            cause = "the pattern's capacity"
        elif timeouts.factor == 1:
            cause = "the regions"
        elif stated_factor:
            cause = f"network.timeout_factor = {stated_factor}"
        change = f"{experiment.rate:g}/s instead of {LOCAL_RATE:g}/s"
        yield _Adaptation("rate", change, cause, "rate", f"{experiment.rate:g}")

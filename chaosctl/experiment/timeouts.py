"""The timeouts of a run: defaults that follow from the network, and the time that the system needs to recover.

The defaults of patterns and clients are made for a local network. Where a round trip takes longer, they all grow by
the same factor, so the protocol behaves as it does there, only slower. What the file sets is never changed.

An option is *given* if the file sets it, and *derived* if its default has grown. For example, a round trip of 100 ms
is five times the longest local one, so a default timeout of 150 ms becomes 750 ms.
"""

from collections.abc import Iterator
from math import ceil
from typing import Any, get_type_hints

from chaosctl.experiment.latency import MIN_LATENCY_S, round_trip_s, timeout_factor
from chaosctl.experiment.model import CLIENT_TIMEOUT_S, Experiment
from chaosctl.experiment.options import durations
from chaosctl.experiment.values import duration_text
from chaosctl.node.pattern import Interval, Options, Pattern, Pause, Timeout

TIMEOUTS_IN_A_ROW = 2
"""How often each timeout may expire until a system serves again: two nodes may compete to lead."""

ROUND_TRIPS_IN_A_ROW = 10
"""How many round trips a system may need until it serves again."""

LOCAL_START_S = 0.5
"""How long a pattern may need to elect its first leader on a local network."""

MAX_AWAITED_S = 60.0
"""An option that is longer than this and than the experiment means "never", as in `reconcile = "1h"`."""


class Timeouts:
    """The effective durations among an experiment's options, in seconds, and advice on unsuitable ones."""

    def __init__(self, experiment: Experiment, pattern: Pattern | None) -> None:
        struct = pattern.options if pattern else Options
        self._experiment = experiment
        self._grace_s = pattern.grace if pattern else None
        self._has_elections = pattern is not None and pattern.leader_event is not None

        self._given = experiment.system.options
        self._types = get_type_hints(struct, include_extras=True)
        self._local_defaults: dict[str, float] = {name: getattr(struct(), name) for name in sorted(durations(struct))}
        """The defaults for a local network."""
        given_durations = [name for name in self._local_defaults if name in self._given]
        self._given_timeouts = [name for name in given_durations if self._types[name] == Timeout]

        self._factor = timeout_factor(experiment)
        self.round_trip_s = round_trip_s(experiment)
        self.lengths: dict[str, float] = {
            name: self._given.get(name, self._default(name)) for name in self._local_defaults
        }
        """The value of each option in this run."""

    @property
    def options(self) -> dict[str, Any]:
        """The options that nodes get: those of the file, and the derived ones."""
        return self._given | self._derived

    @property
    def extra_recovery_s(self) -> float:
        """How much longer than usual a pattern may need to recover, because of its options, network and disks."""
        if self._grace_s is None:
            return 0.0
        awaited = [name for name in self.lengths if not self._means_never(name)]
        longer_options_s = sum(max(0.0, self.lengths[name] - self._default(name)) for name in awaited)
        slower_messages_s = ROUND_TRIPS_IN_A_ROW * (self.round_trip_s - 2 * MIN_LATENCY_S)
        scaled_defaults_s = (self._factor - 1) * self._grace_s
        return scaled_defaults_s + TIMEOUTS_IN_A_ROW * longer_options_s + slower_messages_s

    @property
    def too_short(self) -> tuple[str, ...]:
        """The timeout options that are so short that even a correct protocol may make no progress."""
        return tuple(name for name in self._given_timeouts if self._is_short(self._given[name], self._default(name)))

    @property
    def advice(self) -> str:
        """What to change so that the times in the file suit its network; empty if they do."""
        return f"{self._timeout_advice} {self._start_advice}".strip()

    def notes(self) -> Iterator[str]:
        """Yield what a user should know before a run: derived defaults, and times that are too short or too long."""
        derived = {f"system.options.{name}": length for name, length in self._derived.items()}
        if self._factor > 1 and self._experiment.workload.given_timeout is None:
            derived["workload.timeout"] = self._experiment.workload.timeout
        if derived:
            yield f"These timeouts and intervals follow from {self._round_trip_text}: {_settings(derived)}."
        if self.advice:
            yield self.advice
        for name in filter(self._means_never, self.lengths):
            yield f'system.options.{name} is longer than the run, so it means "never". chaosctl does not wait for it.'

    @property
    def _start_advice(self) -> str:
        """By how much to delay faults that may come before the first election is over."""
        if self._factor == 1 or not self._has_elections:
            return ""
        starts = [fault.at.low for fault in self._experiment.faults if fault.at is not None and fault.at.low > 0]
        needed_s = self._factor * LOCAL_START_S
        if not starts or min(starts) >= needed_s:
            return ""
        later = f'Add {ceil(needed_s - min(starts))} s to "duration" and to "at" of each fault.'
        return f"The first election may take {needed_s:g} s on this network. {later}"

    @property
    def _timeout_advice(self) -> str:
        """Which timeouts to set to which values; empty if all of them suit the network.

        If one is too short, all that are below their default are named: otherwise the next run would find the next one.
        """
        pairs = {f"system.options.{name}": (self._given[name], self._default(name)) for name in self._given_timeouts}
        pairs["workload.timeout"] = (self._experiment.workload.timeout, self._factor * CLIENT_TIMEOUT_S)
        if not any(self._is_short(given, default) for given, default in pairs.values()):
            return ""
        longer = {key: default for key, (given, default) in pairs.items() if given < default}
        return f"Some timeouts are too short for {self._round_trip_text}. Set {_settings(longer)}."

    @property
    def _derived(self) -> dict[str, float]:
        """The options that the file leaves out and that the network has scaled."""
        defaults = {name: length for name, length in self.lengths.items() if name not in self._given}
        return {name: length for name, length in defaults.items() if length != self._local_defaults[name]}

    @property
    def _round_trip_text(self) -> str:
        sync = " with its disk sync" if self._experiment.disk.sync else ""
        return f"a round trip of {round(1e3 * self.round_trip_s, 1):g} ms{sync}"

    def _default(self, name: str) -> float:
        """Return the default of an option, scaled to the experiment's network."""
        factor = 1
        if self._types[name] == Timeout:
            factor = self._factor
        elif self._types[name] in (Interval, Pause):
            # Heartbeats must not outgrow a timeout that the file sets.
            limits = map(self._given_factor, self._given_timeouts)
            factor = max(1, min([self._factor, *limits]))
        return round(factor * self._local_defaults[name], 9)

    def _given_factor(self, name: str) -> int:
        """Return how many whole times an option's local default fits into the value that the file sets."""
        ratio = self._given[name] / self._local_defaults[name]
        return int(round(ratio, 6))  # In floating point, 0.3 / 0.1 is just below 3.

    def _is_short(self, given: float, default: float) -> bool:
        """Return whether a timeout may expire although nothing has failed.

        Many timeouts span several round trips, so on a slow network one below half of its default is too short too.
        """
        return given <= self.round_trip_s or (self._factor > 1 and given < default / 2)

    def _means_never(self, name: str) -> bool:
        return self.lengths[name] > max(self._factor * MAX_AWAITED_S, self._experiment.duration)


def _settings(lengths: dict[str, float]) -> str:
    return ", ".join(f'{key} = "{duration_text(length)}"' for key, length in lengths.items())

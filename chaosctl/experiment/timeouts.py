"""The timeouts of a run: defaults that follow from the network, and the time that the system needs to recover.

The defaults of patterns and clients are made for a local network. Where a round trip takes longer, they all grow by
the same factor, so the protocol behaves as it does there, only slower. What the file sets is never changed.

An option is *given* if the file sets it, and *derived* if its default has grown. For example, a round trip of 100 ms
is five times the longest local one, so a default timeout of 150 ms becomes 750 ms.

A *pattern* is a protocol that chaosctl runs itself, such as Raft. The type of each of its options says how it grows: a
`Timeout` is a wait for another node, and an `Interval` or `Pause` is the time until a node acts again. `Timeouts` also
writes the advice for users whose own values do not suit their network.
"""

from collections.abc import Iterator
from math import ceil
from typing import Any, NamedTuple, get_type_hints

from chaosctl.experiment.latency import MIN_LATENCY_S, round_trip_s, timeout_factor
from chaosctl.experiment.model import CLIENT_TIMEOUT_S, Experiment
from chaosctl.experiment.options import duration_options
from chaosctl.experiment.values import duration_text
from chaosctl.node.pattern import Interval, Options, Pattern, Pause, Timeout

TIMEOUTS_IN_A_ROW = 2
"""How often each timeout may expire until a system serves again. An election may fail once, if two nodes compete."""

ROUND_TRIPS_IN_A_ROW = 10
"""How many round trips a system may need until it serves again."""

LOCAL_START_S = 0.5
"""How long a pattern may need to elect its first leader on a local network."""

MAX_AWAITED_S = 60.0
"""An option that is longer than this and than the experiment means "never", as in `reconcile = "1h"`."""


class _TimeoutSetting(NamedTuple):
    """A timeout under its key in the file, with its value in this run and the default for this network."""

    key: str
    value_s: float
    default_s: float


class Timeouts:
    """The effective durations among an experiment's options, in seconds, and advice on unsuitable ones."""

    def __init__(self, experiment: Experiment, pattern: Pattern | None) -> None:
        struct = pattern.options if pattern else Options
        self._experiment = experiment
        self._local_recovery_s = pattern.grace if pattern else None
        """How long the pattern needs to recover from a fault, with its default options on a local network."""
        self._has_elections = pattern is not None and pattern.leader_event is not None

        self._given_options = experiment.system.options
        self._types = get_type_hints(struct, include_extras=True)
        self._local_defaults: dict[str, float] = {
            name: getattr(struct(), name) for name in sorted(duration_options(struct))
        }
        """The defaults for a local network."""
        given_durations = [name for name in self._local_defaults if name in self._given_options]
        self._given_timeouts = [name for name in given_durations if self._types[name] == Timeout]

        self._factor = timeout_factor(experiment)
        """By how much the defaults grow on this network."""
        self.round_trip_s = round_trip_s(experiment)
        self.lengths: dict[str, float] = {
            name: self._given_options.get(name, self._scaled_default(name)) for name in self._local_defaults
        }
        """The value of each option in this run."""

    @property
    def options(self) -> dict[str, Any]:
        """The options that nodes get: those of the file, and the derived ones."""
        return self._given_options | self._derived_options

    @property
    def extra_recovery_s(self) -> float:
        """How much longer a pattern may need to recover than with its default options on a local network."""
        if self._local_recovery_s is None:
            return 0.0

        # If all default timeouts are five times as long, so is the recovery: it takes four local recoveries longer.
        scaled_defaults_s = (self._factor - 1) * self._local_recovery_s

        # The file may set options above their defaults. The recovery may have to wait for each of them in turn.
        awaited_options = [name for name in self.lengths if not self._means_never(name)]
        longer_options_s = sum(max(0.0, self.lengths[name] - self._scaled_default(name)) for name in awaited_options)

        # The messages of the recovery itself are slower too, compared with the fastest possible round trip.
        fastest_round_trip_s = 2 * MIN_LATENCY_S
        slower_messages_s = ROUND_TRIPS_IN_A_ROW * (self.round_trip_s - fastest_round_trip_s)
        return scaled_defaults_s + TIMEOUTS_IN_A_ROW * longer_options_s + slower_messages_s

    @property
    def too_short(self) -> tuple[str, ...]:
        """The timeout options that are so short that even a correct protocol may make no progress."""
        return tuple(
            name
            for name in self._given_timeouts
            if self._is_too_short(self._given_options[name], self._scaled_default(name))
        )

    @property
    def advice(self) -> str:
        """What to change so that the times in the file suit its network; empty if they do."""
        return f"{self._timeout_advice} {self._start_advice}".strip()

    def notes(self) -> Iterator[str]:
        """Yield what a user should know before a run: derived defaults, and times that are too short or too long."""
        derived = {f"system.options.{name}": length for name, length in self._derived_options.items()}
        if self._factor > 1 and self._experiment.workload.given_timeout is None:
            derived["workload.timeout"] = self._experiment.workload.timeout
        if derived:
            yield f"These timeouts and intervals follow from {self._round_trip_text}: {_settings_text(derived)}."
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
        remedy = f'Add {ceil(needed_s - min(starts))} s to "duration" and to "at" of each fault.'
        return f"The first election may take {needed_s:g} s on this network. {remedy}"

    @property
    def _timeout_advice(self) -> str:
        """Which timeouts to set to which values; empty if all of them suit the network.

        As soon as one timeout is too short, the advice names every timeout that is below its default. Otherwise the
        user would fix one, run again, and only then learn about the next one.
        """
        timeouts = [
            _TimeoutSetting(f"system.options.{name}", self._given_options[name], self._scaled_default(name))
            for name in self._given_timeouts
        ]
        timeouts.append(
            _TimeoutSetting("workload.timeout", self._experiment.workload.timeout, self._factor * CLIENT_TIMEOUT_S)
        )
        if not any(self._is_too_short(timeout.value_s, timeout.default_s) for timeout in timeouts):
            return ""
        advised_lengths = {
            timeout.key: timeout.default_s for timeout in timeouts if timeout.value_s < timeout.default_s
        }
        return f"Some timeouts are too short for {self._round_trip_text}. Set {_settings_text(advised_lengths)}."

    @property
    def _derived_options(self) -> dict[str, float]:
        """The options that the file leaves out and that the network has scaled."""
        defaults = {name: length for name, length in self.lengths.items() if name not in self._given_options}
        return {name: length for name, length in defaults.items() if length != self._local_defaults[name]}

    @property
    def _round_trip_text(self) -> str:
        sync = " with its disk sync" if self._experiment.disk.sync else ""
        round_trip_ms = round(1000 * self.round_trip_s, 1)
        return f"a round trip of {round_trip_ms:g} ms{sync}"

    def _scaled_default(self, name: str) -> float:
        """Return the default of an option, scaled to the experiment's network."""
        factor = 1
        if self._types[name] == Timeout:
            factor = self._factor
        elif self._types[name] in (Interval, Pause):
            factor = self._interval_factor()
        return round(factor * self._local_defaults[name], 9)  # Removes floating-point noise.

    def _interval_factor(self) -> int:
        """Return by how much the defaults of intervals and pauses grow: at most as much as any given timeout.

        Suppose that the network asks for a factor of 5, but the file only doubles the election timeout. Heartbeats that
        were 5 times as rare could come after that timeout has expired. So they become only twice as rare. A default
        never shrinks, not even if the file shortens a timeout.
        """
        given_factors = [self._given_factor(timeout) for timeout in self._given_timeouts]
        return max(1, min([self._factor, *given_factors]))

    def _given_factor(self, name: str) -> int:
        """Return how many whole times an option's local default fits into the value that the file sets."""
        ratio = self._given_options[name] / self._local_defaults[name]
        return int(round(ratio, 6))  # In floating point, 0.3 / 0.1 is just below 3.

    def _is_too_short(self, given: float, default: float) -> bool:
        """Return whether a timeout may expire although nothing has failed.

        That is certain if it is no longer than one round trip. But many timeouts must cover several round trips, and
        only their default tells how many. So on a slow network, less than half of the default is too short too.
        """
        return given <= self.round_trip_s or (self._factor > 1 and given < default / 2)

    def _means_never(self, name: str) -> bool:
        """Return whether an option is so long that the user must have meant to turn it off (see MAX_AWAITED_S)."""
        return self.lengths[name] > max(self._factor * MAX_AWAITED_S, self._experiment.duration)


def _settings_text(lengths: dict[str, float]) -> str:
    return ", ".join(f'{key} = "{duration_text(length)}"' for key, length in lengths.items())

"""The timeouts of a run: defaults that grow with the network's latency, and advice on values that do not suit it.

The defaults of protocols and clients are made for a local network, with round trips of up to 20 ms. If a file has round
trips of 100 ms, the defaults become five times as long, so the protocol behaves as it does there, only slower:

    type of the option    local default    in this run
    Timeout               150 ms           750 ms
    Interval or Pause     50 ms            250 ms
    Duration              50 ms            50 ms

What the file sets is never changed. If it still had a timeout of 150 ms, that could expire although nothing has failed,
so `Timeouts.advice` would tell the user to set 750 ms.
"""

from collections.abc import Iterator
from math import ceil
from typing import Any, NamedTuple

import msgspec

from chaosctl.experiment.latency import MIN_LATENCY_S, round_trip_s, timeout_factor
from chaosctl.experiment.model import CLIENT_TIMEOUT_S, Experiment
from chaosctl.experiment.validation.options import duration_options
from chaosctl.experiment.values import duration_text
from chaosctl.node.pattern import Interval, Pattern, Pause, Timeout

TIMEOUTS_IN_A_ROW = 2
"""How often each timeout may expire until a system serves again. An election may fail once, if two nodes compete."""

ROUND_TRIPS_IN_A_ROW = 10
"""How many round trips a system may need until it serves again."""

LOCAL_FIRST_ELECTION_S = 0.5
"""How long a pattern may need to elect its first leader on a local network."""

MAX_AWAITED_S = 60.0
"""An option that is longer than this and than the experiment means "never", as in `reconcile = "1h"`."""


class _Option(NamedTuple):
    """An option of a pattern whose value is a duration."""

    name: str
    annotation: object
    local_default_s: float
    given_s: float | None
    """The value in the file, if it sets one."""


class _TimeoutSetting(NamedTuple):
    """A timeout under its key in the file, with its value in this run and the default for this network."""

    key: str
    value_s: float
    default_s: float


class Timeouts:
    """The durations among an experiment's options. `pattern` is the protocol, or None for the user's own programs."""

    def __init__(self, experiment: Experiment, pattern: Pattern | None) -> None:
        self._experiment = experiment
        self._pattern = pattern
        self._round_trip_s = round_trip_s(experiment)
        self._network_factor = timeout_factor(experiment)
        self._options = _read_options(pattern, experiment.system.options) if pattern else []
        self._given_timeouts = [
            option for option in self._options if option.annotation == Timeout and option.given_s is not None
        ]

    # The values in this run.

    @property
    def seconds_by_option(self) -> dict[str, float]:
        return {option.name: self._value_s(option) for option in self._options}

    @property
    def node_options(self) -> dict[str, Any]:
        """The options that nodes get: those of the file, and the defaults that have grown."""
        return self._experiment.system.options | self._grown_defaults()

    def extra_recovery_s(self, local_recovery_s: float) -> float:
        """Return how much longer a pattern may need to recover than with its default options on a local network."""
        # If all default timeouts are five times as long, so is the recovery: it takes four local recoveries longer.
        grown_defaults_s = (self._network_factor - 1) * local_recovery_s

        # The file may set options above their defaults. The recovery may have to wait for each of them in turn.
        awaited_options = [option for option in self._options if not self._means_never(option)]
        longer_options_s = sum(max(0.0, self._value_s(option) - self._default_s(option)) for option in awaited_options)

        # The messages of the recovery itself are slower too, compared with the fastest possible round trip.
        fastest_round_trip_s = 2 * MIN_LATENCY_S
        slower_messages_s = ROUND_TRIPS_IN_A_ROW * (self._round_trip_s - fastest_round_trip_s)
        return grown_defaults_s + TIMEOUTS_IN_A_ROW * longer_options_s + slower_messages_s

    def _value_s(self, option: _Option) -> float:
        return self._default_s(option) if option.given_s is None else option.given_s

    def _default_s(self, option: _Option) -> float:
        """Return the default of an option on the experiment's network."""
        factor = 1
        if option.annotation == Timeout:
            factor = self._network_factor
        elif option.annotation in (Interval, Pause):
            factor = self._interval_factor()
        return round(factor * option.local_default_s, 9)  # Removes floating-point noise.

    def _interval_factor(self) -> int:
        """Return by how much the defaults of intervals and pauses grow: at most as much as any timeout in the file.

        Suppose that the network asks for a factor of 5, but the file only doubles the election timeout. Heartbeats that
        were 5 times as rare could come after that timeout has expired. So they become only twice as rare.
        """
        factor = self._network_factor
        for timeout in self._given_timeouts:
            ratio = self._value_s(timeout) / timeout.local_default_s
            factor = min(factor, int(round(ratio, 6)))  # In floating point, 0.3 / 0.1 is just below 3.
        return max(1, factor)  # A default never shrinks, not even if the file shortens a timeout.

    def _grown_defaults(self) -> dict[str, float]:
        return {
            option.name: self._default_s(option)
            for option in self._options
            if option.given_s is None and self._default_s(option) != option.local_default_s
        }

    def _means_never(self, option: _Option) -> bool:
        return self._value_s(option) > max(self._network_factor * MAX_AWAITED_S, self._experiment.duration)

    # What the user should know or change.

    @property
    def too_short_options(self) -> tuple[str, ...]:
        """The timeouts in the file that are so short that even a correct protocol may make no progress."""
        return tuple(option.name for option in self._given_timeouts if self._is_too_short(self._setting(option)))

    @property
    def advice(self) -> str:
        """What to change so that the times in the file suit its network; empty if they do."""
        return f"{self._timeout_advice()} {self._first_election_advice()}".strip()

    def notes(self) -> Iterator[str]:
        """Yield what a user should know before a run: grown defaults, and times that are too short or too long."""
        workload = self._experiment.workload
        defaults = {f"system.options.{name}": seconds for name, seconds in self._grown_defaults().items()}
        if self._network_factor > 1 and workload.given_timeout is None:
            defaults["workload.timeout"] = workload.timeout
        if defaults:
            yield f"These timeouts and intervals follow from {self._round_trip_text()}: {_settings_text(defaults)}."
        if self.advice:
            yield self.advice
        for option in filter(self._means_never, self._options):
            key = f"system.options.{option.name}"
            yield f'{key} is longer than the run, so it means "never". chaosctl does not wait for it.'

    def _timeout_advice(self) -> str:
        """Say which timeouts to set to which values, if one of them is too short."""
        default_client_timeout_s = self._network_factor * CLIENT_TIMEOUT_S
        client_timeout = _TimeoutSetting(
            "workload.timeout", self._experiment.workload.timeout, default_client_timeout_s
        )
        timeouts = [*map(self._setting, self._given_timeouts), client_timeout]
        if not any(map(self._is_too_short, timeouts)):
            return ""

        # Name every timeout below its default. Otherwise the user would fix one, and only then learn about the next.
        defaults = {timeout.key: timeout.default_s for timeout in timeouts if timeout.value_s < timeout.default_s}
        return f"Some timeouts are too short for {self._round_trip_text()}. Set {_settings_text(defaults)}."

    def _first_election_advice(self) -> str:
        """Say by how much to delay the faults, if one may come before the first election is over."""
        has_elections = self._pattern is not None and self._pattern.leader_event is not None
        if self._network_factor == 1 or not has_elections:
            return ""
        starts = [fault.at.low for fault in self._experiment.faults if fault.at is not None and fault.at.low > 0]
        election_s = self._network_factor * LOCAL_FIRST_ELECTION_S
        if not starts or min(starts) >= election_s:
            return ""
        remedy = f'Add {ceil(election_s - min(starts))} s to "duration" and to "at" of each fault.'
        return f"The first election may take {election_s:g} s on this network. {remedy}"

    def _is_too_short(self, timeout: _TimeoutSetting) -> bool:
        """Return whether a timeout may expire although nothing has failed."""
        if timeout.value_s <= self._round_trip_s:
            return True
        # Many timeouts must cover several round trips, and only their default tells how many.
        return self._network_factor > 1 and timeout.value_s < timeout.default_s / 2

    def _setting(self, option: _Option) -> _TimeoutSetting:
        return _TimeoutSetting(f"system.options.{option.name}", self._value_s(option), self._default_s(option))

    def _round_trip_text(self) -> str:
        sync = " with its disk sync" if self._experiment.disk.sync else ""
        round_trip_ms = round(1000 * self._round_trip_s, 1)
        return f"a round trip of {round_trip_ms:g} ms{sync}"


def _read_options(pattern: Pattern, given_options: dict[str, Any]) -> list[_Option]:
    """Return the pattern's options whose default is one duration, and not a list or None, sorted by name."""
    durations = duration_options(pattern.options)
    return [
        _Option(field.name, field.type, field.default, given_options.get(field.name))
        for field in sorted(msgspec.structs.fields(pattern.options), key=lambda field: field.name)
        if field.name in durations and isinstance(field.default, int | float)
    ]


def _settings_text(seconds_by_key: dict[str, float]) -> str:
    return ", ".join(f'{key} = "{duration_text(seconds)}"' for key, seconds in seconds_by_key.items())

"""An option of a pattern that has an effect only in one mode is an error in any other."""

import pytest

from chaosctl.experiment.load import load
from chaosctl.experiment.timeout_advice import TimeoutAdvice
from chaosctl.experiment.timeouts import Timeouts
from chaosctl.experiment.toml.dump import dump
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput

CASES = [
    # The pattern, the option, a mode that ignores it, and the mode that uses it.
    ("primary-backup", 'lag = "1s"', "", 'mode = "asynchronous"'),
    ("primary-backup", 'detector = "phi-accrual"', "", 'failover = "automatic"'),
    ("primary-backup", 'failure_timeout = "1s"', "", 'failover = "automatic"'),
    (
        "primary-backup",
        'failure_timeout = "1s"',
        'failover = "automatic"\ndetector = "phi-accrual"',
        'failover = "automatic"',
    ),
    ("failure-detector", "phi = 2.0", "", 'detector = "phi-accrual"'),
    ("failure-detector", 'shift = "1s"', 'detector = "phi-accrual"', 'detector = "nfd-s"'),
    ("leader-workers", 'checkpoint_interval = "1s"', "", 'standby = "cold"'),
    ("leader-workers", 'startup_time = "1s"', 'standby = "none"', 'standby = "cold"'),
    ("multi-paxos", "drift = 0.2", "", 'lease = "60ms"'),
    ("paxos", 'proposer_timeout = "1s"', "", 'proposers = "distinguished"'),
    ("split-brain", 'tie_breaker = "n1"', 'quorum = "none"', ""),
    ("eventual", 'timestamps = "wall"', 'conflict = "siblings"', ""),
    ("eventual", 'handoff_interval = "1s"', "handoff = false", ""),
    ("outbox", "units = 3", "", "items = 1"),
    ("outbox", 'broker_sync = "always"', "", 'broker = "redis"'),
    ("transactional-message", 'broker_sync = "always"', "", 'broker = "redis"'),
]


def load_with(pattern, *lines, overrides=()):
    text = "\n".join(['name = "modes"', "[system]", f'pattern = "{pattern}"', "[system.options]", *lines])
    return load(text, catalogue(), file="modes.toml", overrides=overrides)


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(("pattern", "option", "other_mode", "its_mode"), CASES)
def test_an_option_is_valid_only_in_its_mode(pattern, option, other_mode, its_mode):
    name = option.split()[0]
    assert name in load_with(pattern, option, its_mode).system.options
    with pytest.raises(BadInput, match=rf"modes.toml:5:\d+: system.options.{name}: has an effect only with"):
        load_with(pattern, option, other_mode)


def test_error_names_the_missing_one_of_two_modes():
    with pytest.raises(BadInput, match='only with failover = "automatic"'):
        load_with("primary-backup", 'failure_timeout = "1s"')
    with pytest.raises(BadInput, match='only with detector = "fixed"'):
        load_with("primary-backup", 'failure_timeout = "1s"', 'failover = "automatic"', 'detector = "phi-accrual"')


def test_an_override_may_leave_the_mode_of_the_file():
    hot = load_with(
        "leader-workers", 'standby = "cold"', 'startup_time = "1s"', overrides=["system.options.standby=hot"]
    )
    assert load(dump(hot), catalogue()).system.options == {"standby": "hot"}


def test_an_override_of_the_option_itself_is_never_dropped():
    with pytest.raises(BadInput, match='only with standby = "cold"'):
        load_with("leader-workers", overrides=["system.options.standby=hot", "system.options.startup_time=1s"])


def test_advice_on_timeouts_names_no_option_that_the_file_may_not_set():
    slow_promises = 'network.links=[{ message = "promise", latency = "200ms" }]'
    experiment, pattern = load_with("paxos", overrides=[slow_promises]), load_pattern("paxos")
    advice = TimeoutAdvice(experiment, pattern, Timeouts(experiment, pattern)).text
    assert "retry_interval" in advice
    assert "request_timeout" not in advice


@pytest.mark.parametrize("pattern", PATTERNS)
def test_modes_name_options_of_their_pattern(pattern):
    options = load_pattern(pattern).options
    assert {*options.only_in, *(mode.option for mode in options.only_in.values())} <= set(options.__struct_fields__)

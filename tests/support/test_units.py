"""Durations as people read them."""

import pytest

from chaosctl.support.units import duration_words


@pytest.mark.parametrize(
    ("seconds", "digits", "words"),
    [
        (0, 6, "0 s"),
        (0.0005, 6, "0.5 ms"),
        (0.035, 6, "35 ms"),
        (78.3, 6, "78.3 s"),
        (78.3, 2, "78 s"),
        (90, 6, "90 s"),
        (1080, 6, "18 min"),
        (1000.4, 3, "1,000 s"),
        (999.9, 3, "1,000 s"),
        (7200, 6, "2 h"),
    ],
)
def test_a_duration_has_neither_an_exponent_nor_a_fraction_of_a_minute(seconds, digits, words):
    assert duration_words(seconds, digits) == words

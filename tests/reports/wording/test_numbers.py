"""A number on a screen is never more flattering, or more certain, than the measurement behind it."""

from hypothesis import example, given, settings
from hypothesis import strategies as st

from chaosctl.reports.wording.numbers import at_least_text, bounds_text, quantity_text
from tests.reports.printed import range_of

MILLION = 1_000_000
SCALES = {"share": 100, "s": 1, "ms": 1, "1/s": 1}
"""By unit, how many times larger the printed number is than the value."""

FEW = settings(max_examples=40)


@st.composite
def close_values(draw):
    """Draw a unit and three values, which are close enough for a rounding to confuse them."""
    unit = draw(st.sampled_from(list(SCALES)))
    most = MILLION if unit == "share" else 2000 * MILLION
    round_number = draw(st.integers(0, 100)) * most // 100 // 10 ** draw(st.integers(0, 3))
    offsets = st.sampled_from([0, 1, -1, 49, -51, 400, -600, 5000, -40_000])
    return unit, *(min(most, max(0, round_number + draw(offsets))) / MILLION for _ in range(3))


def shown(text, unit):
    """Return the range of a text in the unit of its value."""
    return tuple(round(number / SCALES[unit], 9) for number in range_of(text))


def side(value, limit):
    return (value > limit) - (value < limit)


@FEW
@given(close_values())
@example(("s", 1.9996, 2, 2))
def test_a_value_compares_with_zero_and_each_limit_as_its_measurement_does(case):
    unit, value, *limits = case
    number, _ = shown(quantity_text(value, unit, limits), unit)
    assert [side(number, edge) for edge in (0, *limits)] == [side(value, edge) for edge in (0, *limits)]
    assert abs(number - value) <= max(0.05 * value, 0.05 if unit in ("ms", "1/s") else 0.01)


@FEW
@given(close_values())
def test_a_range_contains_its_bounds_and_lies_on_their_side_of_the_limit(case):
    unit, *bounds, limit = case
    low, high = sorted(bounds)
    shown_low, shown_high = shown(bounds_text((low, high), unit, [limit]), unit)
    assert low == high or shown_low <= low < high <= shown_high
    assert (side(shown_low, limit), side(shown_high, limit)) == (side(low, limit), side(high, limit))


@FEW
@given(close_values())
@example(("s", 1.9996, 2, 2))
def test_a_lower_bound_is_true_and_has_no_upper_end(case):
    unit, value, limit, _ = case
    if not value:
        assert "unknown" in at_least_text(value, unit, [limit])
        return
    low, high = shown(at_least_text(value, unit, [limit]), unit)
    assert low <= value < high == float("inf")
    assert side(low, limit) == side(value, limit)


@FEW
@given(st.integers(1, 10 * MILLION))
def test_one_failure_is_never_100_percent_and_one_success_never_0(request_count):
    assert range_of(quantity_text((request_count - 1) / request_count, "share"))[0] < 100
    assert range_of(quantity_text(1 / request_count, "share"))[0] > 0

"""The arithmetic on spans agrees with the arithmetic on the sets of their nanoseconds."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chaosctl.recording.spans import intersect_spans

# Neighbours in a sorted list of times. Such spans may touch or be empty.
SPANS = st.lists(st.integers(0, 20)).map(sorted).map(lambda times: list(zip(times[::2], times[1::2], strict=False)))


def nanoseconds(spans):
    return [time_ns for span in spans for time_ns in range(*span)]


@pytest.mark.thorough
@given(SPANS, SPANS)
def test_intersection_has_each_common_nanosecond_once(spans, others):
    intersection = intersect_spans(spans[::-1], others[::-1])
    assert nanoseconds(intersection) == sorted(set(nanoseconds(spans)) & set(nanoseconds(others)))
    assert all(start_ns < end_ns for start_ns, end_ns in intersection)

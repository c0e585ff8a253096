"""Splitting a byte stream into lines of bounded length."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chaosctl.runner.runtimes.lines import MAX_LINE_BYTES, LineSplitter


@pytest.mark.thorough
@given(st.lists(st.binary(max_size=20).map(lambda line: line.replace(b"\n", b""))), st.data())
def test_chunk_boundaries_do_not_change_the_lines(expected, data):
    stream = b"".join(line + b"\n" for line in expected)
    splitter = LineSplitter()

    lines = []
    while stream:
        size = data.draw(st.integers(1, len(stream)))
        lines += splitter.feed(stream[:size])
        stream = stream[size:]

    assert lines == expected
    assert splitter.unfinished_line() == b""


def test_a_line_of_the_maximum_length_is_kept():
    splitter = LineSplitter()
    assert splitter.feed(b"x" * MAX_LINE_BYTES) == []
    assert splitter.feed(b"\n") == [b"x" * MAX_LINE_BYTES]
    assert splitter.take_too_long() == []


def test_a_longer_line_is_skipped_and_reported_once():
    splitter = LineSplitter()
    assert splitter.feed(b"y" * (MAX_LINE_BYTES + 1)) == []
    assert splitter.feed(b"z" * MAX_LINE_BYTES) == []
    assert splitter.feed(b"zz\nnext\n") == [b"next"]

    [excerpt] = splitter.take_too_long()
    assert excerpt.startswith(b"yy")
    assert splitter.take_too_long() == []


def test_an_endless_line_is_not_buffered():
    splitter = LineSplitter()
    for _ in range(100):
        splitter.feed(b"x" * (1 << 16))
    assert len(splitter.unfinished_line()) == 0

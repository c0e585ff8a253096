"""Splitting a byte stream into lines of bounded length."""

from hypothesis import given
from hypothesis import strategies as st

from chaosctl.runtimes.lines import MAX_LINE_BYTES, LineSplitter


@given(st.lists(st.binary(max_size=20).map(lambda line: line.replace(b"\n", b""))), st.data())
def test_chunk_boundaries_do_not_change_the_lines(expected, data):
    stream = b"".join(line + b"\n" for line in expected)
    splitter, seen = LineSplitter(), []
    while stream:
        size = data.draw(st.integers(1, len(stream)))
        seen += splitter.feed(stream[:size])
        stream = stream[size:]
    assert seen == expected
    assert splitter.rest() == b""


def test_only_lines_over_the_limit_are_skipped():
    splitter = LineSplitter()
    assert splitter.feed(b"x" * MAX_LINE_BYTES) == []
    assert splitter.feed(b"\n") == [b"x" * MAX_LINE_BYTES]
    assert splitter.feed(b"y" * (MAX_LINE_BYTES + 1)) == []
    assert splitter.feed(b"z" * MAX_LINE_BYTES) == []
    assert splitter.feed(b"zz\nnext\n") == [b"next"]
    assert [head[:2] for head in splitter.take_too_long()] == [b"yy"]
    assert splitter.take_too_long() == []


def test_an_endless_line_is_not_buffered():
    splitter = LineSplitter()
    for _ in range(100):
        splitter.feed(b"x" * (1 << 16))
    assert len(splitter.rest()) == 0

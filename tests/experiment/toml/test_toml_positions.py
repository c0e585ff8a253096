"""The span of each key and value covers exactly its text.

A span is a line, a column (both from 1) and a width. A path names a value: ("list", 1, "x") is `list[1].x`.
"""

import pytest
import tomli
from hypothesis import given, settings
from hypothesis import strategies as st

from chaosctl.experiment.toml.positions import locate
from chaosctl.experiment.values import toml_key, toml_text

TRICKY_TOML = '''
# [not.a.header]
bare = 1  # a comment with = and [
"quoted.key" = "a # that is none"
'literal key' = 'C:\\dir'
dotted . "x y" . z = true
many = [ 1, # one
  [2, "]"],
  { a = "}" , b.c = 3 },
]
text = """
[faults]
kind = "none" \\""" still
"""
raw = \'\'\'it's ''raw'' \'\'\'
when = 1979-05-27 07:32:00 # a date
after = "x"
[a.b]
c = -0.5e3
[[list]]
x = 1
[list.inner]
y = 2
[[list]]
x = 3
[[list.deep]]
z = 4
[[list.deep]]
z = 5
'''


def walk_scalars(value, path=()):
    """Yield (path, value) for everything in `value` that is neither a table nor a list."""
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from walk_scalars(inner, (*path, key))
    elif isinstance(value, list):
        for index, inner in enumerate(value):
            yield from walk_scalars(inner, (*path, index))
    else:
        yield path, value


def text_at(text, span):
    line = text.split("\n")[span.line - 1]
    start = span.column - 1
    return line[start : start + span.width]


def test_values_are_located_in_tricky_syntax():
    positions = locate(TRICKY_TOML)
    for path, value in walk_scalars(tomli.loads(TRICKY_TOML)):
        located_text = text_at(TRICKY_TOML, positions.values[path])
        if isinstance(value, str) and "\n" in value:
            assert located_text == '"""'
        else:
            assert tomli.loads(f"v = {located_text}")["v"] == value


@pytest.mark.parametrize(
    ("path", "line", "text"),
    [
        (("a", "b"), 18, "[a.b]"),
        (("list",), 20, "[[list]]"),
        (("list", 1), 24, "[[list]]"),
        (("list", 0, "inner"), 22, "[list.inner]"),
        (("list", 1, "deep", 1), 28, "[[list.deep]]"),
        (("dotted", "x y", "z"), 6, 'dotted . "x y" . z'),
        (("many", 2, "b", "c"), 9, "b.c"),
    ],
)
def test_keys_and_headers_are_located(path, line, text):
    span = locate(TRICKY_TOML).keys[path]
    assert (span.line, text_at(TRICKY_TOML, span)) == (line, text)


SCALARS = (
    st.booleans()
    | st.integers(-(2**40), 2**40)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=8)
)
KEYS = st.text(min_size=1, max_size=5)
NESTED_VALUES = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS, inner, max_size=3),
    max_leaves=8,
)


@pytest.mark.conformance
@settings(max_examples=150)
@given(data=st.dictionaries(KEYS, NESTED_VALUES, max_size=4), gap=st.sampled_from([" ", "\t", "  "]))
def test_values_are_located_in_generated_files(data, gap):
    text = ""
    for key, value in data.items():
        tokens = [toml_key(key), "=", toml_text(value), "# end\n"]
        text += gap + gap.join(tokens)

    positions = locate(text)
    for path, value in walk_scalars(tomli.loads(text)):
        located_text = text_at(text, positions.values[path])
        assert tomli.loads(f"value = {located_text}") == {"value": value}

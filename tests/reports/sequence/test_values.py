"""How a diagram words the value in a message."""

import pytest

from chaosctl.reports.sequence.words import words_for


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ({"key": 1, "value": None}, "key 1"),
        ({"customer": "c2", "number": 31, "article": "umbrella"}, "customer c2 number 31 and 1 more"),
        (["storefront-1", "storefront-2", "storefront-3"], "[storefront-1 storefront-2 and 1 more]"),
    ],
)
def test_a_value_is_not_cut_within_an_item(value, words):
    assert words_for("accept", {"value": value}, "{value}") == words

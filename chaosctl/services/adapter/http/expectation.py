"""What the preflight expects to find in an HTTP response.

For example, it writes 5 and then reads with `Expectation("a number", written=[5], after="write")`. The runner sends
this along with the operation. Only the adapter sees the whole body, so only it can suggest a better JSON path.
"""

from typing import Literal

import msgspec

Shape = Literal["a number", "a list", "a table of numbers"]
"""The kinds of value that operations return, in the words of the error message."""


class Expectation(msgspec.Struct, frozen=True):
    """The value that an operation must return."""

    shape: Shape
    written: list[object] = []
    """The values that the preflight has written so far. If there are any, the operation must return one of them."""
    after: str = ""
    """The name of an earlier operation whose value must be there by now, if any."""

    @property
    def may_be_missing(self) -> bool:
        """Whether the service may answer that it has no value, because no earlier operation must have stored one."""
        return not self.after

    def __str__(self) -> str:
        return f"the written value {self.written[-1]}" if self.written else self.shape

    def fits(self, value: object) -> bool:
        """Return whether a value is as expected."""
        if self.written:
            return not isinstance(value, bool) and value in self.written  # In Python, True equals 1.
        match self.shape:
            case "a number":
                return _is_number(value)
            case "a list":
                return isinstance(value, list)
            case "a table of numbers":
                return isinstance(value, dict) and all(map(_is_number, value.values()))


def _is_number(value: object) -> bool:
    return type(value) in (int, float)  # `isinstance` would accept a bool.

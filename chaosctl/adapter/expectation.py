"""The value that the preflight expects in an HTTP response.

The preflight tries each operation before the run, without faults. The runner sends its expectation along with the
operation, because only the adapter sees the whole body, and can suggest a better JSON path.
"""

from typing import Literal

import msgspec

Shape = Literal["a number", "a list", "a table of numbers"]


class Expectation(msgspec.Struct, frozen=True):
    """A value of a certain shape. If `written` is not empty, it must be one of these."""

    shape: Shape
    written: list[object] = []
    after: str = ""
    """An earlier operation whose value must be there by now."""

    @property
    def may_be_missing(self) -> bool:
        return not self.after

    def __str__(self) -> str:
        return f"the written value {self.written[-1]}" if self.written else self.shape

    def fits(self, value: object) -> bool:
        """Return whether a value is as expected."""
        if self.written:
            return not isinstance(value, bool) and value in self.written
        if self.shape == "a table of numbers":
            return isinstance(value, dict) and all(type(item) in (int, float) for item in value.values())
        if self.shape == "a list":
            return isinstance(value, list)
        return type(value) in (int, float)

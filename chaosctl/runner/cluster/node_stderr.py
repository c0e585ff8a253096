"""Finds out from a node's stderr why the node has failed.

A node that runs chaosctl's own code, a pattern or an adapter, says why it exits in its last line. A prefix tells a bug
in chaosctl from an error in the user's code, and from a refusal to run.
"""

import msgspec

from chaosctl.runner.runtimes.stderr_log import StderrExcerpt
from chaosctl.support.errors import BUG_PREFIX, REFUSAL_PREFIX, USER_ERROR_PREFIX


class NodeStderr(msgspec.Struct, frozen=True):
    """What the latest process of a node wrote to stderr."""

    excerpt: StderrExcerpt
    has_prefix: bool
    """See `NodeProgram.explains_its_exit`."""

    @property
    def bug(self) -> str | None:
        return self._last_line_after(BUG_PREFIX)

    @property
    def user_error(self) -> str | None:
        return self._last_line_after(USER_ERROR_PREFIX)

    @property
    def refusal(self) -> str | None:
        return self._last_line_after(REFUSAL_PREFIX)

    def explain(self, failure: str) -> str:
        """Return a text such as "ended (exit status 1)", followed by the bug or by the first and last line."""
        if self.bug:
            return f"{failure} by a bug in chaosctl: {self.bug}"
        if not self.excerpt.first:
            return failure
        text = f"{failure}; its stderr begins with {self.excerpt.first!r}"
        if self.excerpt.last != self.excerpt.first:
            text += f" and ends with {self.excerpt.last!r}"
        return text

    def _last_line_after(self, prefix: str) -> str | None:
        if not self.has_prefix or not self.excerpt.last.startswith(prefix):
            return None
        return self.excerpt.last.removeprefix(prefix) or None

"""Collects the errors of one experiment file, so that the user sees all of them at once.

Validators report an error by key path. This module finds the source line or `--set` argument for that path.
"""

from collections.abc import Mapping

from chaosctl.errors import BadInput, Diagnostic
from chaosctl.experiment.toml_positions import KeyPath, Positions, Span, path_text

MAX_DIAGNOSTICS = 100
"""Further errors are only counted. A file with this many is probably not an experiment."""

MAX_LINE_CHARS = 160
"""How much of a source line an error shows."""


class Diagnostics:
    """The errors found so far in one file. The loader sets `positions` and `overridden` after parsing."""

    def __init__(self, file: str, text: str = "") -> None:
        self.file = file
        self.lines = text.replace("\r\n", "\n").split("\n")
        self.positions = Positions()
        self.overridden: Mapping[KeyPath, str] = {}
        """The `--set` argument that set each path."""
        self.misspelt: dict[KeyPath, str] = {}
        """The spelling in the file of each misspelt key, by its corrected path."""
        self._errors: list[Diagnostic] = []
        self._paths: set[KeyPath] = set()
        self._ancestors: set[KeyPath] = set()

    def __len__(self) -> int:
        return len(self._errors)

    def add(self, path: KeyPath, message: str, *, at_key: bool = False) -> None:
        """Report an error at the value of `path`, or with `at_key` at its key.

        If the file does not contain the path, the error points to the closest enclosing table.
        """
        self._errors.append(self._at_path(path, message, at_key=at_key))
        if path:
            self._paths.add(path)
            self._ancestors.update(_prefixes(path[:-1]))

    def add_at(self, span: Span, message: str) -> None:
        """Report an error that has a position but no key, such as a syntax error."""
        self._errors.append(self._at_span(span, "", message))

    def has_error_at(self, *path: str | int) -> bool:
        """Return whether this path, an ancestor or a descendant has an error. Used to suppress follow-up errors."""
        has_error_below = path in self._ancestors
        return has_error_below or any(prefix in self._paths for prefix in _prefixes(path))

    def raise_if_any(self) -> None:
        """Raise BadInput with all errors in file order, if there are any."""
        if not self._errors:
            return
        diagnostics = sorted(self._errors, key=lambda error: (error.line, error.column))
        diagnostics = list(dict.fromkeys(diagnostics))
        if len(diagnostics) > MAX_DIAGNOSTICS:
            rest = Diagnostic(self.file, 0, 0, "", f"and {len(diagnostics) - MAX_DIAGNOSTICS} more errors")
            diagnostics = [*diagnostics[:MAX_DIAGNOSTICS], rest]
        raise BadInput(diagnostics)

    def _at_path(self, path: KeyPath, message: str, *, at_key: bool) -> Diagnostic:
        path = self._as_written(path)
        override = self._override(path)
        if override is not None:
            return Diagnostic(f"--set {override}", 0, 0, path_text(path), message)
        span = self._closest_span(path, at_key=at_key)
        if span is None:
            return Diagnostic(self.file, 0, 0, path_text(path), message)
        return self._at_span(span, path_text(path), message)

    def _closest_span(self, path: KeyPath, *, at_key: bool) -> Span | None:
        """Return where the file has this path, or else its closest ancestor."""
        for prefix in _prefixes(path):
            wants_key = at_key and prefix == path
            if not wants_key and prefix in self.positions.values:
                return self.positions.values[prefix]
            # A file that has [faults] in place of [[faults]] has no index in its paths.
            without_indexes = tuple(part for part in prefix if isinstance(part, str))
            span = self.positions.keys.get(prefix) or self.positions.keys.get(without_indexes)
            if span is not None:
                return span
        return None

    def _as_written(self, path: KeyPath) -> KeyPath:
        """Return the path with the file's own spelling of misspelt keys."""
        return tuple(self.misspelt.get(path[: number + 1], part) for number, part in enumerate(path))

    def _override(self, path: KeyPath) -> str | None:
        """Return the `--set` argument that set this path or an ancestor, or that created it implicitly."""
        for prefix in _prefixes(path):
            if prefix in self.overridden:
                return self.overridden[prefix]

        if path in self.positions.keys or path in self.positions.values:
            return None
        for overridden_path, argument in self.overridden.items():
            if path in _prefixes(overridden_path):
                return argument
        return None

    def _at_span(self, span: Span, path: str, message: str) -> Diagnostic:
        line = self.lines[span.line - 1] if span.line <= len(self.lines) else ""
        shown = "".join(char if char.isprintable() else " " for char in line)
        if span.column > MAX_LINE_CHARS:
            shown = ""
        width = min(span.width, max(1, MAX_LINE_CHARS - span.column))
        return Diagnostic(self.file, span.line, span.column, path, message, shown[:MAX_LINE_CHARS].rstrip(), width)


def _prefixes(path: KeyPath) -> list[KeyPath]:
    """Return a path and its ancestors without the root, the longest first."""
    return [path[:length] for length in range(len(path), 0, -1)]

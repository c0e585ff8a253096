"""Collects the errors of one experiment file, so that the user sees all of them at once.

Validators report an error by key path. This module finds the source line or `--set` argument for that path.
"""

from collections.abc import Mapping

from chaosctl.errors import BadInput, Diagnostic
from chaosctl.experiment.toml_positions import KeyPath, Positions, Span, path_text

MAX_DIAGNOSTICS = 100
"""Further errors are only counted. A file with this many is probably not an experiment."""

MAX_LINE_CHARS = 160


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
            self._ancestors.update(path[:length] for length in range(1, len(path)))

    def add_at(self, span: Span, message: str) -> None:
        """Report an error that has a position but no key, such as a syntax error."""
        self._errors.append(self._at_span(span, "", message))

    def has_error_at(self, *path: str | int) -> bool:
        """Return whether this path, an ancestor or a descendant has an error. Used to suppress follow-up errors."""
        return path in self._ancestors or any(path[:length] in self._paths for length in range(1, len(path) + 1))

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
        for length in range(len(path), 0, -1):
            named = tuple(part for part in path[:length] if isinstance(part, str))  # For [faults] written as a table.
            span = self.positions.keys.get(path[:length]) or self.positions.keys.get(named)
            if not at_key or length < len(path):
                span = self.positions.values.get(path[:length], span)
            if span is not None:
                return self._at_span(span, path_text(path), message)
        return Diagnostic(self.file, 0, 0, path_text(path), message)

    def _as_written(self, path: KeyPath) -> KeyPath:
        """Return the path with the file's own spelling of misspelt keys."""
        return tuple(self.misspelt.get(path[: number + 1], part) for number, part in enumerate(path))

    def _override(self, path: KeyPath) -> str | None:
        """Return the `--set` argument that set this path or an ancestor, or that created it implicitly."""
        for length in range(len(path), 0, -1):
            if path[:length] in self.overridden:
                return self.overridden[path[:length]]
        is_written = path in self.positions.keys or path in self.positions.values
        inside = [text for place, text in self.overridden.items() if path and place[: len(path)] == path]
        return inside[0] if inside and not is_written else None

    def _at_span(self, span: Span, path: str, message: str) -> Diagnostic:
        line = self.lines[span.line - 1] if span.line <= len(self.lines) else ""
        shown = "".join(char if char.isprintable() else " " for char in line)
        if span.column > MAX_LINE_CHARS:
            shown = ""
        width = min(span.width, max(1, MAX_LINE_CHARS - span.column))
        return Diagnostic(self.file, span.line, span.column, path, message, shown[:MAX_LINE_CHARS].rstrip(), width)

"""All that is wrong in one experiment file: where, what, and the nearest right name, in the order of the file's lines.

Nothing here decides what is wrong: toml.py, load.py and the checks do, and say it through `add`.
"""

from collections.abc import Mapping

from chaosctl.errors import BadInput, Diagnostic
from chaosctl.experiment.toml_positions import KeyPath, Positions, Span, path_text

SHOWN = 100
"""A file with more diagnostics than this is probably no experiment at all; the rest are counted."""

_LINE_WIDTH = 160


class Diagnostics:
    """The diagnostics of one file; `add` finds where a path stands and shows that line."""

    def __init__(self, file: str, text: str = "") -> None:
        self.file = file
        self.lines = text.replace("\r\n", "\n").split("\n")
        self.positions = Positions()
        self.overridden: Mapping[KeyPath, str] = {}
        self.misspelt: dict[KeyPath, str] = {}
        """The path that a misspelt key should have had, and how the file writes the key."""
        self._found: list[Diagnostic] = []
        self._paths: set[KeyPath] = set()
        self._above: set[KeyPath] = set()

    def __len__(self) -> int:
        return len(self._found)

    def add(self, path: KeyPath, what: str, *, at_key: bool = False) -> None:
        """Note a mistake at a path: at its value, or at its key where `at_key` (or at the nearest table around it)."""
        self._found.append(self._placed(path, what, at_key=at_key))
        if path:
            self._paths.add(path)
            self._above.update(path[:length] for length in range(1, len(path)))

    def add_at(self, span: Span, what: str) -> None:
        """Note a mistake at a place of the text, whatever it may be there."""
        self._found.append(self._at(span, "", what))

    def touches(self, *path: str | int) -> bool:
        """Return whether something was found at this path, above it or below it: what follows from that is no news."""
        return path in self._above or any(path[:length] in self._paths for length in range(1, len(path) + 1))

    def raise_if_any(self) -> None:
        """Raise BadInput with all diagnostics in the order of the file's lines."""
        if not self._found:
            return
        diagnostics = sorted(self._found, key=lambda each: (each.line, each.column))
        diagnostics = list(dict.fromkeys(diagnostics))
        if len(diagnostics) > SHOWN:
            rest = Diagnostic(self.file, 0, 0, "", f"and {len(diagnostics) - SHOWN} more errors")
            diagnostics = [*diagnostics[:SHOWN], rest]
        raise BadInput(diagnostics)

    def _placed(self, path: KeyPath, what: str, *, at_key: bool) -> Diagnostic:
        path = self._as_written(path)
        override = self._override(path)
        if override is not None:
            return Diagnostic(f"--set {override}", 0, 0, path_text(path), what)
        for length in range(len(path), 0, -1):
            named = tuple(part for part in path[:length] if isinstance(part, str))  # [faults] where it should be [[.
            span = self.positions.keys.get(path[:length]) or self.positions.keys.get(named)
            if not at_key or length < len(path):
                span = self.positions.values.get(path[:length], span)
            if span is not None:
                return self._at(span, path_text(path), what)
        return Diagnostic(self.file, 0, 0, path_text(path), what)

    def _as_written(self, path: KeyPath) -> KeyPath:
        """Return the path with misspelt keys as the file has them: there they stand."""
        return tuple(self.misspelt.get(path[: number + 1], part) for number, part in enumerate(path))

    def _override(self, path: KeyPath) -> str | None:
        """Return the override that set this path, a table around it, or something in it that the file has not."""
        for length in range(len(path), 0, -1):
            if path[:length] in self.overridden:
                return self.overridden[path[:length]]
        is_written = path in self.positions.keys or path in self.positions.values
        inside = [text for place, text in self.overridden.items() if path and place[: len(path)] == path]
        return inside[0] if inside and not is_written else None

    def _at(self, span: Span, path: str, what: str) -> Diagnostic:
        line = self.lines[span.line - 1] if span.line <= len(self.lines) else ""
        shown = "".join(char if char.isprintable() else " " for char in line)
        if span.column > _LINE_WIDTH:
            shown = ""
        width = min(span.width, max(1, _LINE_WIDTH - span.column))
        return Diagnostic(self.file, span.line, span.column, path, what, shown[:_LINE_WIDTH].rstrip(), width)

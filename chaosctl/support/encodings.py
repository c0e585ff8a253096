"""Keeps output readable on a stream that is not UTF-8, such as a pipe on Windows with the code page 1252 or 936.

Reports may print any symbol that has a fallback here, without knowing the encoding of the stream.
"""

import codecs
import io
import unicodedata

_ERROR_HANDLER = "chaosctl.fallback"

_SYMBOLS_BY_FALLBACK = {
    "+": "✓✔",
    "x": "✗✘✕\N{MULTIPLICATION SIGN}",
    "-": "─━═┄┈╌—\N{EN DASH}\N{MINUS SIGN}",
    "|": "│┃║┆┊╎‖",
    ">": "→►▶▸",
    "<": "←◄◀",
    "^": "↑▲",
    "v": "↓▼",
    "*": "◆●•■★",
    "o": "◇○□",
    ".": "·░",
    ":": "⋮",
    "~": "≈",
    '"': "“”",
    "'": "\N{LEFT SINGLE QUOTATION MARK}\N{RIGHT SINGLE QUOTATION MARK}",
    "-/>": "↛",
    "<=": "≤",
    ">=": "≥",
    "!=": "≠",
    "+-": "±",
    "<->": "↔",
    "u": "µ",
}


def use_fallbacks(stream: object) -> None:
    """Let a text stream write ASCII in place of each character that its encoding lacks, so that it never raises."""
    if isinstance(stream, io.TextIOWrapper):
        stream.reconfigure(errors=_ERROR_HANDLER)


def _fallback_for(character: str) -> str:
    """Return ASCII that looks like a symbol. Anything else, such as a Chinese character, gets its escape sequence."""
    for fallback, symbols in _SYMBOLS_BY_FALLBACK.items():
        if character in symbols:
            return fallback
    name = unicodedata.name(character, "")
    if name.startswith("BOX DRAWINGS"):
        return "+"
    if name.endswith((" BLOCK", " SHADE")):
        return "#"
    plain = unicodedata.normalize("NFKC", character)  # Such as a space for a no-break space.
    if plain.isascii():
        return plain
    return character.encode("ascii", "backslashreplace").decode()


def _replace(error: UnicodeError) -> tuple[str, int]:
    if not isinstance(error, UnicodeEncodeError):
        raise error
    missing = error.object[error.start : error.end]
    return "".join(map(_fallback_for, missing)), error.end


codecs.register_error(_ERROR_HANDLER, _replace)

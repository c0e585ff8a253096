"""Names the characters that look like ASCII but are not, such as a full-width comma or a no-break space.

A Chinese keyboard types them, and a web page or a word processor supplies them to whoever pastes. The user cannot see
what is wrong with such a line, so an error must name the character. We never replace one silently.
"""

import re
import string
import unicodedata

MAX_NAMED_CHARACTERS = 4

_TWINS_BY_NAME = {
    r"QUOTATION MARK|CORNER BRACKET|DOUBLE PRIME": '"',
    r"LESS-THAN (OR|OVER) (SLANTED )?EQUAL TO$": "<=",
    r"GREATER-THAN (OR|OVER) (SLANTED )?EQUAL TO$": ">=",
    r"LEFT.* ANGLE BRACKET$": "<",
    r"RIGHT.* ANGLE BRACKET$": ">",
    r"LEFT.* (LENTICULAR|TORTOISE SHELL) BRACKET$": "[",
    r"RIGHT.* (LENTICULAR|TORTOISE SHELL) BRACKET$": "]",
    r"^MINUS SIGN$": "-",
    r"^(FRACTION|DIVISION) SLASH$": "/",
    r"^RATIO$": ":",
    r"^(PRIME|ACUTE ACCENT)$": "'",
    r"^(MICRO SIGN|GREEK SMALL LETTER MU)$": "u",
} | {f"^(?!.* (WITH|BY) ).* {unicodedata.name(sign)}$": sign for sign in string.punctuation}
"""For the characters that Unicode does not decompose into ASCII.

The last rows find names such as "IDEOGRAPHIC COMMA", but not "LATIN SMALL LETTER N WITH TILDE".
"""

_STRING = r'"(?:[^"\\]|\\.)*+"?'


def ascii_twin(character: str) -> str | None:
    """Return the ASCII that a character stands for: "" if it is invisible, and None if it is no lookalike."""
    if character.isascii():
        return None
    category = unicodedata.category(character)
    if character.isspace():
        return " "
    if category == "Cf":
        return ""
    if (plain := unicodedata.normalize("NFKC", character)).isascii():
        return plain
    if category == "Pd":
        return "-"
    name = unicodedata.name(character, "")
    return next((twin for pattern, twin in _TWINS_BY_NAME.items() if re.search(pattern, name)), None)


def lookalikes_in(text: str) -> list[str]:
    """Return each lookalike of a text once, in the order in which they first appear."""
    if text.isascii():
        return []
    return [character for character in dict.fromkeys(text) if ascii_twin(character) is not None]


def with_ascii_twins(text: str) -> str:
    """Return what the user meant to type."""
    return text.translate({ord(character): ascii_twin(character) for character in lookalikes_in(text)})


def lookalike_advice(text: str) -> str:
    """Return a sentence for each lookalike, with a leading space: ` Replace … (U+2026 HORIZONTAL ELLIPSIS) by ...`."""
    return "".join(f" {_advice(character)}" for character in lookalikes_in(text)[:MAX_NAMED_CHARACTERS])


def foreign_letter_advice(text: str) -> str:
    """Name the only letter of another alphabet in an ASCII text, such as a Cyrillic letter that looks like c, or ""."""
    letters = [character for character in text if character.isalpha() and not with_ascii_twins(character).isascii()]
    if len(letters) != 1 or not re.search("[A-Za-z0-9]", text):
        return ""
    return f" It has the letter {letters[0]} ({_name_of(letters[0])}), which is not ASCII."


def without_strings(line: str, pattern: str = _STRING) -> str:
    """Return a line with spaces in place of its quoted strings, in which any character is legitimate."""
    return re.sub(pattern, lambda match: " " * len(match[0]), line)


def _name_of(character: str) -> str:
    return f"U+{ord(character):04X} {unicodedata.name(character, '')}".rstrip()


def _advice(character: str) -> str:
    name = _name_of(character)
    match ascii_twin(character):
        case "":
            return f"Delete the invisible character {name}."
        case " ":
            return f"Replace {name} by a plain space."
        case '"':
            return f'Replace {character} ({name}) by the plain quote ".'
        case twin:
            return f'Replace {character} ({name}) by "{twin}".'

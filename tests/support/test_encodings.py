"""Files are UTF-8 in every locale, and each symbol that chaosctl prints is readable in every code page."""

import ast
import io
import re
import unicodedata
from pathlib import Path

import pytest

import chaosctl
from chaosctl.support.encodings import use_fallbacks

PACKAGE = Path(chaosctl.__file__).parent

FOR_BROWSERS = ("reports/html/", "play/")


def printed(text, encoding):
    stream = io.TextIOWrapper(io.BytesIO(), encoding, write_through=True)
    use_fallbacks(stream)
    stream.write(text)
    return stream.buffer.getvalue().decode(encoding)


@pytest.mark.parametrize(
    ("encoding", "expected"),
    [("cp1252", r"+ n1 -> \u8111 +#"), ("cp936", "+ n1 ─> 脑 ┬█"), ("utf-8", "✓ n1 ─► 脑 ┬█")],
)
def test_only_what_the_encoding_lacks_is_replaced(encoding, expected):
    assert printed("✓ n1 ─► 脑 ┬█", encoding) == expected


def syntax_nodes(wanted_text):
    """Yield each node but the docstrings, with its place. To save time, we parse only the files that match."""
    for path in sorted(PACKAGE.rglob("*.py")):
        source = path.read_text(encoding="utf-8")
        if not re.search(wanted_text, source):
            continue
        name, docstrings = path.relative_to(PACKAGE), set()
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
                docstrings.add(node.value)
            elif hasattr(node, "lineno") and node not in docstrings:
                yield f"{name}:{node.lineno}", node


@pytest.mark.thorough
def test_every_symbol_has_a_fallback():
    unreadable = {}
    for place, node in syntax_nodes(r"[^\x00-\x7f]|\\[uUN]"):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and not place.startswith(FOR_BROWSERS):
            for symbol in filter(is_symbol, node.value):
                if printed(symbol, "ascii").startswith("\\"):
                    unreadable[symbol] = place
    assert unreadable == {}, "add them to chaosctl/support/encodings.py"


def is_symbol(character):
    """Letters and signs of currencies are none: we have them only to read the input of users."""
    return not character.isascii() and unicodedata.category(character).startswith(("Sm", "So", "P", "No", "Zs"))


@pytest.mark.thorough
def test_no_file_is_opened_in_the_encoding_of_the_locale():
    places = [place for place, node in syntax_nodes(r"(read_text|write_text|open)\(") if uses_the_locale(node)]
    assert places == [], 'add encoding="utf-8"'


def uses_the_locale(node):
    if isinstance(node, ast.With):  # Elsewhere, a bare `open()` is the method of a role or a store.
        return any(ast.unparse(item.context_expr).endswith(".open()") for item in node.items)
    return isinstance(node, ast.Call) and lacks_encoding(node)


def lacks_encoding(call):
    if any(keyword.arg == "encoding" for keyword in call.keywords):
        return False
    arguments = [*call.args, *(keyword.value for keyword in call.keywords if keyword.arg == "mode")]
    match call.func, arguments:
        case ast.Attribute(ast.Name("formatter" | "os" | "tarfile"), "write_text" | "open"), _:  # These are no paths.
            return False
        case (ast.Attribute(attr="read_text"), []) | (ast.Attribute(attr="write_text"), [_]) | (ast.Name("open"), [_]):
            return True
        case ast.Name("open") | ast.Attribute(attr="fdopen"), [_, ast.Constant(str(mode)), *_]:
            return "b" not in mode
        case ast.Attribute(attr="open"), [ast.Constant(str(mode)), *_]:
            return "b" not in mode
    return False

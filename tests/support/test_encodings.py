"""Files are UTF-8 in every locale, and each symbol that chaosctl prints is readable in every code page."""

import ast
import io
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


@pytest.fixture(scope="module")
def syntax_nodes():
    """Every call, `with` and string of chaosctl with its place, but no docstring."""
    found = []
    for path in sorted(PACKAGE.rglob("*.py")):
        docstrings = set()
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
                docstrings.add(node.value)
            elif isinstance(node, ast.Call | ast.With | ast.Constant) and node not in docstrings:
                found.append((f"{path.relative_to(PACKAGE)}:{node.lineno}", node))
    return found


@pytest.mark.thorough
def test_every_symbol_has_a_fallback(syntax_nodes):
    unreadable = {}
    for place, node in syntax_nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and not place.startswith(FOR_BROWSERS):
            for symbol in filter(is_symbol, node.value):
                if printed(symbol, "ascii").startswith("\\"):
                    unreadable[symbol] = place
    assert unreadable == {}, "add them to chaosctl/support/encodings.py"


def is_symbol(character):
    """Letters and signs of currencies are none: we have them only to read the input of users."""
    return not character.isascii() and unicodedata.category(character).startswith(("Sm", "So", "P", "No", "Zs"))


@pytest.mark.thorough
def test_no_file_is_opened_in_the_encoding_of_the_locale(syntax_nodes):
    places = [place for place, node in syntax_nodes if uses_the_locale(node)]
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

"""Files are UTF-8 in every locale, and reports are readable in every code page."""

import ast
import io
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import chaosctl
from chaosctl.reports.wording.symbols import fall_back_to_ascii

PACKAGE = Path(chaosctl.__file__).parent


@pytest.mark.parametrize(("encoding", "expected"), [("cp1252", r"+ -> \u8111 >="), ("cp936", "+ ─> 脑 ≥")])
def test_only_what_the_encoding_lacks_is_replaced(encoding, expected):
    stream = io.TextIOWrapper(io.BytesIO(), encoding, write_through=True)
    fall_back_to_ascii(stream)
    stream.write("✓ ─► 脑 ≥")
    assert stream.buffer.getvalue().decode(encoding) == expected


@pytest.mark.conformance
@pytest.mark.processes
def test_a_report_is_readable_in_a_terminal_that_lacks_our_symbols(tmp_path):
    """Only the user's own text becomes an escape sequence."""
    fault = '{ name = "f", kind = "crash", target = "leader", at = "500ms", duration = "200ms" }'
    lines = ['description = "\N{SNOWMAN}"', 'duration = "1s"', 'system.pattern = "raft"', f"faults = [{fault}]"]
    (tmp_path / "a.toml").write_text("\n".join(lines), encoding="utf-8")
    printed = b""
    for words in (["run", "--simulate", "--seed", "1", "a.toml"], ["report", "--all", "a"]):
        command = [sys.executable, "-m", "chaosctl", *words]
        variables = os.environ | {"PYTHONIOENCODING": "ascii"}
        printed += subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, check=True).stdout
    assert set(re.findall(r"\\[ux][0-9a-f]+", printed.decode("ascii"))) == {r"\u2603"}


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


@pytest.mark.conformance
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

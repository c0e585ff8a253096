"""No message advises an option that the command lacks.

A message names the command before the option, or else every command that can print it has the option.
"""

import ast
import re
from pathlib import Path

import chaosctl
from chaosctl.cli.help import COMMANDS, Commands

PACKAGE = Path(chaosctl.__file__).parent

OPTION = re.compile(r"(?<![\w-])--[a-z][a-z-]+")

PRINTED_BY = {f"cli/{entry.function.partition(':')[0]}.py": name for name, entry in COMMANDS.items()} | {
    "cli/histories.py": "check",
    "cli/history_models.py": "check",
    "experiment/diagnostics.py": "run validate sweep explore compare",
    "experiment/overrides.py": "run validate sweep explore compare",
    "experiment/maelstrom.py": "test",
    "reports/baseline_text.py": "run report sweep",
    "reports/compare_text.py": "compare",
    "reports/explore_text.py": "explore",
    "reports/sweep_text.py": "sweep",
    "search/application/": "explore",
    "search/dask_pool.py": "sweep explore compare",
    "search/variants.py": "compare",
}
"""The commands that print the messages of a file or folder. Any command may print the others."""

OTHER_PROGRAMS = ("adapter/", "backends/", "experiment/examples.py", "linux/", "systems/", "pytest_plugin.py")
"""Their options belong to servers, example services, Docker and pytest."""


def messages(node):
    """Yield the strings of several words below a node of the syntax tree, without docstrings."""
    if isinstance(node, ast.JoinedStr | ast.Constant):
        if " " in (text := ast.unparse(node)).strip("'\" "):
            yield text
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            yield from messages(child)


def advice_in(file):
    """Yield each option in the messages of a file, with each command that must have it."""
    source = (PACKAGE / file).read_text("utf-8")
    if file.startswith(OTHER_PROGRAMS) or not OPTION.search(source):
        return
    printers = next((names.split() for place, names in PRINTED_BY.items() if file.startswith(place)), COMMANDS)
    for message in messages(ast.parse(source)):
        for option in OPTION.finditer(message):
            named = re.findall(rf"chaosctl ({'|'.join(COMMANDS)})\b", message[: option.start()])
            yield from ((option[0], command) for command in named[-1:] or printers)


def test_every_advised_option_exists():
    known = {("--help", command) for command in COMMANDS}
    for command in COMMANDS:
        for parameter in Commands().get_command(None, command).params:
            known |= {(option, command) for option in parameter.opts + parameter.secondary_opts}
    files = [path.relative_to(PACKAGE).as_posix() for path in PACKAGE.rglob("*.py")]
    advised = {(file, option, command) for file in files for option, command in advice_in(file)}
    assert ("verdict/machine.py", "--slowdown", "run") in advised
    assert {(file, option) for file, option, command in advised if (option, command) not in known} == set()

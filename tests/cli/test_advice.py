"""No message advises an option that the command lacks.

The test searches all strings in the package for options, such as "Use --slowdown". If the string names a command
before the option, as in "chaosctl run --slowdown", that command must have it. Otherwise every command that can print
the string must have it.
"""

import ast
import re
from pathlib import Path

import pytest

import chaosctl
from chaosctl.cli.app import COMMANDS, LazyCommandGroup

PACKAGE = Path(chaosctl.__file__).parent

OPTION_IN_TEXT = re.compile(r"(?<![\w-])--[a-z][a-z-]+")

COMMAND_IN_TEXT = re.compile(rf"chaosctl ({'|'.join(COMMANDS)})\b")

COMMAND_FILES = {f"cli/{entry.function.partition(':')[0]}.py": name for name, entry in COMMANDS.items()}
PRINTED_BY = COMMAND_FILES | {
    "recording/files/origin.py": "run sweep explore compare",
    "analysis/importing/checking.py": "check",
    "analysis/importing/inference.py": "check",
    "analysis/importing/data_types.py": "check",
    "analysis/importing/initial_values.py": "check",
    "analysis/importing/keys.py": "check",
    "cli/topics.py": "compare",  # Its options are parts of `compare` commands.
    "services/compose/services.py": "run validate sweep explore compare",
    "experiment/toml/diagnostics.py": "run validate sweep explore compare",
    "experiment/toml/overrides.py": "run validate sweep explore compare",
    "experiment/review_commit_order.py": "compare",
    "experiment/review.py": "validate compare",
    "experiment/maelstrom.py": "test",
    "experiment/nemeses.py": "test",
    "cli/baselines.py": "run",
    "reports/screen/baseline.py": "run report",
    "reports/searches/compare_screen.py": "compare",
    "applications/reports/findings_text.py": "explore report check",
    "reports/searches/sweep_screen.py": "sweep explore",
    "reports/searches/verify_screen.py": "verify",
    "play/": "play",
    "search/explore.py": "explore",
    "search/verify/": "verify",
    "runner/planning.py": "run",  # It records the options of a run.
    "runner/workspace.py": "run",
    "applications/plan/": "explore",
    "applications/search/": "explore",
    "search/pool/dask.py": "sweep explore compare",
    "search/compare/": "compare",
    "search/review/": "compare",
}
"""The commands that print the messages of a file or folder. Any command may print the others."""

FILES_WITH_FOREIGN_OPTIONS = (
    "services/compose/starter.py",
    "experiment/starter.py",
    "runner/data_folders/",
    "runner/revision.py",
    "services/",
    "pytest_plugin.py",
)
"""Their options belong to servers, example services, curl, git, Docker and pytest."""


def find_messages(node):
    """Yield the strings of several words below a node of the syntax tree, without docstrings."""
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    if isinstance(node, ast.JoinedStr | ast.Constant):
        literal = ast.unparse(node)
        if " " in literal.strip("'\" "):
            yield literal
    elif not is_docstring:
        for child in ast.iter_child_nodes(node):
            yield from find_messages(child)


def commands_that_print(file):
    for prefix, commands in PRINTED_BY.items():
        if file.startswith(prefix):
            return commands.split()
    return list(COMMANDS)


def options_of(command):
    options = {"--help"}
    for parameter in LazyCommandGroup().get_command(None, command).params:
        options.update(parameter.opts, parameter.secondary_opts)
    return options


def find_advised_options(file):
    """Yield each option in the messages of a file, with each command that must have it."""
    source = (PACKAGE / file).read_text("utf-8")
    if file.startswith(FILES_WITH_FOREIGN_OPTIONS) or not OPTION_IN_TEXT.search(source):
        return
    for message in find_messages(ast.parse(source)):
        for option in OPTION_IN_TEXT.finditer(message):
            preceding_commands = COMMAND_IN_TEXT.findall(message[: option.start()])
            commands = [preceding_commands[-1]] if preceding_commands else commands_that_print(file)
            for command in commands:
                yield option[0], command


def test_the_search_finds_known_advice():
    assert ("--slowdown", "run") in find_advised_options("analysis/findings/busy_machine.py")


@pytest.mark.thorough
def test_every_advised_option_exists():
    options = {command: options_of(command) for command in COMMANDS}
    for path in PACKAGE.rglob("*.py"):
        file = path.relative_to(PACKAGE).as_posix()
        for option, command in find_advised_options(file):
            assert option in options[command], f"{file} advises {option}, which `chaosctl {command}` lacks"

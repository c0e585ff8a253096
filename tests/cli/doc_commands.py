"""Extracts the commands from documentation pages, so that tests can run them.

A command is a line indented by four spaces, a `$` line in a `console` block, a `run:` or `script:` in a YAML block, or
at least three words in backticks. It must exit with 0 unless a comment says `# exits with 2`, or
"(exits with 2)" follows the backticks.

`make conformance` runs the commands with shorter searches (`nightly_version`), and CI avoids real time too
(`fast_version`).
"""

import re
import shlex
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from chaosctl.experiment.library import find_experiment

PROGRAMS = ("chaosctl", "make", "pytest", "python", "python3", "pip", "cp")
INDENTED_COMMAND = re.compile(rf"^    (?=(?:{'|'.join(PROGRAMS)}) )(.+)$")
INLINE_COMMAND = re.compile(rf"`((?:{'|'.join(PROGRAMS)}) [^` ]+ [^`]+)`(?: \(exits with (\d+)\))?")

INSTALLS = "installs chaosctl, as CI itself has done"
NOT_RUN = {
    "sudo apt-get update && sudo apt-get install -y fuse3": "changes the machine",
    "apt-get update && apt-get install -y fuse3 e2fsprogs": "changes the machine",
    "sudo apt-get update && sudo apt-get install -y postgresql": "changes the machine",
    "pip install -r requirements.txt": "needs the repository of the reader",
    "make demo": "has a test of its own",
    "make test": "is what runs this test",
    "chaosctl run --simulate split-brain-played.toml": "needs a player; tests/play/test_page.py is one",
    **dict.fromkeys(
        [f"make bug NAME={name}" for name in ("duckdb", "redis-py", "zodb")],
        "installs from registries; `make release-check` runs all findings",
    ),
    "chaosctl run release.toml --from origin/main": "needs the repository of the reader",
    "chaosctl run game-day.toml": "needs the hosts of the reader; test_game_day_example.py has one on loopback",
    "chaosctl run etcd/partition": "tests/services/servers/test_described.py runs it with more faults",
    "chaosctl run examples/redis/alone.toml": "tests/services/servers/test_described.py runs it",
    "chaosctl explore examples/snapshot/log-last.toml": "tests/services/test_crash_points.py explores it",
    "chaosctl explore --time 10m majority.toml": "repeats the run before it; see tests/services/test_explore_stages.py",
    'pip install "chaosctl[fuse] @ git+https://github.com/OWNER/chaosctl"': INSTALLS,
    "pip install mfusepy": INSTALLS,
    "python -m venv .venv": INSTALLS,
    "pip install .": INSTALLS,
    "make setup servers": INSTALLS,
    "pytest --chaos chaos/": "takes long; test_pytest_plugin.py runs the plugin on small files",
}
"""Commands that no test runs from the page, each with the reason."""


SERVICE_HEADER = "[system.service]"


# Finding the commands of a page.


@dataclass(frozen=True)
class DocCommand:
    """A command as a page shows it."""

    text: str
    exit_code: int = 0

    @property
    def words(self) -> list[str]:
        return shlex.split(self.text)


FIRST_EXAMPLES = (
    DocCommand("chaosctl new api"),
    DocCommand("chaosctl new service"),
    DocCommand("chaosctl run kvd.toml", exit_code=1),
    DocCommand("chaosctl new application"),
    DocCommand("chaosctl explore tickets.toml", exit_code=1),
)
"""With these, the pages begin to which the README sends a reader who has a system to test."""


def find_commands(page: Path) -> list[DocCommand]:
    """Return the commands of a page, in its order."""
    return list(_parse_page(page.read_text(encoding="utf-8")))


def _parse_page(text: str) -> Iterator[DocCommand]:
    fence: str | None = None  # The language of the open code block. None outside of blocks.
    block: list[str] = []
    for line in text.splitlines():
        if line.startswith("```"):
            if fence == "yaml":
                yield from map(DocCommand, _shell_lines(_parse_yaml("\n".join(block))))
            is_opening = fence is None
            fence = line.removeprefix("```").strip() if is_opening else None
            block = []
        elif fence == "console" and line.startswith("$ "):
            yield _parse_command(line[2:])
        elif fence is not None:
            block.append(line)
        elif INDENTED_COMMAND.match(line):
            yield _parse_command(line.strip())
        else:
            yield from inline_commands(line)


def inline_commands(prose: str) -> list[DocCommand]:
    """Return the commands in backticks, which may span lines."""
    return [DocCommand(" ".join(text.split()), int(code or 0)) for text, code in INLINE_COMMAND.findall(prose)]


def _parse_command(line: str) -> DocCommand:
    command, _, comment = line.partition(" # ")
    expected = re.search(r"(?:exits with|退出码为) (\d+)", comment)
    return DocCommand(command.strip(), int(expected[1]) if expected else 0)


def _parse_yaml(text: str) -> Any:
    import yaml  # noqa: PLC0415 - only the tests of one page need it.

    return yaml.safe_load(text)


def yaml_blocks(page: Path) -> list[Any]:
    """Parse the YAML blocks of a page."""
    return [
        _parse_yaml(block)
        for block in re.findall(r"^```yaml\n(.*?)^```", page.read_text("utf-8"), re.DOTALL | re.MULTILINE)
    ]


def _shell_lines(node: object) -> Iterator[str]:
    """Yield the shell lines of a workflow or a job."""
    if isinstance(node, list):
        for item in node:
            yield from _shell_lines(item)
    elif isinstance(node, dict):
        for key, value in node.items():
            if key in {"run", "script", "before_script", "after_script"}:
                for lines in [value] if isinstance(value, str) else value:
                    yield from lines.splitlines()
            else:
                yield from _shell_lines(value)


def shell_split(text: str, folder: Path) -> list[str]:
    """Split a command as bash does in `folder`, expanding globs, braces and quotes."""
    command = ["bash", "-c", f"printf '%s\\0' {text}"]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout.split("\0")[:-1]


# Making a command fast enough.


def nightly_version(words: list[str]) -> list[str]:
    """Return a search with fewer seeds. An `explore` that ends by itself stays as it is."""
    ends_by_itself = words[0] == "explore" and "--time" not in words
    return words if ends_by_itself else _shorten_search(words, explored_seeds=20)


def fast_version(words: list[str]) -> list[str]:
    """Return what CI runs in place of a chaosctl command that takes long or needs real time."""
    name, *arguments = words
    applications = [word for word in arguments if _is_application(word)] if name in {"run", "explore"} else []
    explored = [word for word in arguments if name == "explore" and word.endswith(".toml")]
    services = [file for file in explored if _experiment_contains(file, SERVICE_HEADER)]
    if applications or services:
        return ["validate", *(applications or services)]
    if "--save-baseline" in arguments or "--baseline" in arguments:  # Twenty runs. See tests/search/baselines.
        return ["validate", *(word for word in arguments if not word.startswith("-"))]
    if name == "run" and "--simulate" not in arguments:
        needs_processes = any(
            _experiment_contains(word, "command = ", SERVICE_HEADER) for word in _without_option(arguments, "--junit")
        )
        return ["validate", *arguments] if needs_processes else ["run", "--simulate", *arguments]
    if name == "compare" and _experiment_contains(arguments[0], SERVICE_HEADER):
        # Several runs of servers take minutes. `--vary KEY=A,B` becomes `--set KEY=A`.
        first_values = [word.partition(",")[0] for word in _without_option(arguments, "--seeds")]
        return ["validate", *("--set" if word == "--vary" else word for word in first_values)]
    if name == "test":
        return ["test", "--print", *arguments]
    if name == "explore":  # `--seeds` alone would still try every single fault.
        words = [*words, "--limit", "2"]
    return _shorten_search(words, explored_seeds=2)


def _shorten_search(words: list[str], *, explored_seeds: int) -> list[str]:
    """Return a search with few seeds or schedules, and any other command unchanged."""
    name, *arguments = words
    limits = {"sweep": ("--seeds", "2"), "compare": ("--seeds", "1"), "explore": ("--seeds", str(explored_seeds))}
    if name not in limits:
        return words

    option, limit = limits[name]
    arguments = _without_option(arguments, option)
    for position, word in enumerate(arguments):
        if word == "--vary":  # Two values are enough for a comparison.
            values = arguments[position + 1].split(",")
            arguments[position + 1] = ",".join(values[:2])
    return [name, option, limit, *arguments]


def _without_option(arguments: list[str], option: str) -> list[str]:
    """Return the arguments without an option and its value."""
    if option not in arguments:
        return arguments
    position = arguments.index(option)
    return arguments[:position] + arguments[position + 2 :]


def _is_application(word: str) -> bool:
    return word.endswith(".toml") and _experiment_contains(word, "[system.services")


def _experiment_contains(word: str, *parts: str) -> bool:
    """Return whether a word of a command names an experiment whose text has any of these parts."""
    text = "" if word.startswith("-") or Path(word).is_dir() else find_experiment(word).read_text(encoding="utf-8")
    return any(part in text for part in parts)

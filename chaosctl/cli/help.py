"""All commands, and how `--help` looks: groups, one short line per option, and the exit codes."""

from typing import Any, NamedTuple

import typer
from typer.core import TyperCommand, TyperGroup
from typer.main import get_command

from chaosctl.errors import explained
from chaosctl.registry import load


class Listed(NamedTuple):
    """Where a command is, and what `--help` says about it."""

    place: str
    short_help: str


GROUPS = {
    "Start": {
        "new": Listed("new:new", "Write a commented experiment file."),
        "validate": Listed("validate:validate", "Check experiment files and show when each fault happens."),
        "run": Listed("run:run", "Run experiments. The exit code reports the verdict."),
        "report": Listed("report:report", "Show a run: what happened, metrics and evidence."),
        "list": Listed("listing:list_", "Show experiments, patterns, faults, checks and metrics."),
    },
    "Your own program": {
        "test": Listed("test:try_node", "Test a program that speaks the Maelstrom protocol."),
    },
    "Search for failures": {
        "sweep": Listed("sweep:sweep", "Simulate many seeds. Show failures and the spread of each metric."),
        "explore": Listed("explore:explore", "Try every single fault at every point and message."),
        "shrink": Listed("shrink:shrink", "Find the smallest experiment that still fails."),
        "compare": Listed("compare:compare", "Run variants side by side with the same seeds."),
        "replay": Listed("replay:replay", "Repeat a recorded simulation and compare the results."),
        "check": Listed("check:check", "Check a recorded run or history again."),
    },
}
"""Every command that `--help` shows, in this order."""

COMMANDS = {
    **{name: listed for commands in GROUPS.values() for name, listed in commands.items()},
    "node": Listed("node:node", "Run one node of a pattern on stdin and stdout."),
}

EXIT_CODES = """\
Exit codes:
  0 as expected     1 not as expected, or worse than the baseline
  2 input error     3 run error     4 unknown     130 interrupted"""

SHOWN = {"--help": "Show this help.", "--install-completion": "Install completion for this shell."}
"""Our words for options that Typer adds."""

HIDDEN = "--show-completion"


class Command(TyperCommand):
    """A command whose arguments are explained in its docstring, one paragraph per line."""

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        """Return "[OPTIONS]" and the arguments in capitals."""
        return ["[OPTIONS]", *(_usage(each) for each in self.get_params(ctx) if each.param_type_name == "argument")]

    def format_help_text(self, _ctx: Any, formatter: Any) -> None:
        """Write the docstring."""
        _write_text(self, formatter)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write one line per option."""
        formatter.write("\n")
        _write_options(self, ctx, formatter)

    def format_epilog(self, _ctx: Any, formatter: Any) -> None:
        """Write the exit codes as they are, where a command has them."""
        formatter.write(f"{self.epilog}\n" if self.epilog else "")


class Commands(TyperGroup):
    """All commands, in groups. A command's module is imported when it is called, for most need other packages."""

    def __init__(self, **attributes: Any) -> None:
        super().__init__(**attributes)
        self.commands = {name: Command(name, short_help=listed.short_help) for name, listed in COMMANDS.items()}

    def get_command(self, _ctx: Any, cmd_name: str) -> Any:
        """Return a command with its options; None where there is no such command."""
        if cmd_name not in COMMANDS:
            return None
        place, short_help = COMMANDS[cmd_name]
        program = typer.Typer(add_completion=False, rich_markup_mode=None, pretty_exceptions_enable=False)
        epilog = EXIT_CODES if cmd_name in {"run", "test"} else None
        # Typer itself would end with 1 where a pipe breaks or ends.
        caught = explained(but=(typer.Exit, typer.Abort))(load(f"chaosctl.cli.{place}"))
        program.command(cmd_name, cls=Command, short_help=short_help, epilog=epilog, hidden=cmd_name == "node")(caught)
        return get_command(program)

    def format_help_text(self, _ctx: Any, formatter: Any) -> None:
        """Write the two lines that say what chaosctl does and how to start."""
        _write_text(self, formatter)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the commands before the options."""
        width = max(len(name) for names in GROUPS.values() for name in names)
        for title, names in GROUPS.items():
            formatter.write(f"{title}:\n")
            for name, listed in names.items():
                formatter.write(f"  {name:<{width}}  {listed.short_help}\n")
        _write_options(self, ctx, formatter)


def _usage(argument: Any) -> str:
    name = (argument.name or "").strip("_").upper() + ("..." if argument.nargs == -1 else "")
    return name if argument.required else f"[{name}]"


def _write_text(command: Any, formatter: Any) -> None:
    formatter.write("\n")
    with formatter.indentation():
        for paragraph in (command.help or "").split("\n\n"):
            text = " ".join(paragraph.split())
            if text.startswith("Example: "):  # A command is copied, so it stays on one line.
                formatter.write(f"  {text}\n")
            else:
                formatter.write_text(text)


def _write_options(command: Any, ctx: Any, formatter: Any) -> None:
    rows = []
    for option in command.get_params(ctx):
        if option.param_type_name == "option" and not option.hidden and HIDDEN not in option.opts:
            names = option.get_help_record(ctx)[0]
            rows.append((names, SHOWN.get(option.opts[0], option.help)))
    formatter.write("Options:\n")
    with formatter.indentation():
        formatter.write_dl(rows)

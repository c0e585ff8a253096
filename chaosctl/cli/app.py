"""The Typer application: its global options, the table of commands, and the layout of `--help`.

Importing every command would make `chaosctl --help` slow. So the table has each command's line of help, and its module
is imported only when the command is called. The two classes override Typer's formatting hooks for a more compact page.
Their `Any` parameters are Click's contexts, formatters and options, whose types Typer does not export.
"""

from typing import Annotated, Any, NamedTuple

import typer
from typer.core import TyperCommand, TyperGroup
from typer.main import get_command

from chaosctl import __version__
from chaosctl.support import garbage_collector
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.registry import load


class CommandEntry(NamedTuple):
    """A command's function, as "module:name" within this package, and its line in `--help`."""

    function: str
    short_help: str


COMMAND_GROUPS = {
    "Start": {
        "list": CommandEntry("listing:list_", "A topic: show its experiments, patterns, faults or metrics."),
        "new": CommandEntry("new:new", "A template: write an experiment or a program to start from."),
        "validate": CommandEntry("validate:validate", "An experiment file: report its errors without running it."),
        "preflight": CommandEntry("preflight:preflight", "Your service: try each of its operations, without faults."),
        "play": CommandEntry("play:play", "A built-in cluster: break it by hand in the browser."),
    },
    "Run your service, a real server or a built-in pattern": {
        "run": CommandEntry("run:run", "An experiment: run it once. Exit with 0 if it ends as expected."),
        "sweep": CommandEntry("sweep:sweep", "An experiment: repeat it with many seeds."),
        "explore": CommandEntry("explore:explore", "An experiment: search for bugs with generated faults."),
        "compare": CommandEntry("compare:compare", "Variants of an experiment: run them side by side."),
    },
    "Develop a protocol": {
        "test": CommandEntry("test:try_node", "A Maelstrom node: run it under faults, without an experiment file."),
        "verify": CommandEntry("verify:verify", "A protocol: model-check every interleaving of a few events."),
    },
    "Analyze results": {
        "report": CommandEntry("report:report", "A recorded run: show its timeline, metrics and evidence."),
        "check": CommandEntry("check:check", "A recorded run or Jepsen history: apply the consistency checks."),
        "shrink": CommandEntry("shrink:shrink", "A failed run: find the smallest experiment that still fails."),
        "replay": CommandEntry("replay:replay", "A simulated run: repeat it, and compare the two traces."),
    },
}
"""Every command that `--help` shows, in this order."""

COMMANDS = {
    **{name: entry for commands in COMMAND_GROUPS.values() for name, entry in commands.items()},
    "node": CommandEntry("node:node", "Run one node of a pattern on stdin and stdout."),
}
"""Every command. `--help` leaves out `node`, which only other tools call."""

EXIT_CODES_HELP = """\
Exit codes:
  0 as expected     1 not as expected, or worse than the baseline
  2 input error     3 run error     4 unknown     130 interrupted"""

BUILT_IN_OPTION_HELP = {"--help": "Show this help.", "--install-completion": "Install completion for this shell."}
"""Replaces the help of the options that Typer adds."""

HIDDEN_OPTION = "--show-completion"
"""Typer adds this option too. It still works, but the help leaves it out."""


class LazyCommandGroup(TyperGroup):
    """The top-level group. It imports a command's module only when needed, which keeps startup fast."""

    def __init__(self, **attributes: Any) -> None:
        super().__init__(**attributes)
        # These placeholders only supply names and short help. `get_command` builds the real command.
        self.commands = {name: DocumentedCommand(name, short_help=entry.short_help) for name, entry in COMMANDS.items()}

    def get_command(self, _ctx: Any, cmd_name: str) -> Any:
        """Import and build a command, or return None if the name is unknown."""
        if cmd_name not in COMMANDS:
            return None
        entry = COMMANDS[cmd_name]
        function = load(f"chaosctl.cli.{entry.function}")
        garbage_collector.end_start_up()
        # We convert errors before Typer sees them. It would exit with 1 on EPIPE or EOF, but 1 means a regression.
        with_error_messages = converting_errors(let_through=(typer.Exit, typer.Abort))

        # Typer builds commands only from applications, so we wrap the function in one.
        single_command_app = typer.Typer(add_completion=False, rich_markup_mode=None, pretty_exceptions_enable=False)
        register = single_command_app.command(
            cmd_name,
            cls=DocumentedCommand,
            short_help=entry.short_help,
            epilog=EXIT_CODES_HELP if cmd_name in {"run", "test"} else None,
            hidden=cmd_name == "node",
        )
        register(with_error_messages(function))
        return get_command(single_command_app)

    def format_help_text(self, _ctx: Any, formatter: Any) -> None:
        """Write the two lines that say what chaosctl does and how to start."""
        _write_docstring(self, formatter)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the commands before the options."""
        width = max(len(name) for name in COMMANDS)
        for title, commands in COMMAND_GROUPS.items():
            formatter.write(f"{title}:\n")
            for name, entry in commands.items():
                formatter.write(f"  {name:<{width}}  {entry.short_help}\n")
        _write_options(self, ctx, formatter)


class DocumentedCommand(TyperCommand):
    """A command whose arguments are explained in its docstring, one paragraph per line."""

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        """Return "[OPTIONS]" and the arguments in capitals."""
        arguments = [param for param in self.get_params(ctx) if param.param_type_name == "argument"]
        return ["[OPTIONS]", *map(_usage, arguments)]

    def format_help_text(self, _ctx: Any, formatter: Any) -> None:
        """Write the docstring."""
        _write_docstring(self, formatter)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write one line per option."""
        formatter.write("\n")
        _write_options(self, ctx, formatter)

    def format_epilog(self, _ctx: Any, formatter: Any) -> None:
        """Write the table of exit codes without rewrapping it."""
        formatter.write(f"{self.epilog}\n" if self.epilog else "")


app = typer.Typer(
    name="chaosctl",
    cls=LazyCommandGroup,
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
)


def _show_version(requested: bool) -> None:  # noqa: FBT001 - Typer calls it with the option's value.
    if requested:
        typer.echo(f"chaosctl {__version__}")
        raise typer.Exit


@app.callback()
def main(
    *,
    _version: Annotated[
        bool, typer.Option("--version", is_eager=True, callback=_show_version, help="Show the version.")
    ] = False,
) -> None:
    """Test a distributed system with crashes, partitions and slow messages.

    Start with: chaosctl run raft-election/leader-crash
    """


def _usage(argument: Any) -> str:
    """Return an argument as the usage line shows it: RUN, or [RUNS...] if it is optional and can be repeated."""
    name: str = (argument.name or "").strip("_").upper()
    if argument.nargs == -1:
        name += "..."
    return name if argument.required else f"[{name}]"


def _write_docstring(command: Any, formatter: Any) -> None:
    formatter.write("\n")
    with formatter.indentation():
        for paragraph in (command.help or "").split("\n\n"):
            text = " ".join(paragraph.split())
            if text.startswith("Example: "):  # Users copy the example, so it must stay on one line.
                formatter.write(f"  {text}\n")
            else:
                formatter.write_text(text)


def _write_options(command: Any, ctx: Any, formatter: Any) -> None:
    rows = []
    for option in command.get_params(ctx):
        if option.param_type_name == "option" and not option.hidden and HIDDEN_OPTION not in option.opts:
            names = option.get_help_record(ctx)[0]
            rows.append((names, BUILT_IN_OPTION_HELP.get(option.opts[0], option.help)))
    formatter.write("Options:\n")
    with formatter.indentation():
        formatter.write_dl(rows)

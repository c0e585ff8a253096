"""The Typer application and its global options. The commands are registered in `help.py`."""

from typing import Annotated

import typer

from chaosctl import __version__
from chaosctl.cli.help import LazyCommandGroup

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

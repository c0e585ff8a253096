"""`python -m benchmarks`: run the scripts, and write their rows to docs/performance.md."""

import importlib
from pathlib import Path
from typing import Annotated

import typer

from benchmarks.rows import Size
from benchmarks.table import SCRIPTS, format_heading, format_row, replace_section

PAGE = Path(__file__).parents[1] / "docs" / "performance.md"

app = typer.Typer(add_completion=False, pretty_exceptions_enable=False)


@app.command()
def main(
    scripts: Annotated[list[str] | None, typer.Argument(help="Default: all")] = None,
    size: Annotated[Size, typer.Option(help="Results of the size tiny are only printed.")] = Size.NORMAL,
) -> None:
    """Run benchmarks, and replace their rows in docs/performance.md.

    A missed goal is a result. Only a script that crashes makes this command fail.
    """
    for name in scripts or ():
        if name not in SCRIPTS:
            raise typer.BadParameter(f'no script is called "{name}". Choose from: {", ".join(SCRIPTS)}')
    for name in sorted(scripts or SCRIPTS, key=SCRIPTS.index):
        lines = _run(name, size)
        if size is not Size.TINY:
            PAGE.write_text(replace_section(PAGE.read_text("utf-8"), name, lines), "utf-8")


def _run(name: str, size: Size) -> list[str]:
    """Run a script and return its lines of the page. Each is printed as soon as it is measured."""
    script = importlib.import_module(f"benchmarks.{name}")
    assert script.__doc__, "a script begins with its question"
    lines = [format_heading(name, question=script.__doc__.splitlines()[0], size=size)]
    typer.echo(lines[0])
    for row in script.measure(size):
        lines.append(format_row(row))
        typer.echo(lines[-1])
    return lines


if __name__ == "__main__":
    app()

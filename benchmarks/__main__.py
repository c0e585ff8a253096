"""`python -m benchmarks`: run the scripts, and write their rows to figures.csv and docs/performance.md."""

import importlib
from pathlib import Path
from typing import Annotated

import typer

from benchmarks.figures import SCRIPTS, Figure, current_setup, figure_of, read_figures, write_figures
from benchmarks.page import HEADER, format_page, format_row
from benchmarks.rows import Size

FIGURES = Path(__file__).with_name("figures.csv")
PAGE = Path(__file__).parents[1] / "docs" / "performance.md"

app = typer.Typer(add_completion=False, pretty_exceptions_enable=False)


@app.command()
def main(
    scripts: Annotated[list[str] | None, typer.Argument(help="Default: all")] = None,
    size: Annotated[Size, typer.Option(help="Results of the size tiny are only printed.")] = Size.NORMAL,
    *,
    only_page: Annotated[bool, typer.Option("--only-page", help="Write the page from the stored figures.")] = False,
) -> None:
    """Run benchmarks, and replace their rows in benchmarks/figures.csv and docs/performance.md.

    A missed goal is a result. Only a script that crashes makes this command fail.
    """
    for name in scripts or ():
        if name not in SCRIPTS:
            raise typer.BadParameter(f'no script is called "{name}". Choose from: {", ".join(SCRIPTS)}')
    names = [] if only_page else sorted(scripts or SCRIPTS, key=SCRIPTS.index)
    try:
        for name in names:
            measured = _run(name, size)
            if size is not Size.TINY:
                others = [figure for figure in read_figures(FIGURES) if figure.script != name]
                write_figures(FIGURES, [*others, *measured])
    finally:
        if size is not Size.TINY:  # The scripts before one that crashes keep their new figures.
            PAGE.write_text(format_page(read_figures(FIGURES)), "utf-8")


def _run(name: str, size: Size) -> list[Figure]:
    """Run a script and return its figures. Each is printed as soon as it is measured."""
    script = importlib.import_module(f"benchmarks.{name}")
    assert script.__doc__, "a script begins with its question"
    typer.echo(f"\n{name}: {script.__doc__.splitlines()[0]}\n\n{HEADER}")
    setup = current_setup(size)
    figures = []
    for row in script.measure(size):
        figures.append(figure_of(name, row, setup))
        typer.echo(format_row(figures[-1]))
    return figures


if __name__ == "__main__":
    app()

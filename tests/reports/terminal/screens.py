"""The first screen of a run as text."""

import io

from rich.console import Console

from chaosctl.reports.terminal import screen


def first_screen(run):
    file = io.StringIO()
    screen.render(run, Console(file=file, width=100))
    return file.getvalue()

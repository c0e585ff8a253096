"""The console on which commands print. It is apart from `full.py`, because the first screen needs none of that."""

import sys

from rich.console import Console

from chaosctl.reports.wording.symbols import fall_back_to_ascii


def standard_console() -> Console:
    """Return a console on stdout that replaces the characters which its encoding lacks."""
    fall_back_to_ascii(sys.stdout)
    return Console(highlight=False, emoji=False)

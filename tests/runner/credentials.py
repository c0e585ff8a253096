"""A made-up credential, and the output of a command, which must never contain it."""

from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.support.errors import BadInput

CREDENTIAL = 'made-up/4711 "{key}" and more'
"""A secret with characters that JSON, URLs and templates treat specially."""


def run_command(*words):
    """Return a command's output, followed by its error."""
    result = CliRunner().invoke(app, list(words))
    assert isinstance(result.exception, BadInput | SystemExit | None), result.exception
    return f"{result.output}{result.exception}"

"""Runs a command of the experiment file to its end, such as a migration or a query that prints IDs.

A failure becomes one line for the user, such as "migrate failed with status 1: ERROR: relation exists".
"""

import os
import subprocess
import sys
from collections.abc import Mapping

import msgspec

from chaosctl.experiment.placeholders import PlaceholderValues, fill, fill_text
from chaosctl.services.servers.system import Refused


class Command(msgspec.Struct, frozen=True):
    """A program that runs to its end. Errors call it `name`."""

    name: str
    words: list[str]
    """The program and its arguments, with placeholders."""
    folder: str | None
    environment: Mapping[str, str]
    timeout_s: float

    def run(self, values: PlaceholderValues) -> str:
        """Fill in the placeholders, and return what the program prints. Raises Refused if it fails.

        Its stderr goes to this node's log.
        """
        variables = {name: fill_text(text, values) for name, text in self.environment.items()}
        try:
            result = subprocess.run(
                [fill_text(word, values) for word in self.words],
                cwd=fill(self.folder, values),
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                errors="replace",
                timeout=self.timeout_s,
                check=False,
            )
        except subprocess.TimeoutExpired as error:
            raise Refused(f"{self.name} did not end within {self.timeout_s:g} s.") from error
        except OSError as error:
            raise Refused(f"{self.name} cannot start: {error.strerror}.") from error

        sys.stderr.write(result.stderr)
        if result.returncode:
            why = _last_error(result.stdout + result.stderr)
            raise Refused(f"{self.name} failed with status {result.returncode}: {why}")
        return result.stdout


def _last_error(output: str) -> str:
    """Return the last line that names an error, or else the last line. Indented lines belong to a stack trace."""
    lines = output.strip().splitlines()
    for line in reversed(lines):
        if "error" in line.lower() and not line.startswith(" "):
            return line
    return lines[-1] if lines else "no output"

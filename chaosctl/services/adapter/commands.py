"""Fills in the placeholders of the commands that an experiment file gives for a program.

    start = ["./mine", "--listen", "{listen:7000}", "--join {peer:7000}"]

`service_programs.py` starts the programs that keep running. This module runs only the commands that finish, such as a
migration or a query, as an `ExternalCommand`.
"""

import os
import re
import subprocess
import sys
from collections.abc import Mapping

import msgspec

from chaosctl.experiment.placeholders import PlaceholderValues, fill, fill_text, placeholders
from chaosctl.services.servers.system import Rejected, ServerNode

ABSOLUTE_PATH = re.compile(r"(?<![\w}./])/+([\w.@-]+/[\w./@-]+)")
"""Finds the path in `--db=/var/app.db` and `sqlite:////var/app.db`, but not `{data}/a/b`, or `/tmp` alone."""


def node_values(node: ServerNode, member_template: str) -> dict[str, object]:
    """Return the values of the placeholders by which `start` and requests refer to nodes, except `{peer}`.

    On n1 of three nodes, for a service that uses the port 7000:

        {name}, {number}, {data}   n1, 1, and its data folder
        {listen:7000}              the address at which n1 listens; {port:7000} is only its port number
        {self:7000}                the address through which others reach n1
        {members:7000}             those addresses of n1, n2 and n3, with commas; {peers:7000} leaves out n1
        {peer:7000}                repeats its argument of `start` for n2 and for n3

    The `member` template says how `{members}`, `{peers}` and `{peer}` write a node, such as
    "{name}=http://{address}".

    A node has two addresses because faults need a place to act: a proxy may sit between `{self}` and `{listen}`.
    """
    values = {"data": node.folder, "name": node.name, "number": node.number_of(node.name)}
    for port in node.listening:
        members = {name: _format_member(member_template, node, name, port) for name in node.names}
        values |= {
            f"listen:{port}": node.listen(port),
            f"port:{port}": node.listen_address(port).port,
            f"self:{port}": node.address(port),
            f"members:{port}": ",".join(members.values()),
            f"peers:{port}": ",".join(members[peer] for peer in node.peers),
        }
    return values


def fill_command(templates: list[str], values: PlaceholderValues, node: ServerNode, member_template: str) -> list[str]:
    """Return the arguments of a command, with values in place of the placeholders.

    A template usually gives one argument, even if it has spaces. A template with `{peer}` is split into words and
    repeated for each other node. On n1, "--join {peer:7000}" gives "--join", n2's address, "--join", n3's address.
    """
    arguments = []
    for template in templates:
        if not any(match["word"] == "peer" for match in placeholders(template)):
            arguments.append(fill_text(template, values))
            continue
        for peer in node.peers:
            peer_values = {f"peer:{port}": _format_member(member_template, node, peer, port) for port in node.listening}
            arguments += [fill_text(word, {**values, **peer_values}) for word in template.split()]
    return arguments


class ExternalCommand(msgspec.Struct, frozen=True):
    """A program that runs to its end. Errors call it `name`.

    A failure becomes one line for the user, such as "migrate failed with status 1: ERROR: relation exists".
    """

    name: str
    words: list[str]
    """The program and its arguments, with placeholders."""
    folder: str | None
    environment: Mapping[str, str]
    timeout_s: float

    def run(self, values: PlaceholderValues) -> str:
        """Fill in the placeholders, and return what the program prints. Raises Rejected if it fails.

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
            raise Rejected(f"{self.name} did not finish within {self.timeout_s:g} s.") from error
        except OSError as error:
            raise Rejected(f"{self.name} cannot start: {error.strerror}.") from error

        sys.stderr.write(result.stderr)
        if result.returncode:
            why = _last_error(result.stdout + result.stderr)
            raise Rejected(f"{self.name} failed with status {result.returncode}: {why}")
        return result.stdout


def _format_member(template: str, node: ServerNode, member: str, port: int) -> str:
    """Return how the `member` template writes the node `member`, such as "n2=http://127.0.0.1:41002"."""
    values = {"name": member, "number": node.number_of(member), "address": node.address(port, member)}
    return fill_text(template, values)


def _last_error(output: str) -> str:
    """Return the last line that names an error, or else the last line. Indented lines belong to a stack trace."""
    lines = output.strip().splitlines()
    for line in reversed(lines):
        if "error" in line.lower() and not line.startswith(" "):
            return line
    return lines[-1] if lines else "no output"

"""A Maelstrom program as the subject: the user's command, which speaks the protocol of nodes itself."""

from pathlib import Path

from chaosctl.runner.subjects.subject import Subject


class ProgramSubject(Subject):
    """`system.command`."""

    def why_not_simulated(self, file: Path) -> str:
        return "system.command: your own node cannot be simulated. Use `chaosctl run` without --simulate."

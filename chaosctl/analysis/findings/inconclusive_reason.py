"""A reason why a run proves nothing. `inconclusive.py` collects them."""

from typing import NamedTuple

from chaosctl.recording.files.verdict_document import Advice, Reason

BUSY_MACHINE = "busy-machine"
"""The cause of a gap that the delays of the machine explain."""


class CoverageGap(NamedTuple):
    """A reason why a run proves nothing. Runs with the same gap share its `cause`; `text` has this run's details."""

    cause: str
    reason: str
    """One sentence, which is the claim of the verdict."""
    advice: Advice | None = None
    detail: str = ""
    depends_on_timing: bool = True
    """Whether an idle machine might have closed the gap. It cannot fill an empty data directory, for example."""

    def as_reason(self) -> Reason:
        return Reason(self.reason, self.detail, self.advice.text if self.advice else "")

    @property
    def text(self) -> str:
        """The reason, followed by its detail and the advice."""
        return self.as_reason().text

    @property
    def settings(self) -> tuple[str, ...]:
        """The arguments of `--set` that follow the advice."""
        return self.advice.settings if self.advice else ()

    @property
    def disturbance(self) -> str:
        """The text if it is about a busy machine, and otherwise empty."""
        return self.text if self.cause == BUSY_MACHINE else ""

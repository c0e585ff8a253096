"""The characters that text reports draw with, in Unicode and in an ASCII fallback.

    UNICODE   ✓ ✗   ··██▂__▆██
    ASCII     + x   ..##2008##

These are two verdicts, and availability over time: the percentage of operations that succeeded in time.
"""

import codecs
import io
from collections.abc import Mapping
from dataclasses import dataclass

from chaosctl.support.text import can_encode


@dataclass(frozen=True)
class Symbols:
    """A character set for verdicts and timelines."""

    verdicts: dict[str, str]
    """The sign for pass, fail and unknown."""
    levels: str
    """Availability, from just above 0 up to 100 %."""
    outage: str
    """No operation succeeded."""
    idle: str
    """No operation was due."""
    fault: str
    """A fault is active."""
    separator: str
    ellipsis: str
    replacements: Mapping[int, int | str]
    """For `str.translate`: what stands for each sign of a text that was written in Unicode."""

    def spell(self, text: str) -> str:
        """Return a text with the signs of this character set."""
        return text.translate(self.replacements)

    def level(self, share: float | None) -> str:
        """Return the symbol for an availability from 0 to 1. `share` is None if the clients had nothing to send.

        The highest level is reserved for exactly 100 %, so that a single failed operation stays visible.
        """
        if share is None:
            return self.idle
        if share <= 0:
            return self.outage
        if share >= 1:
            return self.levels[-1]
        partial_levels = self.levels[:-1]
        return partial_levels[int(share * len(partial_levels))]


UNICODE = Symbols(
    verdicts={"pass": "✓", "fail": "✗", "unknown": "?"},
    levels="▁▂▃▄▅▆▇█",
    outage="_",
    idle="·",
    fault="━",
    separator="·",
    ellipsis="…",
    replacements={},
)

ASCII = Symbols(
    verdicts={"pass": "+", "fail": "x", "unknown": "?"},
    levels="123456789#",
    outage="0",
    idle=".",
    fault="=",
    separator="-",
    ellipsis="...",
    replacements={
        **str.maketrans("│┃┊├┤┼─◄►●‖✗⋮╏", "|H:+++-<>*=x:#"),
        **str.maketrans("✓·━▁▂▃▄▅▆▇█▲✕╫–×", "+.=1234567#^x|-*"),
        ord("≥"): ">=",
        ord("→"): "->",
        ord("↛"): "-/>",
        ord("…"): "...",
    },
)


def symbols_for(encoding: str) -> Symbols:
    """Return UNICODE if the encoding supports it, otherwise ASCII."""
    all_characters = "".join(str(part) for part in vars(UNICODE).values())
    return UNICODE if can_encode(all_characters, encoding) else ASCII


def fall_back_to_ascii(stream: object) -> None:
    """Let a text stream spell in ASCII what its encoding lacks, so that it never raises.

    What is no sign of ours, such as a name in Chinese, gets its escape sequence.
    """
    codecs.register_error(__name__, _spell_in_ascii)
    if isinstance(stream, io.TextIOWrapper):
        stream.reconfigure(errors=__name__)


def _spell_in_ascii(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeEncodeError), "only output has this handler"
    spelled = ASCII.spell(error.object[error.start : error.end])
    return spelled.encode("ascii", "backslashreplace").decode(), error.end

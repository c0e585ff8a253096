"""The characters that text reports draw with, in Unicode and in an ASCII fallback."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Symbols:
    """A character set for verdicts and timelines."""

    verdicts: dict[str, str]
    levels: str
    """Availability, from just above 0 up to 100 %."""
    none: str
    """No operation succeeded."""
    nothing: str
    """No operation was due."""
    held: str
    """A fault is active."""
    leads: str
    several_lead: str
    rule: str
    arrow: str

    def level(self, share: float | None) -> str:
        """Return the symbol for an availability. The highest level is reserved for exactly 100 %."""
        if share is None:
            return self.nothing
        if share <= 0:
            return self.none
        return self.levels[-1] if share >= 1 else self.levels[int(share * (len(self.levels) - 1))]


UNICODE = Symbols(
    verdicts={"pass": "✓", "fail": "✗", "unknown": "?"},
    levels="▁▂▃▄▅▆▇█",
    none="_",
    nothing="·",
    held="█",
    leads="─",
    several_lead="═",
    rule="─",
    arrow="→",
)

ASCII = Symbols(
    verdicts={"pass": "+", "fail": "x", "unknown": "?"},
    levels="123456789#",
    none="0",
    nothing=".",
    held="#",
    leads="-",
    several_lead="=",
    rule="-",
    arrow="->",
)


def symbols_for(encoding: str) -> Symbols:
    """Return UNICODE if the encoding supports it, otherwise ASCII."""
    signs = "".join(str(part) for part in vars(UNICODE).values())
    try:
        signs.encode(encoding)
    except (UnicodeEncodeError, LookupError):
        return ASCII
    return UNICODE

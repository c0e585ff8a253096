"""Units of time. Clocks and recordings count whole nanoseconds, while experiment files and reports use seconds."""

from decimal import Decimal

NS_PER_MS = 1_000_000
MS_PER_S = 1000
S_PER_MINUTE = 60
S_PER_HOUR = 3600
NS_PER_S = 1_000_000_000

END_OF_TIME = 2**62
"""Stands for the time, or the index in the history, of something that did not happen. It sorts after all real ones."""


def to_ns(seconds: float) -> int:
    """Convert seconds to whole nanoseconds."""
    return round(seconds * NS_PER_S)


def duration_words(seconds: float, digits: int = 6) -> str:
    """Return a duration for people to read: "50 ms", "78.3 s", "18 min" or "2 h". TOML has its own spelling.

    Minutes and hours are whole, because "1.305 min" makes the reader calculate. A measured time needs only a few
    significant `digits`, but no digit before the point is dropped, and there is never an exponent.
    """
    for unit, unit_s in (("h", S_PER_HOUR), ("min", S_PER_MINUTE)):
        if seconds >= 2 * S_PER_MINUTE and seconds % unit_s == 0:
            return f"{seconds / unit_s:,.0f} {unit}"
    amount, unit = (seconds * MS_PER_S, "ms") if 0 < abs(seconds) < 1 else (seconds, "s")
    significant = max(digits, len(str(int(abs(amount)))))
    return f"{Decimal(f'{amount:.{significant}g}'):,f} {unit}"


def round_rate(per_s: float) -> float:
    """Return a rate with two significant digits, as one would write it into a file."""
    return float(f"{per_s:.2g}")

"""An audit of the page that a browser shows: can all of its text be read?

    with screen(browser, 390, "dark"):
        assert flaws(browser) == []

The audit measures what is drawn, so it also finds text that a scaled picture has shrunk. legibility.js measures.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Literal, NamedTuple

WIDTHS = (390, 640, 1280)
"""A phone, half a laptop's screen, and all of it."""

THEMES = ("light", "dark")

Kind = Literal["small", "sideways", "clipped", "broken", "overlapping", "faint"]
"""
small        Text is drawn smaller than 11 px.
sideways     The page is wider than the screen.
clipped      A box hides text without a sign. Signs are an ellipsis, a shadow at the edge of what scrolls
             (`background-attachment: local`), and a visible note that the box names in `aria-describedby`.
             A scroll bar is none, because phones and Macs hide it.
broken       A line ends within a word.
overlapping  Two texts cover each other.
faint        Text has less contrast than 4.5 to 1, which WCAG 2 asks for at level AA.
"""


class Flaw(NamedTuple):
    kind: Kind
    where: str


def flaws(browser: Any, *, ignore: Collection[Kind] = ()) -> list[Flaw]:
    """Return what makes the page hard to read, as it is now. Closed folds are not looked into."""
    script = Path(__file__).with_suffix(".js").read_text(encoding="utf-8")
    found = [Flaw(*each) for each in browser.execute_script(script)]
    return [flaw for flaw in dict.fromkeys(found) if flaw.kind not in ignore]


@contextmanager
def screen(browser: Any, width: int, theme: str = "light", *, height: int = 800) -> Iterator[None]:
    """Give the browser a screen of this size and theme. An open page has adapted to it when the block starts."""
    metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
    features = [{"name": "prefers-color-scheme", "value": theme}]
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
    browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})
    try:
        # A page learns of its new size in one frame, and has drawn its answer in the next.
        browser.execute_async_script("requestAnimationFrame(() => requestAnimationFrame(arguments[0]))")
        yield
    finally:
        browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": []})
        browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})

"""The colours, the text and the frame of the self-contained SVG drawings of lanes.py and cycle.py.

A drawing stands in a run's page, and `check` saves it as a file. In the page it follows the reader's theme.
"""

from collections.abc import Sequence
from html import escape
from typing import NamedTuple

from chaosctl.support.text import printable

MAX_TEXT_CHARS = 150


class Colour(NamedTuple):
    """A variable of templates/page.css, and the value to use where there is no page."""

    variable: str
    fallback: str


GROUND = Colour("--ground", "#ffffff")
PANEL = Colour("--panel", "#f1f3f4")
INK = Colour("--ink", "#1b1b1f")
FAINT = Colour("--faint", "#5c6068")
FAIL = Colour("--fail", "#b3261e")
FAIL_GROUND = Colour("--fail-ground", "#fde4e1")
FAULT = Colour("--fault", "#6a4fb3")
ACCENT = Colour("--accent", "#00736b")
OLIVE = Colour("--olive", "#647a0b")


def paint(**colours: Colour) -> str:
    """Return the attributes that give an element its `fill` or `stroke`.

    Each colour is also a plain attribute, for viewers that know no CSS variables.
    """
    plain = [f'{part}="{colour.fallback}"' for part, colour in colours.items()]
    themed = [f"{part}: var({colour.variable}, {colour.fallback})" for part, colour in colours.items()]
    return f'{" ".join(plain)} style="{"; ".join(themed)}"'


def svg_picture(width: int, height: int, parts: Sequence[str]) -> str:
    """Return a picture of these elements, with a background of its own."""
    size = f'width="{width}" height="{height}"'
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {width} {height}" font-family="sans-serif" '
        f'font-size="12" role="img"><rect class="background" {size} {paint(fill=GROUND)}/>{"".join(parts)}</svg>'
    )


def svg_text(
    x: int, y: int, text: str, *, limit: int = MAX_TEXT_CHARS, colour: Colour = INK, weight: str = "normal"
) -> str:
    return f'<text x="{x}" y="{y}" {paint(fill=colour)} font-weight="{weight}">{escape(printable(text, limit))}</text>'

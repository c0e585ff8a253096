"""Record the animation of the README: a split brain, played on the real page of `chaosctl play`.

    python scripts/record_play.py

The script needs Chromium (`make browser`).
"""

import io
import sys
import tempfile
import time
from contextlib import chdir

from draw_report import FOLDER, ROOT, open_browser
from PIL import Image

sys.path.insert(0, str(ROOT))
from tests.play.player import Page, playing

ANIMATION = FOLDER / "play.gif"
SCREEN = {"width": 1180, "height": 740, "deviceScaleFactor": 1, "mobile": False}
MAX_BYTES = 2_000_000
COLOURS = 64

FRAME_MS = 100
PAUSE_MS = 900
SLOWDOWN = 5
"""The game runs this much slower than the animation, so that the screenshots can keep up."""


def main() -> None:
    """Play the game, and save its frames."""
    frames: list[tuple[Image.Image, int]] = []
    with open_browser() as browser, tempfile.TemporaryDirectory() as folder, chdir(folder):

        def keep(length_ms: int) -> None:
            frames.append((Image.open(io.BytesIO(browser.get_screenshot_as_png())).convert("RGB"), length_ms))

        def film(seconds: float) -> None:
            for _ in range(round(seconds * 1000 / FRAME_MS)):
                next_s = time.monotonic() + SLOWDOWN * FRAME_MS / 1000
                keep(FRAME_MS)
                time.sleep(max(0, next_s - time.monotonic()))

        browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", SCREEN)
        with playing("split-brain") as player:
            page = Page(browser, player)
            page.click('#speed [value="0.01"]')
            film(2)
            for node in ("n5", "n1"):
                page.click(f'[data-node="{node}"] .name')
                keep(PAUSE_MS)
            page.move("split")
            film(9)
            page.wait_for_text("#alarm.is-raised", "Split brain")
            page.wait_for_text("#forecast", "FAIL")
            keep(3 * PAUSE_MS)

    palette = frames[-1][0].quantize(COLOURS, Image.Quantize.FASTOCTREE)  # With one palette, only what moves is stored.
    first, *others = (image.quantize(palette=palette, dither=Image.Dither.NONE) for image, _length_ms in frames)
    first.save(ANIMATION, save_all=True, append_images=others, duration=[ms for _image, ms in frames], loop=0)
    assert ANIMATION.stat().st_size < MAX_BYTES, "the README would load too slowly"


if __name__ == "__main__":
    main()

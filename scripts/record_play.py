"""Record the animation of the README: a split brain and its cure, played on the real page of `chaosctl play`.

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
from tests.play.player import Page, playing, wait_for

ANIMATION = FOLDER / "play.gif"
SCREEN = {"width": 1366, "height": 768, "deviceScaleFactor": 1, "mobile": False}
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

        def choose(*nodes: str) -> None:
            for node in nodes:
                page.click(f'[data-node="{node}"] .name')
                keep(PAUSE_MS)

        browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", SCREEN)
        with playing("split-brain") as player:
            page = Page(browser, player)
            wait_for(lambda: page.texts(".node.leader"))
            page.speed(0.01)
            film(1)
            choose("n1", "n2")
            page.move("split")
            page.speed(0.05)
            while not page.texts("#alarm.is-raised"):
                film(FRAME_MS / 1000)
            page.speed(0.01)
            for node, amount in (("n2", 100), ("n5", 100)):
                page.send("withdraw", node, amount)
                while f"{node}: withdraw {amount} → ok" not in page.texts("#told")[0]:
                    film(FRAME_MS / 1000)
                keep(2 * PAUSE_MS)
            page.wait_for_text("#goal", "Challenge met")
            page.wait_for_text("#forecast", "FAIL")
            keep(5 * PAUSE_MS)
            page.cure("with the majority rule")
            keep(7 * PAUSE_MS)

    palette = frames[-2][0].quantize(COLOURS, Image.Quantize.FASTOCTREE)  # With one palette, only what moves is stored.
    first, *others = (image.quantize(palette=palette, dither=Image.Dither.NONE) for image, _length_ms in frames)
    first.save(ANIMATION, save_all=True, append_images=others, duration=[ms for _image, ms in frames], loop=0)
    assert ANIMATION.stat().st_size < MAX_BYTES, "the README would load too slowly"


if __name__ == "__main__":
    main()

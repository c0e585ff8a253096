"""Whatever a player does on the page, the saved file gets the verdict that the banner has promised."""

import random

import pytest

from chaosctl import api
from tests.play.hints import HINTS
from tests.play.player import Page, playing, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("no_errors_in_the_console")]


class RandomPlayer:
    """Plays with time stopped, so that the speed of the machine does not change what it does."""

    def __init__(self, page, seed):
        self.page = page
        self.chance = random.Random(seed)

    def play(self, rounds):
        deeds = [self.move, self.move, self.send, self.go_back, self.undo, self.reload, self.switch_design, self.drop]
        for deed in self.chance.sample(deeds * rounds, len(deeds) * rounds):
            deed()
            self.settle()

    def settle(self):
        """Wait until the server has obeyed each click, and the page shows the outcome. Return the frame."""
        self.page.browser.execute_script("return lastPost")
        frame = wait_for(lambda: (frame := self.page.player.frame())["picture"] and frame)
        self.page.wait_for_text("#clock", "s$")
        script = "return [frame.now_ns, frame.changes, frame.comparison, frame.waits_for]"
        state = [frame["now_ns"], frame["changes"], frame["comparison"], ""]
        wait_for(lambda: self.page.browser.execute_script(script) == state)
        return frame

    def wait_for_verdict(self):
        """Return the verdict of the banner, once it is that of this moment."""
        frame = self.settle()
        judged_ns = min(frame["now_ns"], frame["comparison"]["left_at_ns"]) if frame["comparison"] else frame["now_ns"]
        wait_for(lambda: self.page.browser.execute_script("return frame.forecast?.time_ns") == judged_ns)
        return self.page.wait_for_text("#forecast b", "PASS|FAIL|UNKNOWN")[0].lower()

    def move(self):
        self._press(self.chance.choice("cprsilxhad"), nodes=self.chance.choice([1, 1, 2]))

    def send(self):
        self._press("e", nodes=1)

    def go_back(self):
        self.page.press("b" * self.chance.choice([1, 5, 40]))

    def undo(self):
        self.page.press("u")

    def reload(self):
        self.page.browser.refresh()

    def drop(self):
        """Drop moves, and get them back."""
        before = self._back_to_the_game()
        self.page.click("#load")
        if self.settle()["changes"] > before["changes"]:
            self.undo()
        after = self.settle()
        for key in ("now_ns", "faults", "has_load", "has_requests", "later_moves"):
            assert after[key] == before[key]

    def switch_design(self):
        if not self.settle()["has_moves"]:
            return
        self.wait_for_verdict()
        if remedies := self.settle()["remedies"]:
            self.page.cure(self.chance.choice(remedies))

    def _back_to_the_game(self):
        if self.settle()["comparison"]:
            self.page.click("#close-cure")
        return self.settle()

    def _press(self, key, nodes):
        frame = self._back_to_the_game()
        numbers = self.chance.sample(range(1, len(frame["picture"]["nodes"]) + 1), nodes)
        self.page.press("\ue00c" + "".join(map(str, numbers)) + key)  # Escape forgets the nodes of a refused move.
        self.settle()
        self.page.press("n" * self.chance.choice([0, 3, 20]))


@pytest.mark.conformance
@pytest.mark.parametrize(("rounds", "ends_in_other_design"), [(1, True), (2, False)])
@pytest.mark.parametrize("pattern", HINTS)
def test_the_saved_file_has_the_verdict_of_the_banner(pattern, rounds, ends_in_other_design, browser):
    with playing(pattern) as player:
        page = Page(browser, player)
        page.click("#all-moves")
        page.follow(HINTS[pattern].steps)  # Random moves alone would hardly make two designs differ.
        someone = RandomPlayer(page, f"{pattern} {rounds}")
        someone.play(rounds)
        while not someone.settle()["has_moves"]:
            someone.move()
        if ends_in_other_design:
            someone.switch_design()
        elif someone.settle()["comparison"]:
            page.click("#remedies button")
        promised = someone.wait_for_verdict()

        is_in_the_past = player.frame()["later_moves"]
        page.click("#finish")
        if is_in_the_past:
            wait_for(lambda: page.has_focus("#keep-later"))
            page.click("#finish-here")
        shown = page.wait_for_text("#result-verdict", "PASS|FAIL|UNKNOWN")[0].lower()
        player.result()
    assert api.run(f"{pattern}-played.toml", simulate=True).verdict == shown == promised

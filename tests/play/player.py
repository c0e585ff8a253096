"""Starts `chaosctl play` as a user does, and plays it through HTTP or through the page."""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from urllib.request import ProxyHandler, Request, build_opener

EXAMPLES = Path(__file__).parents[2] / "examples"
PATIENCE_S = 120
TAB = "\ue004"
MAX_TAB_STOPS = 200
SELECT_ALL = "\ue009a\ue000"  # WebDriver's keys: Ctrl-A, and then release Ctrl.


def wait_for(condition: Callable[[], Any]) -> Any:
    """Return the first true result of a function."""
    deadline_s = time.monotonic() + PATIENCE_S
    while not (result := condition()):
        assert time.monotonic() < deadline_s, "it did not happen"
        time.sleep(0.03)
    return result


class Player:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        assert process.stderr, "it is a pipe"
        said = ""
        while not (address := re.search(r"Play at (\S+)", said)):
            line = process.stderr.readline()
            assert line, said
            said += line
        self.address = address[1]

    def request(self, name: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
        """Return the body of the answer. Raises HTTPError."""
        own_origin = {"Origin": f"http://{urlsplit(self.address).netloc}"}
        data = None if body is None else json.dumps(body).encode()
        request = Request(self.address + name, data, own_origin if headers is None else headers)  # noqa: S310 - HTTP.
        with build_opener(ProxyHandler({})).open(request, timeout=PATIENCE_S) as answer:
            return answer.read()

    def frame(self) -> Any:
        return json.loads(self.request("frame"))

    def post(self, path: str, /, **body: object) -> Any:
        """Return why it is refused, or ""."""
        return json.loads(self.request(path, body))["refused"]

    def picture(self) -> Any:
        return wait_for(lambda: self.frame()["picture"])

    def wait_until_served(self) -> None:
        wait_for(lambda: any(is_served for *_, is_served in self.picture()["outcomes"]))

    def result(self) -> tuple[int, str]:
        """Wait for the end. Return the exit code and the report."""
        stdout, stderr = self.process.communicate(timeout=PATIENCE_S)
        assert "Traceback" not in stderr, stderr
        return self.process.returncode, " ".join((stdout + stderr).split())


@contextmanager
def playing(*arguments: str, program: Sequence[str | Path] = (sys.executable, "-m", "chaosctl")) -> Iterator[Player]:
    """Yield a `Player` of a new game in the current folder."""
    command = [*program, "play", *arguments]
    environment = os.environ | {"BROWSER": "true", "NO_COLOR": "1"}  # `true` opens nothing.
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=environment
    ) as process:
        try:
            yield Player(process)
        finally:
            process.kill()


class Page:
    """The page of a game in Selenium's browser."""

    def __init__(self, browser: Any, player: Player) -> None:
        self.browser = browser
        browser.get(player.address)
        self.player = player
        if player.frame()["has_load"]:
            player.wait_until_served()
        wait_for(lambda: self.texts(".node") and self.texts("#told p"))

    def follow(self, steps: Sequence[Any]) -> None:
        """Play the steps of a hint, with time stopped for each move."""
        self.speed(0.2)
        self.toggle_time()
        leaders = self.texts(".node.leader .name")
        for step in steps:
            if isinstance(step, int):
                self._run_for(step)
                continue
            nodes = leaders if step.nodes == ["leader"] else step.nodes
            match step.value:
                case None:
                    self.move(step.action, *nodes)
                case dict():
                    self.send(step.name, *nodes, *step.value.values())
                case list():
                    self.send(step.name, *nodes, *step.value)
                case _:
                    self.send(step.name, *nodes, step.value)

    def toggle_time(self) -> None:
        was_paused = self.player.frame()["is_paused"]
        self.click("#pause")
        wait_for(lambda: self.player.frame()["is_paused"] != was_paused)

    def run_until(self, condition: Callable[[], Any]) -> None:
        """Let time run until a condition holds, even if the game pauses because its challenge is met."""

        def resume_and_test() -> Any:
            if self.player.frame()["is_paused"]:
                self.player.post("time", action="pause")
            return condition()

        wait_for(resume_and_test)

    def _run_for(self, length_ms: int) -> None:
        """Let exactly this time pass, however late the click comes that stops it."""
        end_ns = self.player.frame()["now_ns"] + length_ms * 10**6
        self.run_until(lambda: self.player.frame()["now_ns"] >= end_ns)
        self.player.post("time", action="stop", value=end_ns / 1e9)

    def click(self, *selectors: str) -> None:
        for selector in selectors:
            self.browser.find_element("css selector", selector).click()

    def move(self, action: str, *nodes: str) -> None:
        self._choose_and_click(nodes, f'[data-move="{action}"]')

    def send(self, operation: str, node: str, *values: object) -> None:
        """Send an operation, with the page's example unless there are `values`."""
        self.click(f'#operations [value="{operation}"]')
        wait_for(lambda: self.browser.find_elements("css selector", f'#value[data-name="{operation}"]'))
        for number, value in enumerate(values):
            field = self.browser.find_elements("css selector", "#value input")[number]
            field.click()
            field.send_keys(SELECT_ALL, str(value))
        self._choose_and_click([node], "#send")

    def _choose_and_click(self, nodes: Sequence[str], button: str) -> None:
        for node in nodes:  # A click at a position would miss a node that is just moving to its side of a partition.
            element = self.browser.find_element("css selector", f'[data-node="{node}"] .name')
            self.browser.execute_script("arguments[0].dispatchEvent(new Event('click', { bubbles: true }))", element)
        self.click(button)
        wait_for(lambda: not self.texts('[aria-pressed="true"]') or self.texts(".is-refusal"))

    def speed(self, factor: float) -> None:
        self.click(f'#speed [value="{factor:g}"]')

    def cure(self, remedy: str) -> dict[str, tuple[str, str]]:
        """Try a remedy, and return both results by their label."""
        wait_for(lambda: remedy in self.texts("#remedies button"))
        self.click(f"#remedies button:nth-of-type({self.texts('#remedies button').index(remedy) + 1})")
        self.wait_for_text("#comparison th", re.escape(remedy))
        cells = self.texts("#comparison :is(th, td)")
        return {label: (played, cured) for label, played, cured in zip(*[iter(cells)] * 3, strict=True)}

    def press(self, key: str) -> None:
        self.browser.find_element("tag name", "body").send_keys(key)

    def type(self, *keys: str) -> None:
        """Press keys at whatever has the focus."""
        from selenium.webdriver import ActionChains  # noqa: PLC0415 - slow to import.

        ActionChains(self.browser).send_keys(*keys).perform()

    def has_focus(self, selector: str) -> Any:
        return self.browser.execute_script("return document.activeElement.matches(arguments[0])", selector)

    def tab_to(self, selector: str) -> None:
        for _ in range(MAX_TAB_STOPS):
            if self.has_focus(selector):
                return
            self.type(TAB)
        raise AssertionError(f"the Tab key does not reach {selector}")

    def texts(self, selector: str) -> Any:
        script = "return [...document.querySelectorAll(arguments[0])].map((each) => each.textContent)"
        return self.browser.execute_script(script, selector)

    def wait_for_text(self, selector: str, pattern: str) -> Any:
        """Return the first match in these elements, as soon as there is one."""
        return wait_for(lambda: re.search(pattern, "\n".join(self.texts(selector))))

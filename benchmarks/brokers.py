"""Redis as a message broker: start time, and acknowledged messages per second for each sync setting.

One connection publishes one message at a time, as a relay does. Then Redis is killed and restarted, and the connection
consumes the messages that survived. Ratios compare with the default setting, which answers without a sync.
"""

import statistics
import subprocess
import tempfile
import time
from functools import partial
from pathlib import Path

from measuring import Row, conclude, interleave, options, ratios

from chaosctl.backends.launch import is_serving, server
from chaosctl.backends.redis import RedisStreams
from chaosctl.node.pattern import BrokerSync
from chaosctl.systems.system import System, load_system

CHOICES: tuple[BrokerSync, ...] = ("default", "everysec", "always")
MESSAGES = 500
PAYLOAD = b"x" * 200
QUEUE = "n2"

MAX_SYNCED_RATIO = 0.5
"""A broker that syncs before it answers is at most half as fast as one that does not; else it does not sync."""


class Measured:
    """One kind of broker, and what its rounds measured (s)."""

    def __init__(self, choice: BrokerSync) -> None:
        self.choice = choice
        self.name = f"redis, {choice}"
        self.seen: dict[str, list[float]] = {"start": [], "kill": [], "again": [], "consume": []}

    def publish(self) -> float:
        """Return the messages per second that it acknowledged; measures the rest beside it."""
        with tempfile.TemporaryDirectory() as place:
            folder = Path(place) / "data"
            broker = server("redis", folder, str(folder), sync=self.choice)
            client = RedisStreams(str(folder))
            begun = time.perf_counter()
            process = self._start(broker, folder)
            self.seen["start"].append(time.perf_counter() - begun)
            try:
                raw = client.connect()
                client.open(raw, QUEUE)
                begun = time.perf_counter()
                for number in range(MESSAGES):
                    client.publish(raw, QUEUE, f"m{number}", PAYLOAD)
                rate = MESSAGES / (time.perf_counter() - begun)
                self._kill(process)
                begun = time.perf_counter()
                process = self._start(broker, folder)
                self.seen["again"].append(time.perf_counter() - begun)
                self._consume(client)
            finally:
                process.kill()
                process.wait()
        return rate

    def _start(self, broker: System, folder: Path) -> subprocess.Popen[bytes]:
        (words,) = broker.start()
        process = subprocess.Popen(words, cwd=folder, stderr=subprocess.DEVNULL)
        while not is_serving(broker):
            time.sleep(0.001)
        return process

    def _kill(self, process: subprocess.Popen[bytes]) -> None:
        begun = time.perf_counter()
        process.kill()
        process.wait()
        self.seen["kill"].append(time.perf_counter() - begun)

    def _consume(self, client: RedisStreams) -> None:
        """Consume what is left; a broker that forgot it has nothing to show here."""
        raw = client.connect()
        client.open(raw, QUEUE)
        begun, consumed = time.perf_counter(), 0
        while found := client.fetch(raw, QUEUE):
            for token, _ in found:
                client.acknowledge(raw, QUEUE, token)
            consumed += len(found)
            if consumed == MESSAGES:
                self.seen["consume"].append(MESSAGES / (time.perf_counter() - begun))
                break


def main() -> None:
    """Measure, print, and check the bounds."""
    chosen = options(__doc__ or "", rounds=5)
    if missing := load_system("redis").missing():
        print(f"not measured: {missing}")
        return
    measured = [Measured(choice) for choice in CHOICES]
    rates = interleave(chosen.rounds, *(one.publish for one in measured))
    rows = []
    for one, rate in zip(measured, rates, strict=True):
        say = partial(_row, one.name)
        rows += [
            say("started, ready", [1e3 * s for s in one.seen["start"]], "ms"),
            say("killed, gone", [1e3 * s for s in one.seen["kill"]], "ms"),
            say(f"started again, ready, {MESSAGES} messages before", [1e3 * s for s in one.seen["again"]], "ms"),
            say("acknowledged", rate, "1/s"),
        ]
        if one.seen["consume"]:
            rows.append(say("consumed after the crash", one.seen["consume"], "1/s"))
    by_choice = dict(zip([one.choice for one in measured], rates, strict=True))
    for choice, rate in by_choice.items():
        if choice != "default":
            name = f"redis: acknowledged, {choice} / default"
            at_most = MAX_SYNCED_RATIO if choice == "always" else None
            rows.append(Row(name, ratios(rate, by_choice["default"]), at_most=at_most))
    started = [1e3 * s for one in measured for s in one.seen["start"]]
    if started:
        rows.append(Row("the slowest start of all", max(started), "ms", at_most=5_000.0))
    conclude(rows, check=chosen.check)


def _row(name: str, what: str, values: list[float], unit: str) -> Row:
    spread = f"({min(values):,.1f} to {max(values):,.1f}, n={len(values)})"
    return Row(f"{name}: {what}", statistics.median(values), unit, spread)


if __name__ == "__main__":
    main()

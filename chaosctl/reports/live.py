"""The live display of a run on real processes: nodes, leaders, blocked links, faults and recent availability."""

import sys
from collections import deque
from collections.abc import Mapping, Sequence
from itertools import combinations

import trio
from rich.console import Console, Group
from rich.live import Live
from rich.markup import escape
from rich.text import Text

from chaosctl.runner.conductor import Conductor

FRAME_INTERVAL_S = 0.1

MAX_SAMPLES = 60
"""The length of the availability strip. Each frame adds one sample."""

LONG_START_S = 30
"""When to report a slow start. On an idle machine, a silent node times out well before this."""

LEVELS = " ▁▂▃▄▅▆▇█"


async def watch(conductor: Conductor) -> None:
    """Show the run on stderr until it is cancelled."""
    console = Console(stderr=True)
    screen = _Screen(conductor, console.width)
    with Live(screen.draw(), console=console, refresh_per_second=10, transient=True) as live:
        while True:
            await trio.sleep(FRAME_INTERVAL_S)
            screen.sample()
            live.update(screen.draw())


async def report_slow_start(conductor: Conductor) -> None:
    """Print a notice if the nodes are slow to start. On a busy machine, a large cluster can take minutes."""
    await trio.sleep(LONG_START_S)
    if conductor.journal.zero_ns is None:
        print(f"Still starting: {_waiting(conductor)}.", file=sys.stderr, flush=True)


def links_text(nodes: Sequence[str], cut: set[tuple[str, str]]) -> str:
    """Describe blocked links as a partition, `n1 n2 ╫ n3`, or else one by one. A one-way block is `n1 ↛ n2`."""
    severed = [pair for pair in combinations(nodes, 2) if pair in cut and pair[::-1] in cut]
    sides = _sides(nodes, severed)
    across = sum(len(left) * len(right) for left, right in combinations(sides, 2))
    is_partition = len(severed) == across and len(cut) == 2 * across  # Exactly the links between sides, both ways.
    if cut and is_partition:
        return " ╫ ".join(" ".join(side) for side in sides)
    both = [f"{left} ╫ {right}" for left, right in severed]
    one_way = [f"{left} ↛ {right}" for left, right in sorted(cut) if (right, left) not in cut]
    return ", ".join(both + one_way)


def _waiting(conductor: Conductor) -> str:
    members = conductor.members.members.values()
    return f"{sum(member.state == 'up' for member in members)} of {len(members)} nodes are ready"


class _Screen:
    """Samples the conductor and draws one frame."""

    def __init__(self, conductor: Conductor, width: int) -> None:
        self._width = width
        self._strip_width = max(10, width - len("availability   "))
        self._conductor = conductor
        self._ended = self._ok = 0
        self._strip: deque[float | None] = deque(maxlen=MAX_SAMPLES)

    def sample(self) -> None:
        """Record the availability of the operations that ended since the previous sample."""
        tally = self._conductor.clients.tally
        ended, ok = sum(tally.outcomes.values()), tally.answered
        newly_ended, newly_ok = ended - self._ended, ok - self._ok
        self._ended, self._ok = ended, ok
        self._strip.append(newly_ok / newly_ended if newly_ended else None)

    def draw(self) -> Group:
        lines = [self._head(), self._nodes(), *self._roles(), self._links(), self._availability(), self._faults()]
        for line in lines:
            line.truncate(self._width, overflow="ellipsis")
        return Group(*lines)

    def _head(self) -> Text:
        conductor = self._conductor
        if conductor.journal.zero_ns is None:
            return Text.from_markup(
                f"[bold]{escape(conductor.plan.experiment.name)}[/] starting: {_waiting(conductor)}"
            )
        tally = conductor.clients.tally
        total = conductor.plan.experiment.duration + conductor.plan.grace
        recoveries = " plus recoveries" if conductor.plan.experiment.stepwise else ""
        counts = "  ".join(f"{kind} {count}" for kind, count in tally.outcomes.items())
        return Text.from_markup(
            f"[bold]{escape(conductor.plan.experiment.name)}[/]  {conductor.journal.now_ns() / 1e9:5.1f} of "
            f"{total:.1f} s{recoveries}   {counts}"
        )

    def _nodes(self) -> Text:
        text = Text("nodes         ")
        leaders = self._conductor.members.leaders()
        for name, member in self._conductor.members.members.items():
            if member.state == "down":
                text.append(f" ✕ {name} ", style="red")
            elif member.is_paused:
                text.append(f" ‖ {name} ", style="yellow")
            elif name in leaders:
                text.append(f" ▲ {name} ", style="bold green")
            else:
                text.append(f" ● {name} ")
        return text

    def _roles(self) -> list[Text]:
        placement = self._conductor.plan.placement
        if len({frozenset(hosts) for hosts in placement.values()}) < 2:
            return []
        text = ", ".join(f"{role} {' '.join(hosts)}" for role, hosts in placement.items())
        return [Text("roles          " + text)]

    def _links(self) -> Text:
        cut = self._conductor.router.network.cut_links(self._conductor.plan.nodes)
        text = links_text(self._conductor.plan.nodes, cut)
        return Text("links          " + (text or "all whole"), style="red" if text else "dim")

    def _availability(self) -> Text:
        text = Text("availability   ")
        for share in list(self._strip)[-self._strip_width :]:
            if share is None:
                text.append("·", style="dim")
            else:
                text.append(LEVELS[max(1, round(share * (len(LEVELS) - 1)))], style=_colour(share))
        return text

    def _faults(self) -> Text:
        active = self._conductor.schedule.active()
        return Text("faults         " + (", ".join(active) if active else "none"), style="red" if active else "dim")


def _colour(availability: float) -> str:
    if availability > 0.99:
        return "green"
    return "yellow" if availability > 0 else "red"


def _sides(nodes: Sequence[str], severed: Sequence[tuple[str, str]]) -> list[list[str]]:
    """Return the connected components that remain without the `severed` links."""
    side: Mapping[str, list[str]] = {node: [node] for node in nodes}
    for left, right in combinations(nodes, 2):
        if (left, right) not in severed and side[left] is not side[right]:
            merged = sorted(side[left] + side[right], key=list(nodes).index)
            side = {node: merged if node in merged else group for node, group in side.items()}
    return [list(group) for group in dict.fromkeys(tuple(side[node]) for node in nodes)]

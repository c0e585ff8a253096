"""The live display of a run on real processes: nodes, leaders, blocked links, faults and recent availability."""

import sys
from collections import deque
from collections.abc import Sequence
from itertools import combinations, permutations, product

import trio
from rich.console import Console, Group
from rich.live import Live
from rich.text import Text

from chaosctl.reports.symbols import UNICODE
from chaosctl.reports.words import SLICES
from chaosctl.runner.conductor import Conductor

FRAME_INTERVAL_S = 0.1

MAX_SAMPLES = 60
"""The length of the availability strip. Each frame adds one sample."""

LONG_START_S = 30
"""When to report a slow start. On an idle machine, a silent node times out well before this."""

LABEL_COLUMNS = 15


async def watch(conductor: Conductor) -> None:
    """Show the run on stderr until it is cancelled."""
    console = Console(stderr=True)
    screen = _Screen(conductor, console.width)
    with Live(screen.draw(), console=console, refresh_per_second=1 / FRAME_INTERVAL_S, transient=True) as live:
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
    sides = _sides(nodes, cut)
    between_sides = {link for left, right in permutations(sides, 2) for link in product(left, right)}
    if cut and cut == between_sides:
        return " ╫ ".join(" ".join(side) for side in sides)
    both = [f"{left} ╫ {right}" for left, right in combinations(nodes, 2) if {(left, right), (right, left)} <= cut]
    one_way = [f"{left} ↛ {right}" for left, right in sorted(cut) if (right, left) not in cut]
    return ", ".join(both + one_way)


def _waiting(conductor: Conductor) -> str:
    members = conductor.members.members.values()
    return f"{sum(member.state == 'up' for member in members)} of {len(members)} nodes are ready"


class _Screen:
    """Samples the conductor and draws one frame."""

    def __init__(self, conductor: Conductor, width: int) -> None:
        self._width = width
        self._strip_width = max(10, width - LABEL_COLUMNS)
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
        lines = [self._head(), self._nodes(), *self._roles(), self._links()]
        lines += [self._operations(), self._availability(), self._faults()]
        for line in lines:
            line.truncate(self._width, overflow="ellipsis")
        return Group(*lines)

    def _head(self) -> Text:
        name = self._conductor.plan.experiment.name
        if self._conductor.journal.zero_ns is None:
            return Text.assemble((name, "bold"), f" starting: {_waiting(self._conductor)}")
        return Text.assemble((name, "bold"), f"  {self._progress()}")

    def _operations(self) -> Text:
        outcomes = self._conductor.clients.tally.outcomes
        counts = ", ".join(f"{count} {SLICES.get(outcome, outcome)}" for outcome, count in outcomes.items())
        return _line("operations", counts or "none")

    def _progress(self) -> str:
        plan, elapsed_s = self._conductor.plan, self._conductor.journal.now_ns() / 1e9
        recoveries = " plus recoveries" if plan.experiment.stepwise else ""
        return f"{elapsed_s:5.1f} of {plan.experiment.duration + plan.grace:.1f} s{recoveries}"

    def _nodes(self) -> Text:
        line = _line("nodes")
        leaders = self._conductor.members.leaders()
        for name, member in self._conductor.members.members.items():
            if member.state == "down":
                line.append(f"✕ {name}  ", style="red")
            elif member.is_paused:
                line.append(f"‖ {name}  ", style="yellow")
            elif name in leaders:
                line.append(f"▲ {name}  ", style="bold green")
            else:
                line.append(f"● {name}  ")
        return line

    def _roles(self) -> list[Text]:
        """Return the line of roles, or none if all nodes have the same."""
        placement = self._conductor.plan.placement
        if len({frozenset(hosts) for hosts in placement.values()}) < 2:
            return []
        return [_line("roles", ", ".join(f"{role} {' '.join(hosts)}" for role, hosts in placement.items()))]

    def _links(self) -> Text:
        nodes = self._conductor.plan.nodes
        blocked = links_text(nodes, self._conductor.router.network.cut_links(nodes))
        return _line("links", blocked or "none blocked", style="red" if blocked else "dim")

    def _availability(self) -> Text:
        line = _line("availability")
        for share in list(self._strip)[-self._strip_width :]:
            line.append(UNICODE.level(share), style=_style(share))
        return line

    def _faults(self) -> Text:
        active = ", ".join(self._conductor.schedule.active())
        return _line("faults", active or "none", style="red" if active else "dim")


def _line(label: str, text: str = "", style: str = "") -> Text:
    return Text(label.ljust(LABEL_COLUMNS) + text, style=style)


def _style(availability: float | None) -> str:
    if availability is None:
        return "dim"
    if availability >= 1:
        return "green"
    return "yellow" if availability > 0 else "red"


def _sides(nodes: Sequence[str], cut: set[tuple[str, str]]) -> list[list[str]]:
    """Group the nodes that reach the same nodes."""
    sides: dict[frozenset[str], list[str]] = {}
    for node in nodes:
        reached = frozenset(other for other in nodes if (node, other) not in cut)
        sides.setdefault(reached, []).append(node)
    return list(sides.values())

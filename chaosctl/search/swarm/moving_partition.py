"""A *moving partition* cuts off one node after the other, each at the moment when it sends a message.

A storm separates nodes at random times. But most steps of a protocol are over in a millisecond, so a storm nearly
always hits a system that has finished its work. A deep bug needs several steps in a row that only their sender knows
of. So each *move* draws a type of message, waits until some node sends it, and cuts that node off with its message.
The node stays away until the next one is caught:

    waits for    "offer"            "done"          "offer"
    n1         ---->|##################|-------------->|#####
    n2         ----------------------->|###############|-----
    n3         ----------------------------------------------

Only a minority is away at a time, so the others make progress. This is PCT (Burckhardt et al., ASPLOS 2010) with nodes
in place of threads. But it draws a point of change by its type, so that a rare message has the chance of a heartbeat.

Most seeds also aim at old messages and old state, in one of two ways:

- A *second catch* waits for the same node to send the same type again, after others have had their turn. Meanwhile it
  may hold back the responses to the first message, which then arrive as if they were those to the second.
- Before a cut, the node's messages may be reordered, so that old ones or their duplicates arrive last. The cut then
  keeps the node from repairing what they have overwritten.

All times are multiples of the protocol's pace (pilot.py). No draw knows a protocol or a message by its name.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import NamedTuple

from chaosctl.experiment.fault_table import FaultTable
from chaosctl.experiment.values import Range
from chaosctl.faults.control import Control
from chaosctl.faults.link_faults import Delay, Duplicate
from chaosctl.faults.node_faults import Crash, Operator
from chaosctl.faults.partition import Partition
from chaosctl.faults.schedule import Schedule
from chaosctl.node import vocabulary
from chaosctl.runner.subjects.subject import Subject
from chaosctl.search.swarm.live_injector import LiveFault, LiveInjector
from chaosctl.support.units import NS_PER_S

# In multiples of the pace.
LENGTH = 30
SHORT_LENGTH = 8
PATIENCE = 3
"""If no node sends the message for this long, the leader or any other node is cut off without one."""
MIN_MEAN_INTERVAL = 0.5
"""Bounds the number of moves. A partition brings more writes, whose messages would move it again, ever faster."""
RESTART = 0.2
"""For how long the nodes that were away stay so after the others have crashed."""

P_BROADCAST = 0.9
"""How often a move waits for a type that nodes send to several others at once, which usually begins a step."""

MAX_MOVES_TO_SECOND_CATCH = 4


class MovingPartition:
    """The draws of one seed, for one run. It implements `Adversary`."""

    def __init__(self, subject: Subject, pace_s: float, random: Random) -> None:
        assert subject.pattern is not None, "only a pattern is simulated"
        # Nodes also forward the requests of clients, and the responses to them.
        self.message_types = ["error", *vocabulary.message_types(subject.pattern.all_role_classes())]
        self._subject = subject
        self._handover_roles = subject.pattern.handover_roles()
        self._pace_s = pace_s
        self._random = random
        self._pick = random.choice

        # As in a storm, each seed leaves out some features.
        may_delay = "delay" in subject.tolerates
        self._catches_twice = self._chance(0.5)
        self._holds_responses = self._catches_twice and may_delay and self._chance(0.5)
        self._reorders = not self._catches_twice and may_delay and self._chance(0.6)
        self._p_duplicate = 0.7 if "duplicate" in subject.tolerates else 0
        self._p_hold = self._pick([0, 0, 0.5]) if may_delay else 0
        self._p_one_way = self._pick([0, 0.5])
        self._p_rest = 1 if self._reorders else self._pick([0, 0.5])  # Reordering needs a whole cluster.
        self._p_restart = self._pick([0, 0, 0.8]) if "crash-all" in subject.tolerates else 0
        self._p_handover = self._pick([0, 0.5, 1, 1])

        self._traffic = _Traffic()
        self._cut_count = 0
        self._move_number = 0
        self._awaited_type = ""
        self._away: list[str] = []
        self._cut: list[LiveFault] = []  # The faults that keep those nodes away.
        self._first_catch: _FirstCatch | None = None

    def begin(self, schedule: Schedule, control: Control, load_ns: int) -> None:
        self._injector = LiveInjector(schedule, control, load_ns)
        self._control = control
        self._begin_move(rests=self._chance(self._p_rest))

    def faults(self) -> list[FaultTable]:
        return self._injector.faults()

    def saw_message(self, source: str, dest: str, message_type: str) -> None:
        nodes = self._subject.nodes
        if source == dest or source not in nodes or dest not in nodes:
            return
        if self._is_awaited(source, message_type):
            if self._reorders:
                self._reorder_and_cut_off(source)
            else:
                self._cut_off(source, message_type)
        self._traffic.add(source, _Sent(self._control.now_ns(), message_type, dest))

    # Waiting for a message.

    def _begin_move(self, *, rests: bool) -> None:
        """Wait for the next message, at once or after a *rest*, in which the nodes that are away return."""
        self._stop_waiting()
        wait = 0.0
        if rests:
            away = self._random.uniform(1, 2)
            wait = away + self._random.uniform(0, 0.5)
            self._later_in_move(away, self._heal)
        now = self._control.now_ns() / NS_PER_S / self._pace_s
        wait = max(wait, self._cut_count * MIN_MEAN_INTERVAL - now)
        self._later_in_move(wait, self._draw_type)
        self._later_in_move(wait + PATIENCE, self._lose_patience)

    def _stop_waiting(self) -> None:
        self._move_number += 1
        self._awaited_type = ""

    def _draw_type(self) -> None:
        traffic = self._traffic
        if self._first_catch:
            self._awaited_type = self._first_catch.message_type
        elif traffic.broadcast_types and self._chance(P_BROADCAST):
            self._awaited_type = self._pick(list(traffic.broadcast_types))
        else:
            self._awaited_type = self._pick(list(traffic.types or self._subject.message_types()))

    def _is_awaited(self, source: str, message_type: str) -> bool:
        if source in self._away:
            return False
        first = self._first_catch
        if first and first.node == source and first.later_moves:  # It is caught even during a rest.
            return message_type == first.message_type
        return message_type == self._awaited_type

    def _lose_patience(self) -> None:
        present = self._nodes_except(self._away)
        leaders = [node for node in self._control.leaders() if node in present]
        self._cut_off(leaders[0] if leaders else self._pick(present))

    # Moving the partition.

    def _reorder_and_cut_off(self, node: str) -> None:
        """Delay the node's next messages, so that later ones overtake them. Cut it off once they have arrived."""
        self._stop_waiting()
        late = self._random.uniform(0.5, 2)
        others = self._nodes_except([node])
        duration = self._time(late / 2)
        self._injector.inject(Delay(source=node, dest=[*others], amount=self._time(late), duration=duration))
        if self._chance(self._p_duplicate):  # The copy is on time, so the protocol goes on as if nothing were late.
            self._injector.inject(Duplicate(source=node, dest=[*others], duration=duration))
        self._later_in_move(1.5 * late, partial(self._cut_off, node))

    def _cut_off(self, node: str, message_type: str = "") -> None:
        """Separate a node and its friends from the rest, and let those return who were away."""
        self._cut_count += 1
        friends = self._draw_friends(node)
        side = [node, *friends]
        cut = self._separate(side)

        witnesses = self._nodes_except([*side, *self._away])
        wait = 0.0
        if witnesses and self._chance(self._p_restart):  # Those who have seen both sides forget what is not on disk.
            self._injector.inject(Crash(target=[*witnesses], restart_after=self._time(0)))
            wait = RESTART
        self._heal(after=wait)
        self._away, self._cut = side, cut

        is_first_catch = self._catches_twice and bool(message_type) and not self._first_catch
        if is_first_catch:
            self._expect_second_catch(node, message_type, friends)
        elif self._first_catch:
            self._count_later_move(self._first_catch, node)
        self._hand_over(after=wait)
        # After a first catch, the node must return and learn that the others have gone on without it.
        self._begin_move(rests=is_first_catch or self._chance(self._p_rest))

    def _draw_friends(self, node: str) -> list[str]:
        """Return the *friends* of a node, which still get its messages. Together they are the largest minority."""
        count = max(0, (len(self._control.voters()) - 1) // 2 - 1)
        first = self._first_catch
        if first is None:
            return self._random.sample(self._nodes_except([node]), self._pick([count, count, count, count // 2]))
        if node == first.node:  # The second message reaches other nodes than the first.
            return self._random.sample(self._nodes_except([node, *first.friends]), count)
        if node in first.friends:
            return self._random.sample(self._nodes_except([node, first.node]), count)
        return first.friends  # Their messages to the first node may be held, so it needs a majority without them.

    def _separate(self, side: list[str]) -> list[LiveFault]:
        """Begin the faults that keep the messages of these nodes from the rest, also one that is being sent."""
        injector = self._injector
        rest = self._nodes_except(side)
        first = self._first_catch
        gets_old_responses = first and first.node == side[0] and first.held_responses
        still_hears = gets_old_responses or self._chance(self._p_one_way)

        if self._chance(self._p_hold) and self._traffic.are_silent(side, since_ns=self._control.now_ns() - 1):
            # What they send arrives when they return, or even later.
            amount = self._pick([None, None, self._time(self._random.uniform(1, 6))])
            hold = injector.begin_at_once(Delay(source=[*side], dest=[*rest], amount=amount))
            if still_hears:
                return [hold]
            return [hold, injector.begin(Partition(shape="one-way", source=[*rest], dest=[*side]))]
        # A partition also drops the messages in transit.
        if still_hears:
            return [injector.begin(Partition(shape="one-way", source=[*side], dest=[*rest]))]
        return [injector.begin(Partition(groups=[[*side], [*rest]]))]

    def _heal(self, after: float = 0) -> None:
        for fault in self._cut:
            self._injector.end(fault, after * self._pace_s)
        self._away, self._cut = [], []

    def _hand_over(self, after: float) -> None:
        """Let the operator promote a node that is not away, and preferably one that is to be caught again."""
        for command, role in self._handover_roles.items():
            holders = self._subject.failover_group() or self._subject.placement.get(role, ())
            candidates = [node for node in holders if node not in self._away]
            if self._first_catch and self._first_catch.node in candidates:
                candidates = [self._first_catch.node]
            if candidates and self._chance(self._p_handover):
                after_s = (after + self._random.random()) * self._pace_s
                self._injector.inject(Operator(command=command, target=self._pick(candidates)), after_s)

    # Catching a node a second time.

    def _expect_second_catch(self, node: str, message_type: str, friends: list[str]) -> None:
        self._first_catch = _FirstCatch(node, message_type, friends)
        if friends and self._holds_responses:
            self._first_catch.held_responses = self._injector.begin(Delay(source=[*friends], dest=node))

    def _count_later_move(self, first: "_FirstCatch", caught: str) -> None:
        """Release the old responses if this is the second catch, or if that has not come in time."""
        first.later_moves += 1
        if caught == first.node or first.later_moves == MAX_MOVES_TO_SECOND_CATCH:
            self._first_catch = None
            if first.held_responses:
                self._injector.end(first.held_responses)

    # Nodes, times and chances.

    def _nodes_except(self, excluded: list[str]) -> list[str]:
        return [node for node in self._subject.nodes if node not in excluded]

    def _later_in_move(self, paces: float, action: Callable[[], None]) -> None:
        """Run an action after this time, unless a node is caught first."""
        move_number = self._move_number

        def act_in_same_move() -> None:
            if move_number == self._move_number:
                action()

        self._injector.call_later(paces * self._pace_s, act_in_same_move)

    def _time(self, paces: float) -> Range:
        seconds = max(1, round(1000 * paces * self._pace_s)) / 1000
        return Range(seconds, seconds)

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability


class ShortMovingPartition(MovingPartition):
    """Stops moving once it has injected `max_faults`. Besides partitions, it uses only these `kinds` of faults."""

    def __init__(self, subject: Subject, pace_s: float, random: Random, kinds: Collection[str], max_faults: int):
        super().__init__(subject, pace_s, random)
        self._max_faults = max_faults
        self._p_rest = self._pick([0, 0, 0.5])
        if "delay" not in kinds:
            self._holds_responses = self._reorders = False
            self._p_hold = 0
        if "crash" not in kinds:
            self._p_restart = 0
        if "operator" not in kinds:
            self._p_handover = 0

    def _cut_off(self, node: str, message_type: str = "") -> None:
        if len(self.faults()) < self._max_faults:
            super()._cut_off(node, message_type)
            return
        self._stop_waiting()
        self._first_catch = None
        self._heal()


@dataclass
class _FirstCatch:
    """A node that is to be caught again with the same type of message."""

    node: str
    message_type: str
    friends: list[str]
    held_responses: LiveFault | None = None
    """The fault that holds back what its friends send to it."""
    later_moves: int = 0


class _Sent(NamedTuple):
    time_ns: int
    message_type: str
    dest: str


class _Traffic:
    """What the nodes have sent to each other so far. The types are ordered sets."""

    def __init__(self) -> None:
        self.types: dict[str, None] = {}
        self.broadcast_types: dict[str, None] = {}
        self._last_by_node: dict[str, _Sent] = {}

    def add(self, source: str, sent: _Sent) -> None:
        last = self._last_by_node.get(source)
        self._last_by_node[source] = sent
        self.types[sent.message_type] = None
        if last and last.dest != sent.dest and (last.time_ns, last.message_type) == (sent.time_ns, sent.message_type):
            self.broadcast_types[sent.message_type] = None

    def are_silent(self, nodes: list[str], since_ns: int) -> bool:
        return all(sent.time_ns < since_ns for node, sent in self._last_by_node.items() if node in nodes)

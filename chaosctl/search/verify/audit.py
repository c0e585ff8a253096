"""Tests whether a node remembers something that the model has missed.

We give a new node random inputs whose reactions the model knows. The new node may reach a state by other inputs than
the node from which the model has learned that state. So if the fingerprint misses something, the two can react
differently. We also give the messages distinct IDs, to expose a node that depends on them.
"""

import re
from itertools import count
from random import Random

from chaosctl.runner.cluster.router import decode_envelope, decode_header
from chaosctl.search.verify.model import NodeState, StateSpace
from chaosctl.search.verify.model_machine import ModelMachine, ModelMessage

AUDIT_STEPS = 40

_FIRST_AUDIT_ID = 77_000_000_000_000
_AUDIT_ID = re.compile(rb"77000000000\d\d\d")
"""No pattern would use such numbers, so we can find them in the output."""


def audit_node(model: StateSpace, node: str, random: Random) -> None:
    """Give a new node up to `AUDIT_STEPS` inputs, and raise CannotVerify if it does not react as the model says."""
    state = model.unstarted[node]
    machine = _MachineWithIds(model, state)
    try:
        for _ in range(AUDIT_STEPS):
            if not state.reactions:
                return
            taken, expected = random.choice(list(state.reactions.items()))
            output = machine.take(taken)
            has_same_messages = set(output.messages) == {model.messages[number] for number in expected.messages}
            has_same_observations = sorted(output.observations) == sorted(expected.observations)
            if not (has_same_messages and has_same_observations and expected.after.waits_like(machine)):
                raise model.hidden_state_error(state, taken)
            state = expected.after
    finally:
        machine.close()


class _MachineWithIds(ModelMachine):
    """Gives each arriving message a new ID where the model has 0, and turns such IDs back to 0 in the output."""

    def __init__(self, model: StateSpace, unstarted: NodeState) -> None:
        super().__init__(
            model.scope, unstarted.node, model.messages, has_clock=unstarted.has_clock, on_draw=model.note_draw
        )
        self._ids = count(_FIRST_AUDIT_ID)

    def receive(self, message: ModelMessage) -> None:
        line = message.line
        if decode_header(decode_envelope(line).body).msg_id == 0:
            line = line.replace(b'"msg_id":0', b'"msg_id":%d' % next(self._ids), 1)
        super().receive(ModelMessage(line, message.position))

    def route(self, line: bytes) -> bytes | None:
        return super().route(_AUDIT_ID.sub(b"0", line))

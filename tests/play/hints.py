"""The hint of each challenge as moves, with the verdicts that they must get."""

from typing import NamedTuple

from chaosctl.play.moves import PlayerCommand


class Hint(NamedTuple):
    steps: list[PlayerCommand | int]
    """A number is a wait in milliseconds."""
    verdict: str
    remedies: dict[str, str]
    """All that are offered, with their verdicts."""


def send(node, operation, value):
    return PlayerCommand("send", [node], operation, value)


def transfer(node):
    return send(node, "transfer", {"from": "a0", "to": "a1", "amount": 10})


ISOLATE, HEAL = PlayerCommand("isolate", ["n1"]), PlayerCommand("heal")
HINTS = {
    "split-brain": Hint(
        [PlayerCommand("split", ["n1", "n2"]), 900, send("n1", "withdraw", 100), send("n5", "withdraw", 100), 300],
        "fail",
        {"with the majority rule": "pass"},
    ),
    "eventual": Hint(
        [ISOLATE, send("n2", "write", [0, 1]), 500, send("n1", "write", [0, 2]), 700, HEAL, 700],
        "fail",
        {"with a CP store": "pass"},
    ),
    "multi-paxos": Hint(
        [ISOLATE, send("n2", "write", [0, 1]), 500, send("n1", "read", 0), 700], "pass", {"with an AP store": "fail"}
    ),
    "raft": Hint(
        [PlayerCommand("isolate", ["leader"]), send("leader", "write", [0, 1]), 500, HEAL, 500],
        "pass",
        {"with an AP store": "pass"},
    ),
    "paxos": Hint(
        [send("n1", "propose", 1), send("n3", "propose", 2), 500], "pass", {"without adopting accepted values": "fail"}
    ),
    "leader-workers": Hint(
        [PlayerCommand("crash", ["n1"]), 500, PlayerCommand("operate", [], "promote"), 1200],
        "pass",
        {"with a hot standby": "pass", "with automatic failover": "pass", "with both": "pass"},
    ),
    "two-phase-commit": Hint(
        [transfer("n1"), 300, PlayerCommand("arm", ["n1"], "message vote"), transfer("n1"), 1200],
        "pass",
        {"with TCC": "pass"},
    ),
    "tcc": Hint(
        [transfer("n1"), 300, PlayerCommand("crash", ["n3"]), transfer("n1"), 1000],
        "pass",
        {"with an outbox": "pass"},
    ),
    "transactional-message": Hint(
        [PlayerCommand("drop-next", [], "message end"), transfer("n2"), 1000],
        "pass",
        {"without the check-back": "fail"},
    ),
    "outbox": Hint(
        [PlayerCommand("drop-next", [], "message delivered"), transfer("n1"), 1000],
        "pass",
        {"without the inbox": "fail"},
    ),
}

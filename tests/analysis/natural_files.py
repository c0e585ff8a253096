"""Generates experiment files as an engineer would write them: a correct pattern, a few faults and some thresholds."""

from random import Random

PATTERNS = {
    "single": ("key-value", ["n1", "n2"]),
    "quorum-register": ("key-value", ["random"]),
    "primary-backup": ("key-value", ["primary", "backup"]),
    "multi-paxos": ("key-value", ["leader", "follower"]),
    "raft": ("key-value", ["leader", "follower"]),
    "paxos": ("consensus", ["random"]),
    "bully": ("leadership", ["leader", "follower"]),
    "split-brain": ("account", ["leader", "follower"]),
    "two-phase-commit": ("bank", ["coordinator", "n2"]),
    "tcc": ("bank", ["coordinator", "n2"]),
    "saga": ("bank", ["coordinator", "n2"]),
    "outbox": ("bank", ["random"]),
}
"""The workload of each pattern, and the targets that a user would choose."""


def natural_file(number: int) -> dict:
    """Return a file as a table. The same number always gives the same file."""
    draw = Random(number)
    pattern = list(PATTERNS)[number % len(PATTERNS)]
    workload, targets = PATTERNS[pattern]
    latency_ms = draw.choice([1, 1, 2, 5, 10, 30])
    scale = 2 if latency_ms > 10 else 1  # On a slow network, a user lets everything last longer.

    faults = []
    at_ms = 1000 * scale
    for _ in range(draw.choice([1, 1, 2])):
        length_ms = draw.choice([300, 500, 1000]) * scale
        faults.append(_natural_fault(draw, draw.choice(targets)) | {"at": f"{at_ms}ms", "duration": f"{length_ms}ms"})
        at_ms += draw.choice([0, 200, length_ms + 500])  # Together, overlapping, or in turn.

    thresholds = [
        f"downtime < {draw.choice([200, 500, 1000, 2000]) * scale}ms",
        f"availability >= {draw.choice([50, 75, 90, 99])}%",
        f"latency-p99 < {draw.choice([100, 250, 800])}ms",
    ]
    return {
        "seed": number,
        "duration": f"{4 * scale}s",
        "system": {"pattern": pattern},
        "network": {"latency": f"{latency_ms}ms"},
        "workload": {"kind": workload, "rate": draw.choice([10, 20, 50]), "timeout": f"{scale}s"},
        "faults": faults,
        "expect": {"thresholds": thresholds},
    }


def _natural_fault(draw: Random, target: str) -> dict:
    return draw.choice(
        [
            {"kind": "crash", "target": target},
            {"kind": "pause", "target": target},
            {"kind": "partition", "shape": "isolate", "target": target},
            {"kind": "delay", "amount": draw.choice(["20ms", "50ms", "200ms"])},
            {"kind": "loss", "probability": draw.choice(["20%", "50%"])},
        ]
    )

"""The runner's events as clauses for `RecordingBuilder`. Times are in milliseconds."""

import json

from tests.analysis.checks.recording_builder import MS

NS = 1 / MS
"""A nanosecond in milliseconds: the smallest step across a boundary."""


def runner_event(name: str, at_ms: float = 0, node: str = "runner", **fields) -> str:
    """Return a clause that ends with a semicolon, so that clauses can be concatenated. No text may have a space."""
    assignments = [f"{key}={json.dumps(value, separators=(',', ':'))}" for key, value in fields.items()]
    return f"@{at_ms} !{node} {name} {' '.join(assignments)};"


def machine_busy(*delays_ms: tuple[float, float], allowed_ms: float = 20, **fields) -> str:
    """Report delays of n2, each as its start and length, in a system whose `heartbeat_interval` allows `allowed_ms`."""
    delays = [(round(start_ms * MS), round(length_ms * MS)) for start_ms, length_ms in delays_ms]
    longest_ns = max(length_ns for _, length_ns in delays)
    defaults = {
        "process": "n2",
        "delay_ns": longest_ns,
        "timeout_ns": allowed_ms * MS,
        "timeout_key": "heartbeat_interval",
    }
    return runner_event("machine_busy", delays=delays, **(defaults | fields))


def messages_late(mean_ms: float, **fields) -> str:
    return runner_event("messages_late", mean_ns=mean_ms * MS, **fields)


def rate_not_kept(late: int, lag_ms: float) -> str:
    return runner_event("rate_not_kept", late=late, due=100, lag_ns=lag_ms * MS)


def cpu_used(from_ms: float, to_ms: float, node: str = "n1", *, utilization: float = 1, **fields) -> str:
    """Report a simulated node as saturated. With `dropped` messages, it is also overloaded."""
    length_ns = round((to_ms - from_ms) * MS)
    defaults = {"length_ns": length_ns, "busy_ns": round(utilization * length_ns), "queue": 1, "wait_ns": 0}
    return runner_event("cpu_used", to_ms, node, **(defaults | {"dropped": 0} | fields))


def step_ended(at_ms: float, *, has_recovered: bool = True) -> str:
    return runner_event("step_ended", at_ms, fault="any", has_recovered=has_recovered)


GROWING_QUEUE = cpu_used(0, 10_000, queue=1000, wait_ns=2000 * MS)
"""n1 is overloaded until the load ends, if any operation is due after time 0."""

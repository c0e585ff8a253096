"""How many messages and disk syncs does a distributed transaction take?

One client transfers money between accounts on two nodes, and nothing fails. Each pattern should need what its protocol
needs on paper. The client's own messages do not count.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from benchmarks.rows import Row, Size, near
from benchmarks.simulating import simulate
from chaosctl.experiment.library import find_experiment


@dataclass(frozen=True)
class Protocol:
    """A pattern, and the steps of one transfer as counted by hand."""

    pattern: str
    messages: int
    syncs: int
    overrides: tuple[str, ...] = ()


FORWARDING = 1
"""Without a coordinator, half of the requests reach the wrong node, and cost two more messages."""

PROTOCOLS = (
    # Per participant: work, worked, prepare, vote, commit, ack. Syncs: two prepares, the decision, two commits.
    Protocol("two-phase-commit", messages=12, syncs=5),
    # Per participant: try, confirm, two answers. Syncs: begin, two tries, the decision, two confirms.
    Protocol("tcc", messages=8, syncs=6),
    # Per participant: a step and its answer. Syncs: begin, two steps, end.
    Protocol("saga", messages=4, syncs=4),
    # Half message, ack, commit, deliver, ack. Syncs: half message, debit, commit, credit, done.
    Protocol("transactional-message", messages=5 + FORWARDING, syncs=5),
    # Deliver, ack. Syncs: debit, credit, done. The periodic reconciliation is no part of a transfer.
    Protocol("outbox", messages=2 + FORWARDING, syncs=3, overrides=("system.options.reconcile_interval=1h",)),
)


def measure(size: Size) -> Iterator[Row]:
    experiment = find_experiment("transfers/contention").read_text("utf-8")
    duration = "100ms" if size is Size.TINY else "3s"
    workload = (f"duration={duration}", "workload.clients=1", "workload.options.hotspot=1")
    near_count = partial(near, unit="", tolerance=0.03, source="counted by hand")
    for protocol in PROTOCOLS:
        run = simulate(experiment, f"system.pattern={protocol.pattern}", *workload, *protocol.overrides)
        assert run.verdict.verdict == "pass", run.verdict.why
        messages, syncs = run.metrics.value("messages-per-operation"), run.metrics.value("fsyncs-per-operation")
        yield near_count(f"{protocol.pattern}: messages", messages, expected=protocol.messages)
        yield near_count(f"{protocol.pattern}: syncs", syncs, expected=protocol.syncs)

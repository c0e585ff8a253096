"""Hand-written mutants of the pattern `failure-detector`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

FAILURE_DETECTOR = (
    # Each heartbeat extends the deadline instead of restarting the timeout.
    Mutant(
        pattern="failure-detector",
        name="collects-credit",
        edits=(
            Edit(
                "FixedTimeout.record_heartbeat",
                old="self.fresh_until = now + self.timeout",
                new="self.fresh_until += self.timeout",
            ),
        ),
        check="strong-completeness",
        schedule="failure-detector/crash",
    ),
    # A heartbeat of one node counts for all nodes.
    Mutant(
        pattern="failure-detector",
        name="heartbeat-counts-for-all",
        edits=(
            Edit(
                "Monitor.on_heartbeat",
                old="suspicion.hear(heartbeat.src, heartbeat.number)",
                new="""
                for other in self.suspicions.values():
                    other.hear(other.node, heartbeat.number)
                """,
            ),
        ),
        check="strong-completeness",
        schedule="failure-detector/crash",
    ),
    # Heartbeats are numbered from the node's start, not by the clock.
    Mutant(
        pattern="failure-detector",
        name="heartbeat-numbers-restart",
        edits=(
            Edit(
                "Watched.send_heartbeats",
                old="period = self.options.heartbeat_interval",
                new="period, number = self.options.heartbeat_interval, 0",
            ),
            Edit("Watched.send_heartbeats", old="number = round(self.now() / period) + 1", new="number += 1"),
            Edit(
                "Watched.send_heartbeats",
                old="await self.sleep(max(number * period - self.now(), MIN_WAIT_S))",
                new="await self.sleep(period)",
            ),
        ),
        check="eventual-accuracy",
        schedule="failure-detector/crash",
        overrides=('system.options.detector="nfd-s"',),
    ),
    # Regular heartbeats make phi accrual suspect the slightest delay.
    Mutant(
        pattern="failure-detector",
        name="no-minimum-deviation",
        edits=(
            Edit(
                "PhiAccrual.timeout",
                old="deviation = max(math.sqrt(variance), MIN_RELATIVE_DEVIATION * mean)",
                new="deviation = math.sqrt(variance)",
            ),
        ),
        check="mistake-rate",
        schedule="failure-detector/regular-heartbeats",
    ),
    # An outage counts as a usual interval, so the next crash is noticed late.
    Mutant(
        pattern="failure-detector",
        name="learns-its-outage",
        edits=(
            Edit(
                "PhiAccrual.record_heartbeat",
                old="self.intervals.append(min(now, self.fresh_until) - self.last_heartbeat_at)",
                new="self.intervals.append(now - self.last_heartbeat_at)",
            ),
        ),
        check="strong-completeness",
        schedule="failure-detector/crash-after-outage",
    ),
)

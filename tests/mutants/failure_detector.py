"""Hand-written mutants of `failure-detector`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant

FAILURE_DETECTOR = (
    Mutant(
        "failure-detector",
        "collects-credit",
        (Edit("FixedTimeout.heard", "self.fresh_until = now + self.timeout", "self.fresh_until += self.timeout"),),
        "strong-completeness",
        "failure-detector/crash",
    ),
    Mutant(
        "failure-detector",
        "heartbeat-counts-for-all",
        (
            Edit(
                "Monitor.on_heartbeat",
                "suspicion.hear(heartbeat.src, heartbeat.number)",
                """
                for each in self.suspicions.values():
                    each.hear(each.of, heartbeat.number)
                """,
            ),
        ),
        "strong-completeness",
        "failure-detector/crash",
    ),
    Mutant(
        "failure-detector",
        "heartbeat-numbers-restart",
        (
            Edit("Watched.beat", "period = self.options.heartbeat", "period, number = self.options.heartbeat, 0"),
            Edit("Watched.beat", "number = round(self.now() / period) + 1", "number += 1"),
            Edit(
                "Watched.beat",
                "await self.sleep(max(number * period - self.now(), MIN_WAIT_S))",
                "await self.sleep(period)",
            ),
        ),
        "eventual-accuracy",
        "failure-detector/crash",
        ('system.options.detector="nfd-s"',),
    ),
    Mutant(
        "failure-detector",
        "no-minimum-deviation",
        (
            Edit(
                "PhiAccrual.timeout",
                "deviation = max(math.sqrt(variance), MIN_DEVIATION * mean)",
                "deviation = math.sqrt(variance)",
            ),
        ),
        "mistake-rate",
        "failure-detector/regular-heartbeats",
    ),
    Mutant(
        "failure-detector",
        "learns-its-outage",
        (
            Edit(
                "PhiAccrual.heard",
                "self.gaps.append(min(now, self.fresh_until) - self.last)",
                "self.gaps.append(now - self.last)",
            ),
        ),
        "strong-completeness",
        "failure-detector/crash-after-outage",
    ),
)

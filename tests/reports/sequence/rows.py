"""The rows of a sequence diagram as text that a test can compare."""

import re

from chaosctl.reports.sequence.of_run import diagram_of
from chaosctl.reports.sequence.steps import Arrow


def rows_as_text(run):
    """Return each row as "n1>n2,n3 words" or "n1 words". A receiver that a message did not reach is "!n2"."""
    lines = []
    for step, *_ in diagram_of(run).rows():
        who = ",".join(sorted(step.lifelines))
        if isinstance(step, Arrow):
            receivers = ["!" * (name in step.lost) + name for name in sorted(step.receivers)]
            who = f"{','.join(sorted(step.senders))}>{','.join(receivers)}"
        lines.append(f"{who.replace('client ', 'client')} {step.text}".strip())
    return lines


def assert_has_rows(lines, expected_rows):
    """Assert that some of the lines match these regular expressions, in this order."""
    remaining = iter(lines)
    for expected in expected_rows:
        assert any(re.match(expected, line) for line in remaining), f"{expected} is not in {lines}"

"""An experiment that passes, one that fails, and how CI would show their JUnit files."""

from xml.etree import ElementTree as ET

PASSING_EXPERIMENT = """
name = "good"
duration = "500ms"
seed = 1
system.pattern = "single"
workload.rate = 30
"""

FAILING_EXPERIMENT = """
name = "bad"
duration = "500ms"
seed = 1
system.pattern = "single"
workload.rate = 30
expect.thresholds = [{ metric = "latency-p50", max = 0.001 }]
"""


def is_red(junit_file):
    """Return whether CI would show a JUnit file as failed."""
    root = ET.parse(junit_file).getroot()  # noqa: S314 - our own document.
    return root.get("failures") != "0" or root.get("errors") != "0"


def red_suites(junit_file):
    """Return for each experiment in a JUnit file whether it has failed."""
    return [(suite.get("failures"), suite.get("errors")) != ("0", "0") for suite in ET.parse(junit_file).getroot()]  # noqa: S314 - ours.

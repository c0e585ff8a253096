"""The step from format 4 to format 5.

A row of the history may now have a `version`. No older run could send one, so its rows are right without it.
"""

from chaosctl.recording.migration import Step

STEP: Step = {}

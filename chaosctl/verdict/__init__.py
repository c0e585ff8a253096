"""From the results of checks to the verdict on a run.

`result` is what a check can report. `liveness` decides about what is overdue, `thresholds` about metrics, `coverage`
about runs that tested nothing, and `machine` reads the measured delays. `advice` words what to change.
`decide` puts them together.
"""

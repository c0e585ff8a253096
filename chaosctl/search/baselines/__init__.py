"""Saves the results of an experiment as a *baseline*, and decides whether later code is worse.

`simulated` and `real` measure, and the two modules `*_regressions` compare. `experiment_edits` tells whether the TOML
is still the same experiment, `definitions` whether the metrics still mean the same, and `file` stores a baseline.
"""

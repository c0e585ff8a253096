"""Files of trials, such as the regression tests that `explore` writes.

trials.py       a table for each kind of trial, which the plan and the records use too; start here
faults.py       the faults that only trials inject
model.py        the other keys of such a file
trial_file.py   writes one, and adds what it inherits from its application
scope.py        validates it
"""

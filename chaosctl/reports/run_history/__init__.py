"""The *history* of an experiment: all its stored runs, their trends, and what was changed between them.

`runs.py` derives it from the run folders. `screen.py` turns it into the screen of `report --history`, which index.html
draws too, and `rows.py` into CSV and JSON.

It shows what was changed and when, and claims no cause.
"""

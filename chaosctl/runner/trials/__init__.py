"""Trials: one request to an otherwise idle application, with one fault or one competitor. `run` and `explore` use them.

`driver.py` runs them, and names the module for each step. They build on `client.py`, which sends single requests,
`walk.py`, which takes a copy of the scenario to the request under test, and `warm_up.py` and `samples.py`, which learn
what that request does without a fault.
"""

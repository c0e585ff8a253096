"""Runs trials and records them. `applications/oracle/` judges them, and `applications/search/` chooses them.

`driver.py` names the module for each step of a trial. They build on `client.py`, which sends single requests,
`playback.py`, which takes a copy of the scenario to the request under test, and `warm_up.py` and `samples.py`, which
learn what that request does without a fault.
"""

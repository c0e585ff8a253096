"""Trials: one request to an otherwise idle application, with one fault or one competitor. `run` and `explore` use them.

- `client.py` sends single requests, and watches the messages that they cause.
- `walk.py` takes a new copy of the scenario to the request under test, the *target*.
- `warm_up.py` finds the targets, and what the idle application does.
- `samples.py` learns what the target does without a fault: alone, twice in a row, and for two users.
- `work_wait.py` waits for the work of a trial, and `outcome.py` compares its changes with those samples.
- `injection.py` sends the target into its fault or race.
- `probes.py` tests afterwards that the application works again.
- `driver.py` runs the trials, one after the other.
"""

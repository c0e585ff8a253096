"""Runs trials on one instance of an application, and records them. Only this package touches a running program.

Start reading at `trial.py`, which names the module for each phase of a trial. `repetition.py` decides how often a
trial runs. `driver.py` hands it the trials, after `warm_up.py` has learned what each request does without a fault.

All of them work through the `Harness`, which joins three parts: `client.py` sends single requests, `playback.py` takes
the scenario to the request under test, and `changes.py` reads what the application has changed.

Of the oracle, this package knows only `next_step.py`: wait, sample again, or done.
"""

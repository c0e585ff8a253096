"""`explore` for an application, a user's own services with their databases: faults and races at single messages.

`explore.py` is the entry point. The other modules are its steps, in this order:

- `sites.py` finds the messages that a request always causes.
- `candidates.py` lists the trials that are worth running at them.
- `search.py` runs those trials, and notes what they leave untested.
- `causes.py` groups the trials that went wrong.
- `confirmation.py` repeats each group on new servers.
"""

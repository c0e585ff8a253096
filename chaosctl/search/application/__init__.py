"""`explore` for an application, a user's own services with their databases: one fault at each message of a request.

`explore.py` is the entry point. The other modules are its steps, in this order:

- `sites.py` finds the messages that a request always causes.
- `candidates.py` lists the faults that are worth trying at each of them.
- `selection.py` does both for every operation, and notes what they leave untested.
- `search.py` tries all those faults in one run, and groups the ones after which something went wrong.
- `confirmation.py` repeats each group in a run of its own.
"""

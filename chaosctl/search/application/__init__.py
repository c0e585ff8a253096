"""`explore` for an application, a user's own services with their databases: one fault at each message of a request.

- `points`: finds the messages that a request causes, and lists the faults to try at each.
- `search`: tries all those faults in one run, and groups the ones after which something went wrong.
- `explore`: the entry point. It repeats each group alone to confirm it, and decides the verdict.
"""

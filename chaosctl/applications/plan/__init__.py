"""Chooses the trials of a search: which fault to inject at which message of which request, and in what order.

The input is the `WarmUp`, which lists the messages that each request causes without faults. The output is a list of
`PlannedTrial`, each with an entry for `[[trials]]`. If an order commits a row and then publishes a job, for example,
one trial loses the answer to that COMMIT, and another crashes the program between the two steps.

Nothing here touches a running program, so the same warm-up always gives the same plan.

    trials.py       the whole plan and its order; start here
    requests.py     the messages of one request, at which the next four modules aim
    faults.py       resets and crashes
    failovers.py    faults of one replica, until another takes over
    races.py        two requests at once; race_ranking.py tells where to hold the first
    holds.py        the messages that are held until a timer of the application fires
    selection.py    applies `--only`; the search calls this module
"""

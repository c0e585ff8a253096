"""Chooses the *excerpt* of a run: the small part that its sequence diagram shows.

Suppose that a leader crashes in a run of a thousand operations. A reader wants to see the crash, an operation that
failed, the election, and an operation that the new leader served. Start at `choose.py`, which gets there in this order:

    scope.py       the faults, the evidence and the time span     from the crash until just after the restart
    logs.py        all that was recorded around that time         thousands of messages and events
    followed.py    the operations that must be shown              the write whose message triggered the crash, if any
    examples.py    operations that show how the system serves     one that failed, and one that the new leader served
    trail.py       the steps that decided a failed check          none, if all checks have passed
    excerpt.py     the messages and events to show                those of these operations, and the election

The diagram of an application needs no excerpt, because it follows a single request (request.py).
"""

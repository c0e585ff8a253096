"""Which crash points `explore` tries in a service, in which order, and what that has covered.

Storage bugs hide in the milliseconds between two calls, such as the rename of a snapshot and the trimming of a log, so
random crashes miss them. See T. S. Pillai et al., "All File Systems Are Not Created Equal" (OSDI 2014).

A first run, the *survey*, only watches. Say that it crashes n1, and sees it truncate its log during the recovery. That
call has two *points*: just before it, and just after it. Each gets a *trial*, which crashes n1 to bring the recovery
about, and crashes it again at the point. Trials are watched too, so a call that only such a crash causes gets its own.

    chain.py        the action and the crashes of one trial
    points.py       finds the calls in a recording, and file_names.py tells which parts of their paths are generated
    search.py       chooses the next trials. Start here.
    coverage.py     tells the user what was tried, and what was not

This package only plans, and reads recordings. `services/explore_stages.py` makes the runs.
"""

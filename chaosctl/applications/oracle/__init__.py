"""Judges trials. Everything here is a pure function of what `history/trials.py` defines.

Whatever happens under a fault or in a race must also be possible without it, one request after the other. That is
atomicity and serializability as a user sees them. T. Warszawski and P. Bailis, "ACIDRain" (SIGMOD 2017), found 22
violations of it in 12 shops.

    learning    rows.py           turns raw rows into changes, without IDs and secrets
                views.py          the ways to compare one value
                comparison.py     chooses a view for each, from the reference runs
                normal.py         which changes belong to a request, and why the others do not
                states.py         the words for done, unfinished and given up
    checking    endings.py        the ways in which a trial may end, and the closest of them
                undone.py         the endings in which a transaction gives up
                aborts.py         what such a transaction may leave
                attempts.py       what a failed attempt has left, before and after the client's retry
                excuses.py        the differences that are right, and those that only the user can judge
                traits.py         which row a change has hit, the order in an array, and times within texts
                checks.py         one check for each property. It returns an *anomaly*.
    wording     differences.py    a mismatch as a table
                symptoms.py       an anomaly in sentences, the *harm* first: its *symptom*
                takeovers.py      what happened while a replica was away
                places.py         where to look: statements, commits and stack traces
                remedies.py       the usual remedy for each kind
    deciding    judge.py          the verdict on one trial
                causes.py         groups the trials that went wrong
                findings.py       decides on each group, after its repetition
                accounting.py     what became of each write: a pass needs that
                exploration.py    the verdict on a whole search

No rule reads the name of a table or a column. Where the recording cannot tell, the result is a *question*.
"""

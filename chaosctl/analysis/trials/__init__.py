"""Judges trials. Everything here is a pure function of what `history/trials.py` defines.

Whatever happens under a fault or in a race must also be possible without it, one request after the other. That is
atomicity and serializability as a user sees them. T. Warszawski and P. Bailis, "ACIDRain" (SIGMOD 2017), found 22
violations of it in 12 shops.

    rows.py          turns raw rows into changes, without IDs, times and secrets
    comparison.py    learns from the samples how to compare each value
    excuses.py       the differences that a correct application may show
    judge.py         the verdict on one trial: its *symptom*, if something is wrong
    causes.py        groups the trials that went wrong
    exploration.py   the verdict on a whole search, and what it has left untested

No rule reads the name of a table or a column.
"""

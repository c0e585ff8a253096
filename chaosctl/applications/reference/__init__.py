"""What does an application do without a fault? The oracle compares each trial with the answer.

Nobody writes that answer down. chaosctl infers it from *reference runs*, which send a request without any fault. The
difficulty is that no two runs write the same data, because IDs, times and counters differ.

    rows.py           turns a row, before and after a request, into a `Change` without IDs
    redaction.py      replaces its texts by digests, so that no secret is recorded
    projections.py    the ways to compare one value, such as "by how much it has moved"
    process_names.py  finds the words that change with every restart, such as a process ID
    comparison.py     chooses a projection for each column, and compares two lists of changes
    behavior.py       holds the reference runs, and decides which changes belong to a request

Start reading at `behavior.py`.
"""

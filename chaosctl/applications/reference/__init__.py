"""What does an application do without a fault? The oracle compares each trial with the answer.

Nobody writes that answer down. chaosctl infers it from *reference runs*, which send a request without any fault. The
difficulty is that no two runs write the same data, because IDs, times and counters differ.

    cells.py              flattens a row into values without IDs
    rows.py               turns two versions of a row into a `Change`, with differences.py
    redaction.py          replaces its texts by digests, so that no secret is recorded
    projections.py        the ways to compare one value, such as "by how much it has moved"; times.py for times
    process_names.py      finds the words that change with every restart, such as a process ID
    comparison.py         chooses a projection for each column, and compares two lists of changes
    names.py              names the places in which those lists differ
    table_names.py        matches the tables of a server with their names in messages
    declarations.py       finds the names in `[expect]` that match nothing
    ignore_rules.py       leaves out what `expect.ignore` names
    queues_and_caches.py  tells which data is only a queue or a cache
    behavior.py           holds the reference runs, and decides which changes belong to a request

Start reading at `behavior.py`.
"""

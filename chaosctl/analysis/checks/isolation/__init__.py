"""Checks of transaction isolation, after K. Kingsbury and P. Alvaro, "Elle" (VLDB 2020).

The values that transactions read reveal dependencies between them (A. Adya, "Weak Consistency", 1999):

- ww: b overwrote a version that a wrote.
- wr: b read a version that a wrote.
- rw, an anti-dependency: b overwrote a version that a read.

Each isolation level forbids certain cycles of dependencies. Write skew is an example:

    T1: read x = [], append 1 to y        T1 --rw--> T2, because T1 missed the append to x
    T2: read y = [], append 1 to x        T2 --rw--> T1, because T2 missed the append to y

Each must come before the other, so the history is not serializable. Snapshot isolation allows this cycle.

Start reading at `check`. `txns` lists the transactions, `list_append` or `rw_register` infers the `graph`, `cycles`
searches a `view` of it, and `levels` says which anomalies each level forbids.
"""

"""Checks of transaction isolation, after K. Kingsbury and P. Alvaro, "Elle" (VLDB 2020).

The values that transactions read reveal dependencies between them (A. Adya, "Weak Consistency", 1999):

- ww: b overwrote a version that a wrote.
- wr: b read a version that a wrote.
- rw, an anti-dependency: b overwrote a version that a read.

Each isolation level forbids certain cycles of dependencies. `txns` parses the history, `list_append` or `rw_register`
infers the `graph`, `cycles` searches it, and `levels` reports the `anomalies`.
"""

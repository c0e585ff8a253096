"""Histories with planted anomalies, as (anomaly, weakest level that forbids it, history).

A transaction is `process: micro-operations`. `A; B` means that A ends before B starts, and `A | B` that they are
concurrent. `0 fail:` is a transaction that aborted, and `2*:` one that is still open during the next group.

The names are those of Adya's thesis and of Elle. `chaosctl/analysis/checks/isolation/levels.py` defines them.
"""

PLANTED_ANOMALIES = [
    # Lists: `+x1` appends 1 to x, and `x[1,2]` reads x.
    ("G0", "read-uncommitted", "0: +x1 +y1 | 1: +x2 +y2; 2: x[1,2] y[2,1]"),
    ("G1a", "read-committed", "0 fail: +x1; 1: x[1]"),
    ("G1b", "read-committed", "0: +x1 +x2 | 1: x[1]; 2: x[1,2]"),
    ("G1c", "read-committed", "0: +x1 y[1] | 1: +y1 x[1]"),
    ("G-single", "snapshot-isolation", "0: +x1 +y1 | 1: x[1] y[]; 2: x[1] y[1]"),
    ("G-nonadjacent", "snapshot-isolation", "0: +x1 | 1: +y1 | 2: x[1] y[] | 3: y[1] x[]"),
    ("G2-item", "serializable", "0: x[] +y1 | 1: y[] +x1; 2: x[1] y[1]"),
    ("G-SI", "snapshot-isolation", "0: x[] +y1 +k1 | 1: y[] +x1 +k2; 2: x[1] y[1]"),
    ("lost-update", "snapshot-isolation", "0: x[] +x1 | 1: x[] +x2; 2: x[1,2]"),
    ("dirty-update", "read-committed", "0 fail: +x1; 1: +x2; 2: x[1,2]"),
    ("incompatible-order", "read-committed", "0: +x1 | 1: +x2 | 2: x[1,2] | 3: x[2,1]"),
    ("internal", "snapshot-isolation", "0: +x1 x[]"),
    ("internal", "snapshot-isolation", "0: +x1; 1: x[1] x[]"),
    ("future-read", "read-committed", "0: x[1] +x1"),
    ("garbage-read", "read-uncommitted", "0: +x1; 1: x[1,7]"),
    ("duplicate-elements", "read-uncommitted", "0: +x1; 1: x[1,1]"),
    ("G0-process", "strong-session-read-uncommitted", "0: +x1; 0: +y1 | 1: +x2 +y2; 2: x[2,1] y[1,2]"),
    ("G1c-process", "strong-session-read-committed", "0: x[1]; 0: +y1 | 1: y[1] +x1"),
    ("G-single-process", "strong-session-serializable", "0: +x1; 0: x[]"),
    ("G-nonadjacent-process", "strong-session-serializable", "0: +x1; 0: y[] | 1: +y1; 1: x[]; 2: x[1] y[1]"),
    ("G2-item-process", "strong-session-serializable", "0: +y1 | 1: +x1 y[]; 0: x[]; 2: x[1] y[1]"),
    ("G0-realtime", "strict-serializable", "0: +x1; 1: +x2; 2: x[2,1]"),
    ("G1c-realtime", "strict-serializable", "0: x[1]; 1: +x1"),
    ("G-single-realtime", "strict-serializable", "0: +x1; 1: x[]"),
    ("G-nonadjacent-realtime", "strict-serializable", "0: +x1 | 2*: +y1 | 3*: y[1] x[]; 1: y[]"),
    ("G2-item-realtime", "strict-serializable", "0: +x1 | 2*: +y1 x[]; 1: y[]"),
    # Registers: `x:=1` writes x, and `x=1` reads it.
    ("G0", "read-uncommitted", "0: x:=1 y=2 y:=1 | 1: x=1 x:=2 y:=2"),
    ("G1a", "read-committed", "0 fail: x:=1; 1: x=1"),
    ("G1b", "read-committed", "0: x:=1 x:=2 | 1: x=1"),
    ("G1c", "read-committed", "0: x:=1 y=1 | 1: y:=1 x=1"),
    ("G-single", "snapshot-isolation", "0: x:=1 y:=1 | 1: x=1 y=null"),
    ("G2-item", "serializable", "0: x=null y:=1 | 1: y=null x:=1"),
    ("lost-update", "snapshot-isolation", "0: x=null x:=1 | 1: x=null x:=2"),
    ("internal", "snapshot-isolation", "0: x:=1 x=null"),
    ("future-read", "read-committed", "0: x=1 x:=1"),
    ("garbage-read", "read-uncommitted", "0: x:=1; 1: x=7"),
    ("G-single-process", "strong-session-serializable", "0: x:=1; 0: x:=2; 0: x=1"),
    ("G-single-realtime", "strict-serializable", "0: x:=1; 1: x:=2; 2: x=1"),
    ("G-single-realtime", "strict-serializable", "0: x:=1 | 1: x:=2 | 2: x=1; 3: x=2; 4: x=1"),
    ("G-nonadjacent", "snapshot-isolation", "0: x:=1 | 1: y:=1 | 2: x=1 y=null | 3: y=1 x=null"),
    ("G-SI", "snapshot-isolation", "0: x=null y:=1 k:=1 | 1: y=null x:=1 k:=2"),
    ("G0-process", "strong-session-read-uncommitted", "0: x=2 x:=1; 0: x:=2"),
    ("G1c-process", "strong-session-read-committed", "0: x=1; 0: y:=1 | 1: y=1 x:=1"),
    ("G-nonadjacent-process", "strong-session-serializable", "0: x:=1; 0: y=null | 1: y:=1; 1: x=null"),
    ("G2-item-process", "strong-session-serializable", "0: y:=1 | 1: x:=1 y=null; 0: x=null; 2: x=1 y=1"),
    ("G0-realtime", "strict-serializable", "0: x=2 x:=1; 1: x:=2"),
    ("G1c-realtime", "strict-serializable", "0: x=1; 1: x:=1"),
    ("G-nonadjacent-realtime", "strict-serializable", "0: x:=1 | 2*: y:=1 | 3*: y=1 x=null; 1: y=null"),
    ("G2-item-realtime", "strict-serializable", "0: x:=1 | 2*: y:=1 x=null; 1: y=null"),
]

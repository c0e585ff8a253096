"""The mechanisms of the operating system behind faults on real programs.

Start with `carrier.py`, the interface of what passes the traffic between nodes. There are two:

    tcp_proxy.py   `network = "streams"`: forwards each connection through a tcp_pipe.py. It works on macOS too.
    packets.py     `network = "packets"`: gives each node a network of its own (namespaces.py), joined by switch.py

The other mechanisms are independent of each other:

    power_cut.py        disks that lose what was not synced. unsynced.py tells what that was.
    torn_writes.py      lets such a disk keep a part of a write
    call_filter.py      holds back system calls: a `connect` to an outside server, or a sync (slow_disk.py)
    disk_errors.py      lets syncs and writes fail, through that filter
    wall_clock.py       steps the wall clock of single programs, through that filter and vdso.py
    users.py            runs servers under accounts of their own if chaosctl is root
"""

"""Partitions, delays and resets the traffic between real programs.

Start with `carrier.py`, the interface of what passes that traffic. There are two:

    tcp_proxy.py   `network = "streams"`: accepts connections, which tcp_faults.py cuts or delays. Works on macOS too.
    packets.py     `network = "packets"`: gives each node a network of its own (namespaces.py), joined by switch.py
"""

"""Partitions, delays and resets the traffic between real programs.

Start with `carrier.py`, the interface of what passes that traffic. There are two:

    tcp_proxy.py   `network = "streams"`: forwards each connection through a tcp_pipe.py. It works on macOS too.
    packets.py     `network = "packets"`: gives each node a network of its own (namespaces.py), joined by switch.py
"""

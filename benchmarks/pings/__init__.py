"""One protocol in three simulators: five nodes ping each other every 10 ms, and answer each ping.

A message is JSON, and takes 1 ms. Each module's `run(seconds)` simulates so long, and returns the number of messages.
"""

NODES = ("n1", "n2", "n3", "n4", "n5")
INTERVAL_S = 0.01
LATENCY_S = 0.001

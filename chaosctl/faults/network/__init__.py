"""The network model: the only place where messages are delayed, lost or duplicated.

Simulations and runs of real processes use the same model. Start reading at `network`.

- `network`: decides whether and when each message arrives.
- `link`: the latency, loss and duplication between two nodes while no fault is active.
- `effect`: what an active fault does to messages on top of that.
- `ordered_links`: keeps messages from overtaking each other, if the experiment asks for that.
- `labelled`: a message that chaosctl has recognised inside the TCP traffic of an application.
"""

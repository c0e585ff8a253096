"""The process beside each node of a system: it starts the programs, and sends them the operations of clients."""

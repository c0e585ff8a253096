"""The nodes and servers of a run, the messages between them, and the handles by which faults reach both."""

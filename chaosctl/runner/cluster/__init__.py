"""The nodes and backends of a run, the messages between them, and the handles by which faults reach both."""
